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

	"filippo.io/age"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// renderer is the module that renders the chart. Its own tests need no Rondo binary; these do.
const renderer = "../internal/tools/kubernetes"

// manifest is the part of a rendered release that the tests can simulate.
type manifest struct {
	Secrets      []struct{ Data map[string][]byte }
	StatefulSets []statefulSet
	PodMonitors  []struct {
		Spec struct{ PodMetricsEndpoints []scrapeEndpoint }
	}
	PrometheusRules []struct{ Spec json.RawMessage }
}

type statefulSet struct {
	Metadata struct{ Name string }
	Spec     struct {
		Replicas    int
		ServiceName string
		Template    struct {
			Metadata struct{ Annotations map[string]string }
			Spec     podSpec
		}
	}
}

type podSpec struct {
	TerminationGracePeriodSeconds int
	Containers                    []container
	Volumes                       []struct {
		Name      string
		Secret    struct{ SecretName string }
		ConfigMap struct{ Name string }
		Projected struct{ Sources []projection }
	}
}

// projection is one source of the files in a projected volume.
type projection struct {
	Secret struct {
		Name  string
		Items []struct{ Key, Path string }
	}
	DownwardAPI struct {
		Items []struct {
			Path     string
			FieldRef struct{ FieldPath string }
		}
	}
}

type container struct {
	Env []struct {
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
	fields := map[string]string{"metadata.name": podName, "metadata.namespace": "prod", "status.podIP": podIP}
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

// The real program accepts every variable and every flag that the chart renders, and finds the files
// that they name.
func TestChartConfiguresTheProgram(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	clusterSecret := strings.Repeat("5a", 32)
	ca, err := secret.New([]byte(clusterSecret))
	require.NoError(t, err)
	certificate, key := inspect.Certificate(t, ca, "db.example.com")
	//lint:ignore SA1019 X25519 keys must keep working, because existing backups use them.
	identity, err := age.GenerateX25519Identity()
	require.NoError(t, err)

	// Other tests start the pods of the remaining values files.
	for _, file := range []string{"everything.yaml", "added-region.yaml"} {
		t.Run(file, func(t *testing.T) {
			p := newPods(t, e, render(t, "settings", "testdata/"+file).StatefulSets[0], clusterSecret)
			p.createSecret(t, "cluster-secret", map[string]string{"cluster": clusterSecret})
			p.createSecret(t, "certificate", map[string]string{"tls.crt": string(certificate), "tls.key": string(key)})
			p.createSecret(t, "backup-key", map[string]string{"identity": identity.String()})
			p.createSecret(t, "s3-key", map[string]string{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key"})
			p.createSecret(t, "s3-ca", map[string]string{"ca.crt": string(ca.CACertificates())})
			p.createPassword(t, "admin-user")
			p.createPassword(t, "shop-user")

			pod := p.set.Spec.Template.Spec
			runInPod := func(args ...string) error {
				flags := p.runArguments(t, pod, p.podName(0), p.nextAddress())
				var stderr strings.Builder
				cmd := exec.CommandContext(t.Context(), "docker", slices.Concat([]string{"run", "--rm"}, flags, args)...)
				cmd.Stderr = &stderr
				if err := cmd.Run(); err != nil || strings.Contains(stderr.String(), "unknown") {
					return fmt.Errorf("%v: %v\n%s", args, cmd.ProcessState, &stderr)
				}
				return nil
			}

			// This validates the settings, and warns of unknown variables.
			assert.NoError(t, runInPod(image.name, "config", "print"))
			assert.Error(t, runInPod("-e", "RONDO_CAHCE=1GiB", image.name, "config", "print"), "this test must notice an unknown variable")

			// A command parses its flags before it prints its help.
			hook := slices.Concat([]string{image.name}, pod.Containers[0].Lifecycle.PreStop.Exec.Command[1:], []string{"--help"})
			assert.NoError(t, runInPod(hook...))
			assert.Error(t, runInPod(append(hook, "--wiat")...), "this test must notice an unknown flag")
		})
	}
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
