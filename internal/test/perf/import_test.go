//go:build system && linux

package perf

import (
	"bufio"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// importCost is what one run of "rondo import" has used.
type importCost struct {
	cpu  time.Duration // of the command and the nodes
	peak int64         // resident memory of the command, in KiB
}

// pipeIntoImport imports records of 1 kB, with the keys 0 to keys-1 in turn.
func pipeIntoImport(t *testing.T, nodes []*proc.Process, records, keys int, args ...string) importCost {
	args = append([]string{"import", "--node", nodes[0].URL(), "--key-field", "id"}, args...)
	command := exec.CommandContext(t.Context(), binary, args...)
	var output strings.Builder
	command.Stderr = &output
	pipe, err := command.StdinPipe()
	require.NoError(t, err)
	before := cpu(t, nodes...)
	require.NoError(t, command.Start())

	input := bufio.NewWriter(pipe)
	padding := strings.Repeat("x", 975)
	for i := range records {
		fmt.Fprintf(input, `{"id":"%d","pad":"%s"}`+"\n", i%keys, padding)
	}
	require.NoError(t, input.Flush())
	require.NoError(t, pipe.Close())
	require.NoError(t, command.Wait(), &output)

	state := command.ProcessState
	return importCost{
		cpu:  cpu(t, nodes...) - before + state.UserTime() + state.SystemTime(),
		peak: state.SysUsage().(*syscall.Rusage).Maxrss,
	}
}

// TestImportRepeats prints the CPU time of an import in which each key comes twice, over that of one with as many
// lines and distinct keys. The target is at most 1.3.
func TestImportRepeats(t *testing.T) {
	const records = 20_000
	nodes := startCluster(t, 3)
	r := &row{name: "CPU with each key twice / with distinct keys"}
	for round := range *rounds {
		distinct := pipeIntoImport(t, nodes, records, records, fmt.Sprint("distinct", round), "--duplicates", "last")
		twice := pipeIntoImport(t, nodes, records, records/2, fmt.Sprint("twice", round), "--duplicates", "last")
		r.ratios = append(r.ratios, quotient(twice.cpu, distinct.cpu))
	}
	var b strings.Builder
	printRows(&b, "figure", []*row{r})
	t.Log(b.String())
}

// TestImportMemory prints the importer's peak memory for 2 GB, over that for 200 MB. The target is at most 1.5.
func TestImportMemory(t *testing.T) {
	nodes := startCluster(t, 1)
	small := pipeIntoImport(t, nodes, 200_000, 200_000, "small")
	large := pipeIntoImport(t, nodes, 2_000_000, 2_000_000, "large")
	t.Logf("%d MiB / %d MiB = %.2f", large.peak>>10, small.peak>>10, float64(large.peak)/float64(small.peak))
}
