package cli

import (
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// regionStory is a cluster in which the primary region eu is gone, and us is a read replica.
type regionStory struct{ posted []string }

func (y *regionStory) answer(r *http.Request, body string) (int, string) {
	const plan = `{"ring":7,"id":"5be0","partitions":2,"regions":[
	 {"region":"eu","role_before":"primary","role_after":"","nodes_before":2,"nodes_after":0},
	 {"region":"us","role_before":"replica","role_after":"primary","nodes_before":1,"nodes_after":1}],
	 "nodes":[{"name":"eu1","region":"eu","state":"lost","weight":1,"partitions_before":2},
	 {"name":"eu2","region":"eu","state":"lost","weight":1,"partitions_before":2},
	 {"name":"us1","region":"us","state":"stays","weight":1,"partitions_before":2,"partitions_after":2}],
	 "zones":[{"region":"eu"},{"region":"us"}],"balance":{"before":1,"after":1},
	 "risk":["acknowledged writes that only eu1 and eu2 hold are lost","a forced failover cannot be cancelled"]}`
	const replicas = `[{"node":"eu1","region":"eu","role":"owner","ok":true},{"node":"us1","region":"us","role":"owner","ok":true}]`
	switch r.Method + " " + r.URL.Path {
	case "GET /v1/cluster":
		return 200, `{"regions":[{"name":"eu","role":"primary","members":2,"alive":0},{"name":"us","role":"replica","members":1,"alive":1}],
		 "members":[{"name":"ap1","region":"ap","state":"none","health":"alive"},{"name":"ap2","region":"ap","state":"none","health":"dead"},
		 {"name":"eu1","region":"eu","state":"member","health":"dead"},{"name":"eu2","region":"eu","state":"member","health":"dead"},
		 {"name":"us1","region":"us","state":"member","health":"alive"}]}`
	case "GET /v1/cluster/ring":
		return 200, `{"ring":7,"hash":"0a","n":3,"phase":"stable","partitions":[{"id":0,"owners":["eu1","us1","eu2"]},{"id":1,"owners":["eu2","us1","eu1"]}]}`
	case "POST /v1/cluster/ring":
		if strings.Contains(body, `"dry_run":true`) {
			return 200, `{"dry_run":true,"plan":` + plan + `}`
		}
		y.posted = append(y.posted, body)
		return 202, `{"ring":10007,"plan":` + plan + `}`
	case "PUT /v1/kv/carts/alice":
		return 200, `{"context":"c","receipt":{"n":2,"required":2,"acked":2,"ring":7,"coordinator":"eu1","region":"eu","replicas":` + replicas + `}}`
	case "GET /v1/explain/carts/alice":
		return 200, `{"token":"0f","preference":["eu1","us1"],"replicas":` + replicas + `}`
	}
	return 0, ""
}

func TestRegionCommandRequests(t *testing.T) {
	for args, want := range map[string]string{
		"add ap":                  `{"regions":{"ap":{"add":true,"role":"primary"}}}`,
		"add ap --role replica":   `{"regions":{"ap":{"add":true,"role":"replica"}}}`,
		"remove eu --accept-loss": `{"regions":{"eu":{"remove":true}},"accept_loss":true}`,
		"set us --role primary":   `{"regions":{"us":{"role":"primary"}}}`,
		"promote us":              `{"promote":"us"}`,
		"promote us --force":      `{"promote":"us","force":true}`,
		"set us":                  "",
		"add ap --role follower":  "",
	} {
		y := &regionStory{}
		f := newFake(t)
		f.answer = y.answer
		_, stderr, code := rondo(t, f, "", strings.Fields("region "+args+" --yes")...)
		assert.Equal(t, want, strings.Join(y.posted, " "), "%s: %s", args, stderr)
		if want == "" {
			assert.Equal(t, shell.ExitUsage, code, "%s: %s", args, stderr)
		} else {
			assert.NotEqual(t, shell.ExitUsage, code, "%s: %s", args, stderr)
		}
	}
}

// Even with -o json, which shows no plan, the prompt states the loss, and confirms only that plan.
func TestForcedFailoverRequiresConfirmation(t *testing.T) {
	for answer, want := range map[string]string{"y\n": `{"promote":"us","force":true,"plan":"5be0"}`, "\n": ""} {
		y := &regionStory{}
		f := newFake(t)
		f.answer = y.answer
		_, stderr, _ := atTerminal(t, f, answer, "region", "promote", "us", "--force", "-o", "json")
		has(t, "the question", stderr, "Fence eu1 and eu2 permanently, lose the acknowledged writes that only they hold")
		if got := strings.Join(y.posted, " "); got != want {
			t.Errorf("answer %q: got the change %s, want %s", answer, got, want)
		}
	}
}

func TestRebuildRequiresConsent(t *testing.T) {
	y := &regionStory{}
	f := newFake(t)
	f.answer = y.answer
	_, stderr, code := rondo(t, f, "", "ring", "rebuild", "--yes")
	assert.Equal(t, shell.ExitUsage, code, stderr)

	_, stderr, _ = atTerminal(t, f, "y\n", "ring", "rebuild", "--accept-loss")
	assert.Contains(t, stderr, "Fence the old eu1 and eu2 permanently")
	assert.NotContains(t, stderr, "ring cancel")
	assert.Equal(t, []string{`{"rebuild":true,"accept_loss":true,"plan":"5be0"}`}, y.posted)
}

// Commands that move many keys must not miss the local writes of other regions, unless they warn.
func TestTransfersReadAllRegions(t *testing.T) {
	f := newFake(t)
	f.pages["/v1/cluster/backup"] = `{}`
	rondo(t, f, "", "put", "carts", "alice", "1")
	place := t.TempDir()
	for _, test := range []struct {
		args   []string
		levels string // r and w of all requests for keys
		warns  bool
	}{
		{[]string{"backup", filepath.Join(t.TempDir(), "weak"), "--consistency", "local"}, "local/", true},
		{[]string{"backup", place}, "each/", false},
		{[]string{"export", "carts"}, "each/", false},
		{[]string{"export", "carts", "--consistency", "local"}, "local/", true},
		{[]string{"copy", "carts", "new"}, "each/ each/each", false},
		{[]string{"restore", place, "--bucket", "carts", "--as", "old", "--overwrite"}, "each/each", false},
	} {
		var levels []string
		f.answer = func(r *http.Request, _ string) (int, string) {
			level := r.URL.Query().Get("r") + "/" + r.URL.Query().Get("w")
			if strings.HasPrefix(r.URL.Path, "/v1/kv/") && (levels == nil || levels[len(levels)-1] != level) {
				levels = append(levels, level)
			}
			return 0, ""
		}
		_, stderr, code := rondo(t, f, "", test.args...)
		warns := strings.Contains(stderr, "acknowledged writes may be missing")
		assert.Equal(t, shell.ExitOK, code, "%v: %s", test.args, stderr)
		assert.Equal(t, test.levels, strings.Join(levels, " "), "%v", test.args)
		assert.Equal(t, test.warns, warns, "%v: whether it warns: %s", test.args, stderr)
	}
	weak := filepath.Join(t.TempDir(), "weak")
	_, stderr, code := rondo(t, f, "", "backup", weak, "--consistency", "local")
	require.Equal(t, shell.ExitOK, code, stderr)
	for _, args := range [][]string{{"backup", "list", weak}, {"restore", weak, "--dry-run"}} {
		_, stderr, _ := rondo(t, f, "", args...)
		assert.Contains(t, stderr, "may miss acknowledged writes", "%q does not warn", args)
	}
	_, stderr, code = rondo(t, f, "", "backup", place, "--consistency", "local", "--keep", "7d")
	assert.Equal(t, shell.ExitUsage, code, "a backup that may miss writes removes complete ones: %s", stderr)
}

func TestConsistencySetsBothLevels(t *testing.T) {
	f := newFake(t)
	for args, want := range map[string][2]api.Level{
		"--consistency local":          {"local", "local"},
		"--consistency local --w each": {"local", "each"},
		"--consistency quorum":         {"quorum", "quorum"},
	} {
		stdout, stderr, _ := rondo(t, f, "", strings.Fields("buckets set carts -o json "+args)...)
		has(t, args+stderr, stdout, `"r":"`+string(want[0])+`"`, `"w":"`+string(want[1])+`"`)
	}
}

func TestRegionOfAFencedNodeFails(t *testing.T) {
	f := newFake(t)
	f.pages["/v1/cluster"] = `{"fenced":true,"regions":[{"name":"eu","role":"primary","members":3,"alive":3}]}`
	stdout, stderr, code := rondo(t, f, "", "region")
	assert.Equal(t, shell.ExitUnavailable, code, stderr)
	assert.Empty(t, stdout)
	assert.Contains(t, stderr, "is fenced")
}

func TestRingOfAFencedNodeWarns(t *testing.T) {
	f := newFake(t)
	f.pages = fixtures()
	f.pages["/v1/cluster"] = `{"fenced":true}`
	_, stderr, code := rondo(t, f, "", "ring")
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.Contains(t, stderr, "is fenced")
}

// The first node hangs, the second one is in another region, and the third one is not a member.
func TestForcedFailoverPicksASurvivor(t *testing.T) {
	frozen, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer frozen.Close()
	urls := []string{"http://" + frozen.Addr().String()}
	var stories []*regionStory
	for _, node := range []string{`{"region":"eu","partitions":2}`, `{"region":"us"}`, `{"region":"us","partitions":2}`} {
		y := &regionStory{}
		f := newFake(t)
		f.answer = y.answer
		f.pages["/v1/node"] = node
		urls = append(urls, f.url)
		stories = append(stories, y)
	}
	_, stderr, code := rondo(t, newFake(t), "", "region", "promote", "us", "--force", "--yes", "--timeout", "500ms", "--node", strings.Join(urls, ","))
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.Len(t, stories[2].posted, 1, "requests to the member in us")
}

func TestForcedFailoverShowsTheLagBeforeItAsks(t *testing.T) {
	f := newFake(t)
	f.answer = func(r *http.Request, body string) (int, string) {
		if r.URL.Path == "/v1/cluster" {
			return 200, `{"regions":[{"name":"eu","lag_s":0},{"name":"us","lag_s":42}]}`
		}
		return new(regionStory).answer(r, body)
	}
	_, stderr, _ := atTerminal(t, f, "\n", "region", "promote", "us", "--force")
	before, _, _ := strings.Cut(stderr, "[y/N]")
	has(t, "before the question", before, "writes of the last "+shell.Seconds(42)+" may be missing in region us")
}

func TestBackupReportsFirstRetry(t *testing.T) {
	for flags, want := range map[string]string{
		"":                              "back up with --consistency local and with --salvage for",
		"--keep 7d":                     "and without --keep",
		"--consistency local":           "back up with --salvage for",
		"--consistency local --salvage": "bring them back",
	} {
		f := newFake(t)
		f.pages["/v1/cluster/backup"] = `{}`
		rondo(t, f, "", "put", "carts", "alice", "1")
		failed := false
		f.answer = func(r *http.Request, _ string) (int, string) {
			if failed || !strings.HasPrefix(r.URL.Path, "/v1/kv/") {
				return 0, ""
			}
			failed = true
			return 503, `{"status":503,"code":"quorum_unavailable","detail":"region us is unreachable"}`
		}
		_, stderr, _ := rondo(t, f, "", append([]string{"backup", t.TempDir()}, strings.Fields(flags)...)...)
		has(t, "backup "+flags, stderr, "warning: region us is unreachable", "; retrying", want)
	}
}

func TestAdviceFitsTheCommand(t *testing.T) {
	const unavailable = `503 {"status":503,"code":"quorum_unavailable","detail":"too few"}`
	for _, test := range []struct{ args, answer, want string }{
		{"get locks a", unavailable, "rondo status shows which nodes are down; unless the bucket is linearizable, a weaker --consistency (local or one) needs fewer replicas\n"},
		{"buckets set carts --n 2", unavailable, "rondo status shows which nodes are down\n"},
		{"region promote us --force --yes", `409 {"status":409,"code":"conflict","detail":"no region is gone"}`, ""},
	} {
		f := newFake(t)
		f.answer = func(*http.Request, string) (int, string) { return status(test.answer) }
		_, stderr, _ := rondo(t, f, "", strings.Fields(test.args)...)
		if _, got, _ := strings.Cut(stderr, "next:  "); got != test.want {
			t.Errorf("%s: got %q, want %q", test.args, got, test.want)
		}
	}
}
