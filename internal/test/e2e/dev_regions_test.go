//go:build system && unix

package e2e

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// The commands in the startup message do what their labels say. Cutting the link also stops
// gossip.
func TestDevRegions(t *testing.T) {
	t.Parallel()
	for _, regions := range []string{"eu,us", "eu:replica,us"} {
		t.Run(regions, func(t *testing.T) {
			t.Parallel()
			s := startDev(t, "--regions", regions, "--nodes", "1")
			first := s.until(`^  n1 +(http://\S+)  eu \((primary|replica)\)$`)
			console := s.until(`with fault injection: (http://\S+)$`)[1]
			s.until(`^Ctrl-C stops it\.$`)
			script := regexp.MustCompile(`(?m)^  (curl|echo|sleep) .*$`).FindAllString(s.text.String(), -1)
			out := runShell(t, strings.Join(script, "\n"))
			var statuses []string
			for _, match := range regexp.MustCompile(`(?m)^(\d+) in `).FindAllStringSubmatch(out, -1) {
				statuses = append(statuses, strings.Replace(match[1], "504", "503", 1)) // which one depends on timing
			}
			if want := []string{"200", "200", "200", "200", "503"}; !slices.Equal(statuses, want) {
				t.Errorf("got statuses %v, want %v:\n%s", statuses, want, out)
			}

			awaitCluster := func(pattern string) {
				t.Helper()
				runShell(t, "for i in $(seq 300); do curl -s "+first[1]+"/v1/cluster | tr -d ' \\n' | grep -q '"+pattern+"' && exit; sleep 0.1; done; exit 1")
			}
			awaitCluster(`"name":"eu","role":"` + first[2] + `"`)
			runShell(t, "curl -fs -X POST "+console+"/play/link/cut")
			awaitCluster(`"name":"us","role":"primary","members":1,"alive":0`)
			runShell(t, "curl -fs -X POST "+console+"/play/link/restore")
			awaitCluster(`"name":"us","role":"primary","members":1,"alive":1`)
			s.interrupt()
			s.end(shell.ExitOK, false)
		})
	}
}

func runShell(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// Chaos cuts the link between the regions of a secured cluster, and the verdict covers both regions.
func TestDevVerifyWithRegions(t *testing.T) {
	t.Parallel()
	s := startDev(t, "--regions", "eu,us", "--secure", "--verify", "--duration", "5s", "--every", "1s", "--seed", "1")
	s.until(`^ +\d+s  link between regions cut for `)
	s.until(`^ +\d+s  no more faults: `)
	s.until(`^PASS: no violations in [\d,]+ operations\.$`)
	s.end(shell.ExitOK, false)
}
