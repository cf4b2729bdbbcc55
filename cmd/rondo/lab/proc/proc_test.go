package proc

import (
	"context"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// fakeVariable makes this test binary act as a node instead of running tests.
const fakeVariable = "PROC_FAKE_NODE"

func TestMain(m *testing.M) {
	if role := os.Getenv(fakeVariable); role != "" {
		os.Exit(fake(role, os.Args[2:]))
	}
	os.Exit(m.Run())
}

// fake acts as a node with the flags that a Process passes. The roles are "good"; "bad", which
// exits immediately; "late", which never becomes ready; and "deaf", which ignores requests to stop.
func fake(role string, args []string) int {
	flags := flag.NewFlagSet("fake", flag.ContinueOnError)
	known := map[string]*string{}
	for _, name := range []string{
		"data", "name", "cluster", "http", "peer", "gossip", "join", "founders", "more",
	} {
		known[name] = flags.String(name, "", "")
	}
	if err := flags.Parse(args); err != nil {
		return 2
	}
	fmt.Println("line one\nhello from", *known["name"], "more", *known["more"], "setting",
		os.Getenv("RONDO_SETTING"), "own", os.Getenv("RONDO_OWN"))
	if role == "bad" {
		return 7
	}
	term := make(chan os.Signal, 1)
	signal.Notify(term, syscall.SIGTERM)
	http.HandleFunc("/readyz", func(w http.ResponseWriter, _ *http.Request) {
		if role == "late" {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	go func() { fmt.Println(http.ListenAndServe(*known["http"], nil)) }()
	<-term
	if role == "deaf" {
		<-term
	}
	return 5
}

// fakes creates fake nodes that are killed when the test ends.
func fakes(t *testing.T, roles ...string) []*Process {
	t.Helper()
	if !CanSignal {
		t.Skip("SKIPPED: needs the signals of Unix")
	}
	self, err := os.Executable()
	require.NoError(t, err)
	all, err := Loopback(self, t.TempDir(), "proc", len(roles))
	require.NoError(t, err)
	for i, p := range all {
		p.Env = []string{fakeVariable + "=" + roles[i]}
	}
	t.Cleanup(func() {
		assert.NoError(t, KillAll(all))
	})
	return all
}

// within returns a context with a timeout.
func within(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	t.Cleanup(cancel)
	return ctx
}

func TestLifecycle(t *testing.T) {
	t.Setenv("RONDO_SETTING", "inherited")
	p := fakes(t, "good")[0]
	p.Args = []string{"--more", "flags"}
	p.Env = append(p.Env, "RONDO_OWN=1")
	assert.False(t, p.Running(), "running before Start")
	assert.Zero(t, p.PID())
	assert.NoError(t, p.Pause())
	assert.False(t, p.Paused(), "paused before Start")
	_, err := p.Wait(time.Second)
	assert.Error(t, err, "waited for a process that never ran")
	start := func() {
		t.Helper()
		require.NoError(t, p.Start())
		require.NoError(t, p.WaitReady(within(t, 20*time.Second)))
		assert.True(t, p.Running(), "running when ready")
		assert.False(t, p.Paused(), "paused when ready")
	}
	start()
	assert.Error(t, p.Start(), "it was started twice")
	if got, want := p.LogTail(1), "hello from n1 more flags setting  own 1"; got != want {
		t.Errorf("last line %q, want %q: a node has the settings of its Spec only", got, want)
	}
	assert.NoError(t, p.Resume(), "Resume without Pause")
	assert.False(t, p.Paused(), "paused after Resume")
	assert.NoError(t, p.Pause())
	assert.True(t, p.Paused(), "paused after Pause")
	short := within(t, 300*time.Millisecond)
	assert.Error(t, p.WaitReady(short), "it is ready while paused")
	assert.NoError(t, p.Resume())
	assert.False(t, p.Paused(), "paused after Resume")
	assert.NoError(t, p.WaitReady(within(t, 20*time.Second)))
	assert.NoError(t, p.Kill())
	assert.False(t, p.Running(), "running after Kill")
	code, err := p.Wait(time.Second)
	require.NoError(t, err, "killed")
	assert.Equal(t, -1, code, "killed")
	start()
	require.NoError(t, p.Pause())
	assert.ErrorContains(t, p.Stop(20*time.Second), "exit code 5", "Stop while paused")
	assert.False(t, p.Running(), "running after Stop")
	assert.False(t, p.Paused(), "paused after Stop")
}

// StartAll fails if a node exits immediately or never becomes ready. The error includes the end of
// its log, and no node is left running.
func TestStartAllFails(t *testing.T) {
	t.Parallel()
	for role, want := range map[string]string{"bad": "hello from n2", "late": "503"} {
		all := fakes(t, "good", role)
		err := StartAll(within(t, 3*time.Second), all)
		assert.ErrorContains(t, err, want, role)
		if slices.ContainsFunc(all, (*Process).Running) {
			t.Errorf("%s: got a running process, want all stopped", role)
		}
	}
}

// StopAll reports the nodes that stopped uncleanly or not at all.
func TestStopAll(t *testing.T) {
	t.Parallel()
	all := fakes(t, "good", "deaf", "good")
	require.NoError(t, StartAll(within(t, 20*time.Second), all))
	require.NoError(t, all[2].Kill())
	err := StopAll(all, 2*time.Second)
	require.ErrorContains(t, err, "n1 was asked to stop and ended with exit code 5")
	assert.ErrorContains(t, err, "n2 has not ended")
	assert.NotContains(t, err.Error(), "n3")
	assert.False(t, all[0].Running(), "n1 must have ended")
	assert.True(t, all[1].Running(), "n2 must still run")
}

// An added node has its own ports and directory, joins the others, and inherits their flags.
func TestAddNode(t *testing.T) {
	all := fakes(t, "good", "good")
	all[0].Args = []string{"--more", "flags"}
	third, err := NewNode(all[0], 3)
	require.NoError(t, err)
	all = append(all, third)
	t.Cleanup(func() {
		assert.NoError(t, third.Kill())
	})
	assert.Equal(t, all[0].Join, third.Join)
	assert.Equal(t, "n3", third.Name)
	assert.NotEqual(t, all[0].Data, third.Data)
	assert.Equal(t, all[0].Cluster, third.Cluster)
	require.NoError(t, StartAll(within(t, 20*time.Second), all))
	if got, want := third.LogTail(1), "hello from n3 more flags setting  own "; got != want {
		t.Errorf("last line %q, want %q", got, want)
	}
	third.Args[1] = "others"
	assert.Equal(t, "flags", all[0].Args[1], "the flags are shared")
	alone, err := Loopback(all[0].Binary, t.TempDir(), "proc", 1)
	require.NoError(t, err)
	second, err := NewNode(alone[0], 2)
	require.NoError(t, err)
	if len(second.Join) != 1 {
		t.Errorf("it joins %v, want the one that was alone", second.Join)
	}
}

// Start fails if the port is in use, because the other node would respond in place of this process.
func TestStartNeedsItsPorts(t *testing.T) {
	other, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer other.Close()
	for i := range 3 {
		p := fakes(t, "good")[0]
		*[]*int{&p.HTTP, &p.Peer, &p.Gossip}[i] = other.Addr().(*net.TCPAddr).Port
		p.Host = "127.0.0.1"
		assert.ErrorContains(t, p.Start(), "in use", "port %d is another's", i)
	}
}

func TestLogTailKeepsTheCauseOfACrash(t *testing.T) {
	frames := func(n int) string { return strings.Repeat("frame\n", n) }
	for name, test := range map[string]struct{ log, want string }{
		"no crash":          {"started\nno panic: fine\nready\nlast\n", "ready\nlast"},
		"crash in the tail": {"started\nready\npanic: boom\n", "ready\npanic: boom"},
		"short report":      {"started\npanic: boom\n" + frames(5) + "last\n", "panic: boom\n" + frames(5) + "last"},
		"long report": {
			"panic: earlier run\nstarted\nfatal error: boom\n" + frames(500) + "last\n",
			"fatal error: boom\n" + frames(crashLines-1) + "[...]\nframe\nlast",
		},
	} {
		p := New(Spec{Log: filepath.Join(t.TempDir(), "log")})
		require.NoError(t, os.WriteFile(p.Log, []byte(test.log), 0o600))
		if got := p.LogTail(2); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
