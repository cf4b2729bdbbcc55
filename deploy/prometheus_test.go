//go:build system

package deploy_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
)

// Outages, missing backups and expiring certificates fire the alerts that they should, and no others.
func TestAlertRules(t *testing.T) {
	t.Parallel()
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		effort.Missing(t, "there is no promtool; Debian has it in the package prometheus")
	}
	const cases = "prometheus/rules_test.yaml"
	for _, name := range []string{rules, cases} {
		read(t, name) // so that go test does not reuse its result after a change
	}
	if out, err := exec.CommandContext(t.Context(), promtool, "test", "rules", cases).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// A real Prometheus scrapes a real cluster. A node is killed: its alert fires, and ends when the
// node is back. The rules are those of the file, but for the times, which are shorter.
func TestAlertsOfPrometheus(t *testing.T) {
	t.Parallel()
	prometheus, err := exec.LookPath("prometheus")
	if err != nil {
		effort.Missing(t, "there is no prometheus; Debian has it as a package")
	}
	dir := t.TempDir()
	binary, err := proc.Build(dir)
	require.NoError(t, err)
	nodes, err := proc.Loopback(binary, dir, "alerts", 3)
	require.NoError(t, err)
	t.Cleanup(func() {
		assert.NoError(t, proc.KillAll(nodes))
	})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	require.NoError(t, proc.StartAll(ctx, nodes))
	quick := regexp.MustCompile(`for: \d+[mh]`).ReplaceAllString(read(t, rules), "for: 1s")
	targets := ""
	for _, n := range nodes {
		targets += strings.TrimPrefix(n.URL(), "http://") + ","
	}
	config := strings.Replace(read(t, "prometheus/prometheus.yml"), "scrape_interval: 15s",
		"scrape_interval: 1s\n  evaluation_interval: 1s", 1)
	config = regexp.MustCompile(`targets: \[.*\]`).ReplaceAllString(config, "targets: ["+strings.TrimSuffix(targets, ",")+"]")
	for name, text := range map[string]string{"rules.yaml": quick, "prometheus.yml": config} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	port, err := proc.FreePorts(1)
	require.NoError(t, err)
	address := fmt.Sprintf("127.0.0.1:%d", port[0])
	cmd := exec.CommandContext(ctx, prometheus,
		"--config.file", filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path", filepath.Join(dir, "tsdb"),
		"--web.listen-address", address)
	cmd.Stderr = t.Output()
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have ended with ctx
		_ = cmd.Wait()
	})
	var seen string
	await := func(what string, done func(up int, firing []string) bool) {
		t.Helper()
		for ctx.Err() == nil {
			up, firing, err := state(ctx, address)
			seen = fmt.Sprint(up, " nodes up, firing: ", firing, " ", err)
			if err == nil &&
				done(up, firing) {
				return
			}
			time.Sleep(200 * time.Millisecond) // a poll, bounded by ctx
		}
		t.Fatalf("never %s; at the end: %s", what, seen)
	}
	await("quiet", func(up int, firing []string) bool {
		return up == 3 && len(firing) == 0
	})
	require.NoError(t, nodes[1].Kill())
	await("an alert", func(_ int, firing []string) bool {
		return slices.Contains(firing, "RondoNodeDown")
	})
	require.NoError(t, nodes[1].Start())
	await("quiet again", func(up int, firing []string) bool {
		return up == 3 && !slices.Contains(firing, "RondoNodeDown")
	})
}

// state asks a Prometheus how many nodes it reaches, and which alerts fire.
func state(ctx context.Context, address string) (up int, firing []string, err error) {
	ask := func(path string, answer any) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
		if err != nil {
			return err
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		return json.NewDecoder(resp.Body).Decode(answer)
	}
	var targets struct {
		Data struct{ ActiveTargets []struct{ Health string } }
	}
	var alerts struct {
		Data struct {
			Alerts []struct {
				State  string
				Labels map[string]string
			}
		}
	}
	err = ask("/api/v1/targets", &targets)
	if err == nil {
		err = ask("/api/v1/alerts", &alerts)
	}
	for _, target := range targets.Data.ActiveTargets {
		if target.Health == "up" {
			up++
		}
	}
	for _, a := range alerts.Data.Alerts {
		if a.State == "firing" {
			firing = append(firing, a.Labels["alertname"])
		}
	}
	return up, firing, err
}
