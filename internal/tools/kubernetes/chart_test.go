package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/v2/lint"
	"helm.sh/helm/v4/pkg/chart/v2/lint/support"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"k8s.io/apimachinery/pkg/labels"
)

const (
	minimal    = "plain/kubernetes.yaml"
	everything = "testdata/everything.yaml"
	singleNode = "testdata/single-node.yaml"
)

// valuesOf returns the values of a file, with changes in YAML on top.
func valuesOf(t *testing.T, file string, changes ...string) map[string]any {
	t.Helper()
	values, err := readValues(file)
	require.NoError(t, err)
	for _, change := range changes {
		changed, err := common.ReadValues([]byte("{" + change + "}"))
		if err != nil {
			t.Fatalf("%s: %v", change, err)
		}
		values = loader.MergeMaps(values, changed)
	}
	return values
}

func install(t *testing.T, name string, values map[string]any) *rendered {
	t.Helper()
	result, err := release{name: name, values: values}.render()
	require.NoError(t, err)
	return result
}

// assignment returns the change that sets a value, such as "image: {tag: x}" for image.tag.
func assignment(path, value string) string {
	return strings.ReplaceAll(path, ".", ": {") + ": " + value + strings.Repeat("}", strings.Count(path, "."))
}

func allValues(t *testing.T) []documentedValue {
	t.Helper()
	values, err := documentedValues()
	require.NoError(t, err)
	return values
}

// wantError checks that err contains want or, if want is empty, that it is nil.
func wantError(t *testing.T, change string, err error, want string) {
	t.Helper()
	if want == "" {
		assert.NoError(t, err, change)
	} else {
		assert.ErrorContains(t, err, want, change)
	}
}

func TestGeneratedFilesAreCurrent(t *testing.T) {
	files, err := generatedFiles()
	require.NoError(t, err)
	for name, want := range files {
		got, err := os.ReadFile(name)
		require.NoError(t, err)
		if string(got) != want {
			t.Errorf("%s is stale: got %d bytes, want the %d rendered bytes; run make manifests", name, len(got), len(want))
		}
	}

	// A new template must not be left out of the plain manifests.
	got := slices.Sorted(maps.Keys(install(t, "rondo", valuesOf(t, minimal)).files))
	if want := slices.Sorted(slices.Values(plainTemplates)); !slices.Equal(got, want) {
		t.Errorf("the chart renders %v, but kubernetes.yaml has %v", got, want)
	}
}

// Every combination passes "helm lint --strict", and renders valid objects.
func TestCombinations(t *testing.T) {
	files, err := filepath.Glob("*/*.yaml")
	require.NoError(t, err)
	require.GreaterOrEqual(t, len(files), 4, "values files: %v", files)
	for _, file := range files {
		t.Run(file, func(t *testing.T) {
			for _, message := range lint.RunAll(chartDir, valuesOf(t, file), namespace).Messages {
				if message.Severity > support.InfoSev {
					t.Errorf("lint: got %v, want no warnings or errors", message)
				}
			}
			t.Log(install(t, "shop", valuesOf(t, file)).notes)
		})
	}
}

// schema is the part of a JSON schema that names values.
type schema struct {
	Properties           map[string]schema
	AdditionalProperties any
}

// paths returns the values that the schema describes, and checks that it accepts no others.
func (s schema) paths(t *testing.T, prefix string) (paths []string) {
	if s.Properties == nil {
		return []string{strings.TrimSuffix(prefix, ".")}
	}
	if s.AdditionalProperties != false {
		t.Errorf("additionalProperties under %q: got %v, want false", prefix, s.AdditionalProperties)
	}
	for name, property := range s.Properties {
		paths = append(paths, property.paths(t, prefix+name+".")...)
	}
	return paths
}

func TestSchemaHasTheDocumentedValues(t *testing.T) {
	text, err := os.ReadFile(chartDir + "values.schema.json")
	require.NoError(t, err)
	var root schema
	require.NoError(t, json.Unmarshal(text, &root))
	want := []string{"global"} // belongs to Helm
	for _, value := range allValues(t) {
		want = append(want, value.path)
	}
	slices.Sort(want)
	if got := slices.Sorted(slices.Values(root.paths(t, ""))); !slices.Equal(got, want) {
		t.Errorf("the schema has\n%v\nbut values.yaml has\n%v", got, want)
	}
}

// Changing any one value changes the objects. Being refused does not count.
func TestEveryValueHasAnEffect(t *testing.T) {
	t.Parallel()
	// The default of most values is a valid alternative to what everything.yaml has. These are the rest.
	alternatives := map[string]struct{ file, value string }{
		"secret.existingSecret":     {minimal, "other"},
		"secret.value":              {singleNode, strings.Repeat("6b", 32)},
		"clusterName":               {minimal, "other"},
		"founders":                  {minimal, "[a, b, c]"},
		"join":                      {everything, `["other:7072"]`},
		"networkPolicy.enabled":     {minimal, "false"},
		"networkPolicy.clients":     {minimal, "[{podSelector: {}}]"},
		"networkPolicy.prometheus":  {everything, "[{podSelector: {}}]"},
		"networkPolicy.peers":       {minimal, "[{podSelector: {}}]"},
		"podMonitor.enabled":        {"testdata/added-region.yaml", "true"},
		"podMonitor.existingSecret": {everything, "other"},
		"backup.existingClaim":      {singleNode, "other"},
		"backup.s3.url":             {everything, "s3://other"},
		"fullnameOverride":          {minimal, "other"},
	}
	for _, value := range allValues(t) {
		if value.path == "decommissioned" {
			continue // affects only whether an upgrade is refused; see TestUpgrades
		}
		t.Run(value.path, func(t *testing.T) {
			alternative, ok := alternatives[value.path]
			if !ok {
				alternative.file = everything
				alternative.value = value.defaultJSON
			}
			before := valuesOf(t, alternative.file)
			after := valuesOf(t, alternative.file, assignment(value.path, "null"), assignment(value.path, alternative.value))
			if reflect.DeepEqual(install(t, "shop", before).objects, install(t, "shop", after).objects) {
				t.Errorf("%s changes nothing in %s", alternative.value, alternative.file)
			}
		})
	}
}

// Helm removes a value that is set to null. That must be harmless, or refused by the schema or by a
// check, and never break a template.
func TestNullValues(t *testing.T) {
	t.Parallel()
	paths := map[string]bool{}
	for _, value := range allValues(t) {
		for path := value.path; path != ""; path = path[:max(0, strings.LastIndex(path, "."))] {
			paths[path] = true
		}
	}
	refusal := regexp.MustCompile(`missing property|^execution error at \(rondo/templates/check-values`)
	for path := range paths {
		_, err := release{name: "db", values: valuesOf(t, everything, assignment(path, "null"))}.render()
		if err != nil && !refusal.MatchString(err.Error()) {
			t.Errorf("%s: got %v, want nil or an error matching %v", path, err, refusal)
		}
	}
}

func TestRefusedValues(t *testing.T) {
	t.Parallel()
	const (
		backup = "backup: {enabled: true, "
		join   = `join: ["us:7072"], `
	)
	for _, test := range []struct{ change, want string }{
		{"replicaCount: 3", "replicaCount"},
		{"backup: {s3: {bucket: b}}", "bucket"},
		{"resources: {limit: {memory: 1Gi}}", "limit"},
		{"resources: {limits: {memroy: 1Gi}}", "memroy"},
		{"settings: {cahce: 1GiB}", "cahce"},
		{"networkPolicy: {clients: [{podSelector: {app: shop}}]}", "app"},
		{"image: {repository: 'rondo:1'}", "/image/repository"},
		{"storage: {size: 20}", "/storage/size"},

		{"fullnameOverride: " + strings.Repeat("a", 53), "at most 52"},
		{"fullnameOverride: 1st", "starts with a letter"},
		{"region: " + strings.Repeat("r", 30) + ", fullnameOverride: " + strings.Repeat("a", 30), "shorten region"},
		{"secret: {existingSecret: ''}", "openssl rand -hex 32 | kubectl create secret generic rondo -n prod"},
		{"secret: {value: " + strings.Repeat("5a", 32) + "}", "remove one"},
		{"secret: {existingSecret: '', value: hunter2}", "is not a cluster secret"},
		{"replicas: 2, founders: 2", "at least 3"},
		{"replicas: 1", "set founders=1"},
		{"founders: 1", "set founders=3"},
		{"founders: 0", "list its gossip addresses in join"},
		{join + "founders: 1", "set founders=0"},
		{join + "founders: 0", "join needs clusterName"},
		{join + "clusterName: c, networkPolicy: {enabled: false}", "would form a second cluster"},
		{join + "clusterName: c", "networkPolicy.peers"},
		{"decommissioned: [n4]", "such as rondo-3"},
		{"decommissioned: [rondo-2]", "data-rondo-2"},
		{"settings: {http-cert: /c}", "use the value tls.existingSecret"},
		{"settings: {http: ':80'}", "remove it"},
		{"settings: {auto-remove: off}", "in quotes"},
		{"extraEnv: [{name: RONDO_CACHE, value: 1GiB}]", "use settings"},
		{"podLabels: {app.kubernetes.io/name: db}", "remove it from your labels"},
		{"networkPolicy: {enabled: false, clients: [{podSelector: {}}]}", "networkPolicy.enabled=true"},
		{"networkPolicy: {prometheus: [{podSelector: {}}]}", "set networkPolicy.clients"},
		{"networkPolicy: {clients: [{podSelector: {}}]}, podMonitor: {enabled: true}", "would block Prometheus"},
		{"podMonitor: {enabled: true}", "podMonitor.existingSecret"},
		{"prometheusRule: {enabled: true}", "podMonitor.enabled=true"},
		{"prometheusRule: {disabledAlerts: [RondoBackup]}", "does not exist"},
		{backup + "users: true}", "need a location"},
		{backup + "existingClaim: c, s3: {region: r}}", "remove one"},
		{backup + "existingClaim: c, interval: '0 2 * * *'}", "/backup/interval"},
		{backup + "existingClaim: c, time: 2am}", "/backup/time"},
		{backup + "existingClaim: c, time: '02:30', interval: 'off'}", "backup.time needs"},
		{backup + "existingClaim: c, time: '02:30', interval: 1d12h}", "backup.time needs"},
		{"settings: {backup-to: /backup}", "use the values under backup"},
		{"settings: {admin-password-file: /p}", "use the value admin.existingSecret"},
		{"provision: {users: {shop: {grants: [observe]}}}", "existingSecret"},
	} {
		_, err := release{name: "rondo", values: valuesOf(t, minimal, test.change)}.render()
		wantError(t, test.change, err, test.want)
		if strings.Contains(fmt.Sprint(err), "hunter2") {
			t.Errorf("the error reveals the secret: %v", err)
		}
	}
}

// lookupIn returns a template function "lookup" that finds the objects of the given releases.
func lookupIn(releases ...objects) func(apiVersion, kind, namespace, name string) (map[string]any, error) {
	return func(_, kind, _, name string) (map[string]any, error) {
		var found any = struct{}{}
		var sets []any
		for _, live := range releases {
			for _, set := range live.StatefulSets {
				sets = append(sets, set)
			}
			for _, secret := range live.Secrets {
				if kind == "Secret" && secret.Name == name {
					found = secret
				}
			}
		}
		if kind == "StatefulSet" {
			found = map[string]any{"items": sets}
		}

		encoded, err := json.Marshal(found)
		if err != nil {
			return nil, err
		}
		var object map[string]any
		err = json.Unmarshal(encoded, &object)
		return object, err
	}
}

func TestUpgrades(t *testing.T) {
	t.Parallel()
	// secret returns the change that gives the cluster one secret for each digit.
	secret := func(digits string) string {
		lines := ""
		for _, digit := range digits {
			lines += strings.Repeat(string(digit), 64) + `\n`
		}
		return `secret: {existingSecret: "", value: "` + lines + `"}`
	}
	// Another release in the namespace, which differs in everything, must not matter.
	neighbor := install(t, "other", valuesOf(t, singleNode, "storage: {size: 1Gi}")).objects

	for _, test := range []struct{ before, after, want string }{
		{"", "", ""},
		{"", "replicas: 5", ""},
		{"replicas: 5", "", "would delete the pod rondo-4, which may own data: set replicas=5"},
		{"replicas: 5", "replicas: 4, decommissioned: [rondo-4]", ""},
		{"replicas: 5", "decommissioned: [rondo-4]", "kubectl exec -n prod rondo-3 -- /rondo leave --yes"},
		{"replicas: 5, founders: 5", "founders: 5, decommissioned: [rondo-3, rondo-4]", ""},
		{"replicas: 1, founders: 1", "", ""},

		{"", "storage: {size: 30Gi}", "set storage.size=20Gi"},
		{"storage: {size: 1024Gi}", "storage: {size: 1024Gi}", ""}, // stored as 1Ti
		{"", "storage: {className: ssd}", `set storage.className=""`},
		{"storage: {className: ssd}", "", `set storage.className="ssd"`},
		{"", "fullnameOverride: db", "set fullnameOverride=rondo"},
		{"", "clusterName: other", `set clusterName="rondo"`},
		{"region: eu", "region: us", `set region="eu"`},
		{"region: eu", "region: eu, clusterName: rondo", ""},

		{secret("a"), secret("a"), ""},
		{secret("a"), secret("b"), "rotate it in three upgrades"},
		{secret("a"), secret("ab"), ""},
		{secret("ab"), secret("ba"), ""},
		{secret("ba"), secret("b"), ""},
		{secret("a"), secret("ba"), "rotate it in three upgrades"},
		{secret("ab"), secret("b"), "rotate it in three upgrades"},
		{secret("a"), "secret: {existingSecret: rondo}", ""},
		{secret("a"), "secret: {existingSecret: missing}", "give the current secret"},
		{secret("a"), "secret: {existingSecret: other-rondo}", "give the current secret"},
	} {
		live := install(t, "rondo", valuesOf(t, minimal, test.before)).objects
		upgrade := release{name: "rondo", values: valuesOf(t, minimal, test.after), lookup: lookupIn(neighbor, live)}
		_, err := upgrade.render()
		wantError(t, fmt.Sprintf("from {%s} to {%s}", test.before, test.after), err, test.want)
	}
}

// Scaling restarts no node, and no other change touches the immutable fields of the StatefulSet.
func TestUpgradesKeepWhatMustNotChange(t *testing.T) {
	before := install(t, "db", valuesOf(t, minimal, "fullnameOverride: db")).objects.StatefulSets[0].Spec
	scaled := install(t, "db", valuesOf(t, minimal, "fullnameOverride: db, replicas: 7")).objects.StatefulSets[0].Spec
	assert.Equal(t, before.Template, scaled.Template, "scaling must not change the pod template")

	after := install(t, "db", valuesOf(t, everything, "storage: {size: 20Gi, className: ''}")).objects.StatefulSets[0].Spec
	after.Replicas = before.Replicas
	after.Template = before.Template
	if !reflect.DeepEqual(before, after) {
		t.Errorf("immutable fields change from\n%v\nto\n%v", &before, &after)
	}
}

// Two releases in one namespace share no object, no pod and no cluster name.
func TestReleasesAreSeparate(t *testing.T) {
	values := valuesOf(t, singleNode, "networkPolicy: {enabled: true}")
	first := install(t, "rondo", values)
	second := install(t, "shop", values)

	names := regexp.MustCompile(`(?m)^  name: .*|RONDO_CLUSTER.*|RONDO_BACKUP_TO.*`)
	for file, text := range first.files {
		for _, name := range names.FindAllString(text, -1) {
			if slices.Contains(names.FindAllString(second.files[file], -1), name) {
				t.Errorf("%s of both releases has %q", file, name)
			}
		}
	}
	for owner, selector := range first.objects.nodeSelectors() {
		if selector.Matches(labels.Set(second.objects.StatefulSets[0].Spec.Template.Labels)) {
			t.Errorf("%s selects the nodes of another release", owner)
		}
	}
}

// The checks of the rendered objects can fail.
func TestInvalidObjectsAreFound(t *testing.T) {
	files := install(t, "db", valuesOf(t, everything)).files
	all := strings.Join(slices.Collect(maps.Values(files)), "---\n")
	for _, test := range []struct{ from, to, want string }{
		{"podMetricsEndpoints", "podmetricsendpoints", "unknown field"},
		{`value: "10000000"`, "value: 10000000", "cannot unmarshal number"},
		{"serviceName: db-nodes", "serviceName: nodes", "no Service"},
		{"targetPort: http", "targetPort: https", "no port"},
		{"- name: tls", "- name: certificate", "no volume"},
		{"GOMEMLIMIT", "RONDO_ZONE", "twice"},
		{"selector: {", "selector: {tier: db, ", "does not select"},
	} {
		var decoded objects
		var err error
		for document := range strings.SplitSeq(strings.ReplaceAll(all, test.from, test.to), "\n---\n") {
			if err == nil {
				err = decoded.add([]byte(document))
			}
		}
		if err == nil {
			err = decoded.check()
		}
		wantError(t, test.to, err, test.want)
	}
}

// Every metric in every alert is restricted to the release, and only the disabled alert is missing.
func TestAlertsAreRestrictedToTheRelease(t *testing.T) {
	source, err := os.ReadFile(deployDir + "prometheus/rules.yaml")
	require.NoError(t, err)
	rules := install(t, "db", valuesOf(t, everything)).objects.PrometheusRules[0].Spec.Groups[0].Rules
	if want := strings.Count(string(source), "- alert: ") - 1; len(rules) != want {
		t.Errorf("there are %d alerts, want %d", len(rules), want)
	}

	// What remains of an expression without its restricted metrics must not name any other.
	restricted := regexp.MustCompile(`\w+\{namespace="prod",statefulset="db"[^}]*\}`)
	syntax := regexp.MustCompile(`\b(by|on) ?\([^)]*\)|\w+ ?\(|\[\w+\]|\b(and|or|unless|sum|min|max|count)\b`)
	for _, rule := range rules {
		rest := syntax.ReplaceAllString(restricted.ReplaceAllString(rule.Expr.StrVal, ""), "")
		if name := regexp.MustCompile(`[a-z_]+`).FindString(rest); name != "" {
			t.Errorf("%s uses %s of all releases: %s", rule.Alert, name, rule.Expr.StrVal)
		}
	}
}

// The examples in the guide are valid, each together with the first.
func TestGuide(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/operations/kubernetes.md")
	require.NoError(t, err)
	examples := regexp.MustCompile("(?s)```yaml\n(.*?) *```").FindAllSubmatch(guide, -1)
	if len(examples) < 5 {
		t.Fatalf("found only %d examples, want at least 5", len(examples))
	}
	var first map[string]any
	for _, example := range examples {
		values, err := common.ReadValues(example[1])
		if err != nil {
			t.Fatalf("%v\n%s", err, example[1])
		}
		if first == nil {
			first = values
		}
		_, err = release{name: "rondo", values: loader.MergeMaps(first, values)}.render()
		wantError(t, string(example[1]), err, "")
	}
}
