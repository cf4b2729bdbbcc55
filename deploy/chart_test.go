//go:build system

package deploy_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
)

// renderer is the module that renders the chart. Its own tests need no Rondo binary; these do.
const renderer = "../internal/tools/kubernetes"

// manifest is the part of a rendered release that the tests can simulate.
type manifest struct {
	Secrets      []struct{ Data map[string][]byte }
	StatefulSets []statefulSet
	CronJobs     []struct {
		Spec struct {
			JobTemplate struct {
				Spec struct{ Template struct{ Spec podSpec } }
			}
		}
	}
	PodMonitors []struct {
		Spec struct{ PodMetricsEndpoints []scrapeEndpoint }
	}
	PrometheusRules []struct{ Spec json.RawMessage }
}

type statefulSet struct {
	Metadata struct{ Name string }
	Spec     struct {
		Replicas    int
		ServiceName string
		Template    struct{ Spec podSpec }
	}
}

type podSpec struct {
	TerminationGracePeriodSeconds int
	Containers                    []container
	Volumes                       []struct {
		Name   string
		Secret struct{ SecretName string }
	}
}

type container struct {
	Command []string
	Env     []struct {
		Name, Value string
		ValueFrom   struct {
			FieldRef     struct{ FieldPath string }
			SecretKeyRef secretKey
		}
	}
	VolumeMounts []struct{ Name, MountPath string }
	Lifecycle    struct {
		PreStop struct{ Exec struct{ Command []string } }
	}
}

type secretKey struct{ Name, Key string }

type scrapeEndpoint struct {
	Path      string
	BasicAuth struct{ Username, Password secretKey }
	TLSConfig struct {
		ServerName string
		CA         struct{ Secret secretKey }
	}
	Relabelings []struct{ TargetLabel, Replacement string }
}

// environment returns the variables as the kubelet resolves them, in the form NAME=value. The pod
// has no labels.
func (c container) environment(podName, podIP string, secretValue func(secretKey) string) []string {
	fields := map[string]string{"metadata.name": podName, "status.podIP": podIP}
	var variables, references []string
	for _, variable := range c.Env {
		value := strings.NewReplacer(references...).Replace(variable.Value)
		if path := variable.ValueFrom.FieldRef.FieldPath; path != "" {
			value = fields[path]
		}
		if ref := variable.ValueFrom.SecretKeyRef; ref.Name != "" {
			value = secretValue(ref)
		}
		variables = append(variables, variable.Name+"="+value)
		references = append(references, "$("+variable.Name+")", value)
	}
	return variables
}

// renderMu keeps parallel tests from compiling Helm at the same time.
var renderMu sync.Mutex

// render renders the chart. The paths of the values files are relative to the renderer.
func render(t *testing.T, release string, valuesFiles ...string) manifest {
	t.Helper()
	renderMu.Lock()
	defer renderMu.Unlock()
	for _, dir := range []string{chart, chart + "templates", renderer, renderer + "/testdata"} {
		if _, err := os.ReadDir(dir); err != nil { // makes the test cache depend on the files; see buildImage
			t.Fatal(err)
		}
	}
	out, err := try(15*time.Minute, nil, append([]string{"go", "-C", renderer, "run", ".", "render", release}, valuesFiles...)...)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	var rendered manifest
	require.NoError(t, json.Unmarshal([]byte(out), &rendered))
	return rendered
}

// The real program accepts every variable and every flag that the chart renders.
func TestChartConfiguresTheProgram(t *testing.T) {
	t.Parallel()
	binary, err := proc.Build(t.TempDir())
	require.NoError(t, err)
	runQuietly := func(env []string, args ...string) error {
		var stderr strings.Builder
		cmd := exec.CommandContext(t.Context(), binary, args...)
		cmd.Env = env
		cmd.Stderr = &stderr
		if err := cmd.Run(); err != nil || stderr.Len() > 0 {
			return fmt.Errorf("rondo %v: %v\n%s", args, cmd.ProcessState, &stderr)
		}
		return nil
	}

	for _, file := range []string{"plain/kubernetes-backup.yaml", "testdata/everything.yaml", "testdata/single-node.yaml", "testdata/added-region.yaml"} {
		rendered := render(t, "shop", file)
		containers := rendered.StatefulSets[0].Spec.Template.Spec.Containers
		for _, job := range rendered.CronJobs {
			containers = append(containers, job.Spec.JobTemplate.Spec.Template.Spec.Containers...)
		}

		for _, c := range containers {
			env := c.environment("shop-rondo-0", "10.0.0.1", func(secretKey) string { return "secret" })
			// This validates the settings, and warns of unknown variables.
			assert.NoError(t, runQuietly(env, "config", "print"), file)
			for _, command := range [][]string{c.Command, c.Lifecycle.PreStop.Exec.Command} {
				if len(command) == 0 {
					continue
				}
				// A command parses its flags before it prints its help, but refuses other arguments.
				flags := slices.DeleteFunc(command[2:], func(arg string) bool { return !strings.HasPrefix(arg, "--") })
				assert.NoError(t, runQuietly(env, slices.Concat(command[1:2], flags, []string{"--help"})...), file)
			}
		}
	}

	assert.Error(t, runQuietly([]string{"RONDO_CAHCE=1GiB"}, "config", "print"), "this test must notice an unknown variable")
	assert.Error(t, runQuietly(nil, "backup", "--kep=7d", "--help"), "this test must notice an unknown flag")
}

// The chart's alerts pass the tests of the plain ones, with the labels that its PodMonitor adds. The
// same series from another release change nothing.
func TestChartAlertRules(t *testing.T) {
	t.Parallel()
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		effort.Missing(t, "there is no promtool; Debian has it in the package prometheus")
	}
	rendered := render(t, "shop", "testdata/single-node.yaml")
	added := map[string]string{}
	for _, relabeling := range rendered.PodMonitors[0].Spec.PodMetricsEndpoints[0].Relabelings {
		added[relabeling.TargetLabel] = relabeling.Replacement
	}

	// Each input series appears once for this release, and once for another whose values are all 1.
	series := regexp.MustCompile(`(?m)^( +- \{series: '\w+)(?:\{(.*)\})?(', values: .*)$`)
	cases := strings.ReplaceAll(read(t, "prometheus/rules_test.yaml"), `job="rondo"`, `job="`+added["job"]+`"`)
	require.Len(t, series.FindAllString(cases, -1), strings.Count(cases, "{series:"), "rules_test.yaml has series in an unknown form")
	own := `namespace="` + added["namespace"] + `",statefulset="` + added["statefulset"] + `",`
	other := `namespace="` + added["namespace"] + `",statefulset="other",`
	cases = series.ReplaceAllString(cases, "${1}{"+own+"${2}}${3}\n${1}{"+other+"${2}}', values: 1x500}")

	dir := t.TempDir()
	for name, text := range map[string]string{"rules.yaml": string(rendered.PrometheusRules[0].Spec), "cases.yaml": cases} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	if out, err := exec.CommandContext(t.Context(), promtool, "test", "rules", filepath.Join(dir, "cases.yaml")).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
