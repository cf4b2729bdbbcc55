//go:build system

package burst

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/node"
)

var (
	binary       = flag.String("binary", "", "test this program instead of building one; an absolute path")
	planName     = flag.String("cells", "", "sample, cut or all; the default is all at nightly effort, and otherwise sample")
	clients      = flag.Int("clients", 500, "the number of clients in a burst")
	combine      = flag.Bool("combine", false, "run all rows, with one burst of all behaviors instead of one for each")
	patience     = flag.Duration("patience", 6*time.Second, "when fast clients disconnect; the default outlasts a request's timeout")
	loadTime     = flag.Duration("duration", 0, "how long each phase of a sustained load lasts; the default depends on -cells")
	heapProfiles = flag.String("heap-profiles", "", "save each node's heap profile near its peak in this directory; an absolute path")

	memories = listFlag("memory", "run the cells with these memory limits, such as 512MiB,4GiB", node.ParseSize)
	users    = listFlag("users", "run the cells with users (true), without (false), or both (true,false)", strconv.ParseBool)
	cores    = listFlag("cores", "run the cells with these CPU limits for each node, such as 0.5; 0 is no limit", func(text string) (float64, error) {
		return strconv.ParseFloat(text, 64)
	})
)

// listFlag defines a flag whose values are separated by commas.
func listFlag[T any](name, usage string, parse func(string) (T, error)) *[]T {
	var values []T
	flag.Func(name, usage, func(list string) error {
		for text := range strings.SplitSeq(list, ",") {
			value, err := parse(text)
			if err != nil {
				return err
			}
			values = append(values, value)
		}
		return nil
	})
	return &values
}

// setup is how the nodes of a cluster run.
type setup struct {
	memory int64   // the limit of each node, in bytes
	users  bool    // a secured cluster, with TLS and a share of the limits for each user
	cores  float64 // the limit of each node while it is under test; 0 is no limit
}

// String returns the name of the setup's subtests, such as 512MiB-users-0.5cores or 1GiB-open.
func (s setup) String() string {
	name := fmt.Sprintf("%dMiB", s.memory>>20)
	if s.memory%(1<<30) == 0 {
		name = fmt.Sprintf("%dGiB", s.memory>>30)
	}
	if s.users {
		name += "-users"
	} else {
		name += "-open"
	}
	if s.cores > 0 {
		name += fmt.Sprintf("-%gcores", s.cores)
	}
	return name
}

// variants returns the setups that the flags put in the place of s.
func (s setup) variants() []setup {
	var variants []setup
	for _, memory := range orDefault(*memories, s.memory) {
		for _, users := range orDefault(*users, s.users) {
			for _, cores := range orDefault(*cores, s.cores) {
				variants = append(variants, setup{memory: memory, users: users, cores: cores})
			}
		}
	}
	return variants
}

func orDefault[T any](values []T, fallback T) []T {
	if len(values) == 0 {
		return []T{fallback}
	}
	return values
}

// plan is a selection of cells.
type plan struct {
	loadTime time.Duration // of each phase of a sustained load
	parts    []part
}

// part lists cells that run in one setup. Their names leave out the setup.
type part struct {
	setup setup
	cells []string
}

const (
	everyCell = "*"
	halfCore  = 0.5 // what the Helm chart requests
)

var plans = map[string]plan{
	// The sample is for CI. Its bursts have no CPU limit, because on a busy machine that would leave
	// too little time for the light client.
	"sample": {3 * time.Second, []part{
		{setup{memory: 512 << 20, users: true}, []string{
			"TestBurst/160KB/batch-get/combined",
			"TestBurst/160KB/list-values/slow",
			"TestBurst/160KB/index-values/quit",
			"TestBurst/160KB/txn-read/quit",
			"TestBurst/160KB/BatchGetItem/slow",
			"TestBurst/1MiB/watch-mixed/slow",
			"TestBurst/1MiB/get/slow",
			"TestBurst/1MiB/put/fast",
		}},
		{setup{memory: 512 << 20}, []string{"TestWriters/4MiB"}},
		{setup{memory: 1 << 30}, []string{"TestUploadsBesideDownloads/one-node"}},
		{setup{memory: 1 << 30, users: true}, []string{"TestDegraded/16MiB/failover/linearizable-patch"}},
		{setup{memory: 1 << 30, users: true, cores: halfCore}, []string{"TestPatientClients"}},
	}},

	// The cut has each setup of the whole table, and each kind of load.
	"cut": {10 * time.Second, []part{
		{setup{memory: 512 << 20, users: true, cores: halfCore}, []string{
			"TestBurst/160KB/batch-get/combined",
			"TestBurst/160KB/index-values/combined",
			"TestBurst/160KB/txn-write/combined",
			"TestDegraded/1MiB/returning/get",
			"TestDegraded/16MiB/missed/delete",
			"TestDegraded/16MiB/converging/delete",
			"TestWriters/mixed",
		}},
		{setup{memory: 512 << 20, cores: halfCore}, []string{
			"TestBurst/16MiB/get/combined",
			"TestBurst/16MiB/put/combined",
			"TestWriters/4MiB",
			"TestDeletesThroughReturningNode",
		}},
		{setup{memory: 1 << 30, users: true, cores: halfCore}, []string{
			"TestDegraded/16MiB/converging/get-all",
			"TestUploadsBesideDownloads/one-node",
		}},
		{setup{memory: 1 << 30, cores: halfCore}, []string{
			"TestBurst/1KB/batch-put/combined",
			"TestWriters/8MB",
			"TestPatientClients",
			"TestConcurrentReadsGrowWithMemory",
		}},
		{setup{memory: 4 << 30, users: true, cores: halfCore}, []string{
			"TestBurst/4MiB/list-values/combined",
			"TestBurst/4MiB/put/combined",
		}},
		{setup{memory: 4 << 30, cores: halfCore}, []string{
			"TestBurst/1MiB/get/combined",
			"TestBurst/1MiB/batch-patch/combined",
		}},
	}},

	"all": {time.Minute, []part{
		{setup{memory: 512 << 20, users: true, cores: halfCore}, []string{everyCell}},
		{setup{memory: 512 << 20, cores: halfCore}, []string{everyCell}},
		{setup{memory: 1 << 30, users: true, cores: halfCore}, []string{everyCell}},
		{setup{memory: 1 << 30, cores: halfCore}, []string{everyCell}},
		{setup{memory: 4 << 30, users: true, cores: halfCore}, []string{everyCell}},
		{setup{memory: 4 << 30, cores: halfCore}, []string{everyCell}},
	}},
}

// TestMain fills these from the plan and the flags.
var (
	selectedSetups []setup
	selectedCells  = map[string][]string{} // by the name of the setup
)

func TestMain(m *testing.M) {
	flag.Parse()
	if *planName == "" {
		*planName = "sample"
		if *combine || effort.AtLeast(effort.Nightly) {
			*planName = "all"
		}
	}
	chosen, exists := plans[*planName]
	if !exists {
		fmt.Fprintf(os.Stderr, "-cells=%s is not a selection: use sample, cut or all\n", *planName)
		os.Exit(2)
	}
	if *loadTime == 0 {
		*loadTime = chosen.loadTime
	}
	for _, part := range chosen.parts {
		for _, s := range part.setup.variants() {
			if !slices.Contains(selectedSetups, s) {
				selectedSetups = append(selectedSetups, s)
			}
			selectedCells[s.String()] = append(selectedCells[s.String()], part.cells...)
		}
	}

	run := func(program string) int {
		*binary = program
		defer printPeaks()
		return m.Run()
	}
	if *binary != "" {
		os.Exit(run(*binary))
	}
	os.Exit(proc.WithBinary(run))
}

// forEachSetup runs a subtest for each setup in which the test has selected cells.
func forEachSetup(t *testing.T, test func(*testing.T, setup)) {
	for _, s := range selectedSetups {
		runSelected(t, s.String(), func(t *testing.T) { test(t, s) })
	}
}

// runSelected runs a subtest if any of its cells is selected.
func runSelected(t *testing.T, name string, test func(*testing.T)) {
	path := strings.Split(t.Name()+"/"+name, "/")
	cells := selectedCells[path[1]]
	prefix := strings.Join(slices.Delete(path, 1, 2), "/") + "/"
	isSelected := slices.ContainsFunc(cells, func(cell string) bool {
		return cell == everyCell || strings.HasPrefix(cell+"/", prefix)
	})
	if isSelected {
		t.Run(name, test)
	}
}
