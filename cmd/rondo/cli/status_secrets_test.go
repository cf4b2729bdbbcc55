package cli

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/health"
)

// Covers each step of the secret rotation in docs/operations/tls.md while it is half done.
func TestSecretMismatchText(t *testing.T) {
	for _, test := range []struct {
		secrets string // of n1, n2 and n3: lines, "-" for none, "?" for a node not heard from
		want    string
	}{
		{"- - -", ""},
		{"a a a", ""},
		{"ab ab ?", ""},
		{"a - -", "n1 uses a|n2 and n3 have none|" +
			"Keep --insecure on all nodes until n2 and n3 have the secret too."},
		{"ab a a", "n1 uses a and also accepts b|n2 and n3 use a|" +
			"Do not move b to the first line yet: n2 and n3 do not accept it."},
		{"ab ba ab", "n1 and n3 use a and also accept b|n2 uses b and also accepts a|" +
			"Do not remove a line yet: first make all nodes use the same one."},
		{"b ba ba", "n1 uses b|n2 and n3 use b and also accept a|" +
			"Do not move a to the first line yet: n1 does not accept it."},
		{"a b a", "n1 and n3 use a|n2 uses b|Add a to the file of n2 now: it rejects n1 and n3.|" +
			"Add b to the file of n1 and n3 now: they reject n2."},
	} {
		var members []api.Member
		for i, lines := range strings.Fields(test.secrets) {
			m := api.Member{Name: "n" + string(rune('1'+i)), Health: "alive"}
			switch lines {
			case "-":
			case "?":
				m.Health = "dead"
			default:
				m.Secret = strings.Split(lines, "")
			}
			members = append(members, m)
		}
		_, got, _ := strings.Cut(secretMismatchText(members), ":\n")
		got = strings.ReplaceAll(strings.ReplaceAll(strings.TrimSpace(got), "\n  ", "|"), "\n", "|")
		if got != test.want {
			t.Errorf("%s:\ngot  %s\nwant %s", test.secrets, got, test.want)
		}
	}
}

// The rotation script waits while "rondo status" prints a certain text. If the wording changed, the
// script would move on too early instead of failing.
func TestRotationScriptMatchesStatus(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/operations/tls.md")
	require.NoError(t, err)
	pattern := regexp.MustCompile(`echo "\$now" \| grep "(.+)"`).FindSubmatch(guide)
	require.NotNil(t, pattern, "the rotation script does not search the output of rondo status")

	text := secretMismatchText([]api.Member{
		{Name: "n1", Secret: []string{"a"}},
		{Name: "n2", Secret: []string{"a", "b"}},
	})
	if !strings.Contains(text, string(pattern[1])) {
		t.Errorf("the script waits for %q, but the status is:\n%s", pattern[1], text)
	}
}

func TestSecretRotationIsReportedOnce(t *testing.T) {
	members := []api.Member{
		{Name: "n1", Secret: []string{"a"}, Security: map[string]string{"audit": "none"}},
		{Name: "n2", Secret: []string{"a", "b"}, Security: map[string]string{"audit": "none"}},
	}
	status := clusterStatus{Cluster: &api.Cluster{Members: members}}
	status.Warnings = health.Warnings(status.Cluster, nil)
	require.Len(t, status.Warnings, 1)
	require.Contains(t, status.Warnings[0].Message, "without a restart")
	require.Contains(t, status.text(), "different cluster secrets")
	require.NotContains(t, status.text(), "Warning:")

	members[1].Security["audit"] = "writes"
	status.Warnings = health.Warnings(status.Cluster, nil)
	require.Contains(t, status.text(), "restart those that you change")
}
