//go:build system && linux

package perf

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/clients"
)

// commandSide starts one process for each job, and reads its output from a pipe.
type commandSide func(t *testing.T, j *job) *exec.Cmd

// reportedCount finds the number of records in what curl and rondo print for a count or an import.
var reportedCount = regexp.MustCompile(`(?:^|"count":|"imported":|imported )([\d,]+)`)

func (newCommand commandSide) run(t *testing.T, j *job, times int) (records int, cpu time.Duration) {
	for range times {
		command := newCommand(t, j)
		output, err := command.CombinedOutput()
		require.NoError(t, err, "%s: %.500s", command, output)
		cpu += command.ProcessState.UserTime() + command.ProcessState.SystemTime()

		switch j.Operation {
		case "put":
			records++
		case "count", "import":
			match := reportedCount.FindSubmatch(output)
			require.NotNil(t, match, "%s: %s", command, output)
			count, err := strconv.Atoi(string(bytes.ReplaceAll(match[1], []byte(","), nil)))
			require.NoError(t, err)
			records += count
		default:
			records += bytes.Count(output, []byte(numberField))
		}
	}
	return records, cpu
}

// rondoCommand returns the command for a job, with its default output format.
func rondoCommand(t *testing.T, j *job) *exec.Cmd {
	args := map[string][]string{
		"get":     {"get", j.Bucket, j.Keys[0]},
		"batch":   append([]string{"get", j.Bucket}, j.Keys...),
		"range":   {"list", j.Bucket, "--values", "--prefix", widthGroup + "/"},
		"listing": {"list", j.Bucket, "--values"},
		"index":   {"list", j.Bucket, "--values", "--by", "tag", "--is", widthTag},
		"filter":  {"list", j.Bucket, "--values", "--where", j.Where},
		"count":   {"list", j.Bucket, "--count"},
		"watch":   {"watch", j.Bucket, "--since", j.Token, "--limit", strconv.Itoa(j.Records)},
		"export":  {"export", j.Bucket},
		"put":     {"put", j.Bucket, j.Keys[0], "@" + j.set.valueFile()},
		"import":  {"import", j.Bucket, j.File},
	}[j.Operation]
	return exec.CommandContext(t.Context(), binary, append(args, "--node", j.set.node)...)
}

// curlCommand returns one curl process that makes all bare requests of a job. It is given the cursors.
func (p *plainHTTP) curlCommand(t *testing.T, j *job) *exec.Cmd {
	args := []string{"--disable", "--silent", "--show-error", "--fail", "--globoff", "--noproxy", "*", "-X", j.Method}
	switch j.Operation {
	case "batch":
		args = append(args, "--data-binary", string(j.body(t)))
	case "put":
		args = append(args, "-T", j.set.valueFile())
	case "import":
		args = append(args, "-T", j.File)
	}
	if j.pages == nil {
		j.pages, _ = p.do(t, j) // in the warm-up
	}
	for _, path := range j.pages {
		args = append(args, p.node+path)
	}
	return exec.CommandContext(t.Context(), "curl", args...)
}

// script is a process that reads jobs as lines of JSON, and answers each with its number of records.
type script struct {
	command *exec.Cmd
	jobs    io.Writer
	answers *json.Decoder
}

// clientSources has the clients that the scripts use.
const clientSources = "../../../client/"

func startPython(t *testing.T, node string) *script {
	clients.NeedModules(t, "httptools")
	t.Setenv("PYTHONPATH", clientSources+"python")
	return startScript(t, clients.Python(), "-B", "testdata/width.py", node)
}

func startTypeScript(t *testing.T, node string) *script {
	clients.Need(t)
	compiled := t.TempDir()
	output, err := exec.CommandContext(t.Context(), cmp.Or(os.Getenv("TSC"), "tsc"), "-p", clientSources+"typescript", "--outDir", compiled).CombinedOutput()
	require.NoError(t, err, "%s", output)
	require.NoError(t, os.WriteFile(filepath.Join(compiled, "package.json"), []byte(`{"type":"module"}`), 0o600))
	return startScript(t, "node", "testdata/width.mjs", node, filepath.Join(compiled, "index.js"))
}

func startScript(t *testing.T, program string, args ...string) *script {
	command := exec.Command(program, args...)
	command.Stderr = os.Stderr
	jobs, err := command.StdinPipe()
	require.NoError(t, err)
	answers, err := command.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, command.Start())
	t.Cleanup(func() {
		require.NoError(t, jobs.Close())
		require.NoError(t, command.Wait(), program)
	})
	return &script{command: command, jobs: jobs, answers: json.NewDecoder(answers)}
}

// scriptSide does jobs through a script, which has the sides "client" and "bare".
type scriptSide struct {
	start func() *script // starts the process only once
	name  string
}

func (s scriptSide) run(t *testing.T, j *job, times int) (records int, cpu time.Duration) {
	process := s.start()
	line := mustMarshal(t, map[string]any{"side": s.name, "times": times, "job": j})
	before := processCPU(t, process.command.Process.Pid)
	_, err := process.jobs.Write(append(line, '\n'))
	require.NoError(t, err)
	require.NoError(t, process.answers.Decode(&records), "%s has failed", process.command)
	return records, processCPU(t, process.command.Process.Pid) - before
}
