//go:build system && linux

package perf

import (
	"flag"
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

var (
	widthCells = flag.String("cells", "", "`REGEXP` that selects cells of TestWidth by their names, such as \"CLI/export/10 KB\"")
	widthSave  = flag.Bool("save", false, "write the table of TestWidth into "+widthPage)
)

const (
	widthPage = "../../../docs/benchmarks/interfaces.md"

	// widthTurn is the CPU time that the bare side of a cell uses in each round, unless one job takes more.
	widthTurn = 15 * time.Millisecond
)

// The reads come first, so that no compaction runs beside them.
var widthOperations = []string{"get", "batch", "range", "listing", "index", "filter", "count", "watch", "export", "put", "import"}

// side is one way to do a job.
type side interface {
	// run repeats a job. It returns the number of records that were read, written or counted in all, and
	// the client's CPU time.
	run(t *testing.T, j *job, times int) (records int, cpu time.Duration)
}

// column is an interface, and the bare requests that it is compared with.
type column struct {
	name           string
	measured, bare side
	usesTables     bool
	warmUp         time.Duration // CPU time of each side before the first data set; 0 means one job
}

// TestWidth prints the CPU time of each operation through each interface, over that of the bare HTTP
// request. docs/benchmarks/interfaces.md has the method. The target is at most 2.
func TestWidth(t *testing.T) {
	selection, err := regexp.Compile(*widthCells)
	require.NoError(t, err)
	require.False(t, *widthSave && *widthCells != "", "-save needs all cells")

	sets := widthDataSets(t)
	nodes := startCluster(t, 3)
	plain := newPlainHTTP(t, nodes[0].URL())
	python := sync.OnceValue(func() *script { return startPython(t, plain.node) })
	typeScript := sync.OnceValue(func() *script { return startTypeScript(t, plain.node) })
	columns := []column{
		{name: "CLI", measured: commandSide(rondoCommand), bare: commandSide(plain.curlCommand)},
		{name: "Go", measured: newGoClient(t, plain.node), bare: plain},
		{name: "Python", measured: scriptSide{python, "client"}, bare: scriptSide{python, "bare"}},
		{name: "TypeScript", measured: scriptSide{typeScript, "client"}, bare: scriptSide{typeScript, "bare"}, warmUp: 200 * time.Millisecond},
		{name: "DynamoDB", measured: dynamoSide{plain}, bare: serversOnly{plain}, usesTables: true},
	}

	var cells []*cell
	for _, operation := range widthOperations {
		for _, c := range columns {
			for _, set := range sets {
				name := c.name + "/" + operation + "/" + set.name
				exists := !c.usesTables || operation != "watch"
				if exists && selection.MatchString(name) {
					cells = append(cells, &cell{name: name, column: c, job: set.store(t, plain, c.usesTables).job(operation)})
				}
				c.warmUp = 0
			}
		}
	}
	require.NotEmpty(t, cells, "-cells matches no cell")
	awaitIdle(t, nodes)
	for _, c := range cells {
		c.measure(t, nodes)
	}

	table := widthTable(columns, cells)
	t.Log("\n" + table)
	if *widthSave {
		saveWidthTable(t, table)
	}
}

// cell is one operation on one data set through one interface.
type cell struct {
	row
	column column
	job    *job
	bare   time.Duration // for one job, as the mean of all rounds
}

func (c *cell) measure(t *testing.T, nodes []*proc.Process) {
	began := time.Now()
	cost := func(s side, times int) time.Duration {
		before := nodesCPU(t, nodes)
		records, clientCPU := s.run(t, c.job, times)
		require.Equal(t, times*c.job.Records, records, "records of %s through %T", c.name, s)
		return nodesCPU(t, nodes) - before + clientCPU
	}

	// repeatFor returns how often a side must do the job to use this much CPU time.
	repeatFor := func(s side, least time.Duration) int {
		for times := 1; ; times *= 2 {
			if used := cost(s, times); used >= least/2 {
				return int(math.Ceil(float64(times) * quotient(least, used)))
			}
		}
	}

	// The warm-up fills the caches, opens the connections, and lets Node.js compile.
	warmUp := c.column.warmUp
	if c.job.Operation == "get" {
		warmUp *= 6 // it also covers what all requests share
	}
	repeatFor(c.column.measured, warmUp)
	repeatFor(c.column.bare, warmUp)
	turn := widthTurn
	if c.column.usesTables {
		turn *= 3 // without the client's share, one garbage collection in a node weighs more
	}
	times := repeatFor(c.column.bare, turn)

	sides := [2]side{c.column.measured, c.column.bare}
	for round := range *rounds {
		var costs [2]time.Duration
		for _, i := range [2]int{round % 2, 1 - round%2} {
			costs[i] = cost(sides[i], times)
		}
		c.ratios = append(c.ratios, quotient(costs[0], costs[1]))
		c.bare += costs[1] / time.Duration(times**rounds)
	}
	t.Logf("%-28s %5.2f (%.2f to %.2f) times %v; took %v", c.name, c.median(), slices.Min(c.ratios), slices.Max(c.ratios),
		c.bare.Round(time.Microsecond), time.Since(began).Round(time.Millisecond))
}

// processCPU returns the CPU time of a running process. Unlike cpu, it is exact enough for short turns.
func processCPU(t *testing.T, pid int) time.Duration {
	const schedulerClock = 2
	var used unix.Timespec
	require.NoError(t, unix.ClockGettime(int32(^pid<<3|schedulerClock), &used)) // as clock_getcpuclockid names the clock
	return time.Duration(used.Nano())
}

func nodesCPU(t *testing.T, nodes []*proc.Process) (total time.Duration) {
	for _, node := range nodes {
		total += processCPU(t, node.PID())
	}
	return total
}

// widthTable returns the worst ratio over the data sets for each operation and interface.
func widthTable(columns []column, cells []*cell) string {
	var b strings.Builder
	b.WriteString("| Operation | Plain HTTP, ms |")
	for _, c := range columns {
		fmt.Fprintf(&b, " %s |", c.name)
	}
	b.WriteString("\n|" + strings.Repeat(" --- |", 2+len(columns)) + "\n")

	for _, operation := range widthOperations {
		plain := "–"
		worst := map[string]float64{}
		for _, c := range cells {
			if c.job.Operation == operation {
				worst[c.column.name] = max(worst[c.column.name], c.median())
			}
			if c.name == "Go/"+operation+"/"+debianSet {
				plain = fmt.Sprintf("%.1f", c.bare.Seconds()*1000)
			}
		}
		fmt.Fprintf(&b, "| %s | %s |", operation, plain)
		for _, c := range columns {
			if ratio, found := worst[c.name]; found {
				fmt.Fprintf(&b, " %.1f |", ratio)
			} else {
				b.WriteString(" – |")
			}
		}
		b.WriteString("\n")
	}
	return b.String()
}

// saveWidthTable replaces the table in widthPage.
func saveWidthTable(t *testing.T, table string) {
	page, err := os.ReadFile(widthPage)
	require.NoError(t, err)
	old := regexp.MustCompile(`(?m)(^\|.*\n)+`)
	require.Len(t, old.FindAll(page, -1), 1, "tables in %s", widthPage)
	require.NoError(t, os.WriteFile(widthPage, old.ReplaceAllLiteral(page, []byte(table)), 0o644))
}
