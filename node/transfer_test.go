package node

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/cmd/rondo/cli/transfer"
	"github.com/rondodb/rondo/internal/test/race"
)

// startSignalHandling must be called before a simulation runs a command. Commands listen for
// Ctrl-C, and the goroutines that the runtime starts for that on first use must not belong to a
// synctest bubble.
func startSignalHandling() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt)
	signal.Stop(signals)
}

// runTransfer runs a command of package transfer against a node, and returns its output and exit code.
func runTransfer(s *simulation, h *simHost, args ...string) (string, int) {
	var stdout, stderr strings.Builder
	session := &shell.Session{
		Stdin:       strings.NewReader(""),
		Stdout:      &stdout,
		Stderr:      &stderr,
		Env:         func(string) (string, bool) { return "", false },
		Nodes:       []string{"http://" + h.ip + ":7070"},
		DialContext: s.dialFromClients,
	}
	root := &cobra.Command{Use: "rondo", SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(transfer.NewBackupCommand(session), transfer.NewRestoreCommand(session), transfer.NewJobCommand(session), transfer.NewCopyCommand(session),
		transfer.NewExportCommand(session), transfer.NewImportCommand(session), transfer.NewUndoCommand(session))
	code := session.Run(context.Background(), root, args)
	return stdout.String() + stderr.String(), code
}

// startTarget starts a second, empty cluster, which is closed with the first.
func startTarget(t *testing.T, first *simulation, nodes int, setup ...func(*simulation)) *simulation {
	t.Helper()
	target := newSimulation(filepath.Join(first.dir, "target"), 2)
	for _, set := range setup {
		set(target)
	}
	first.onClose = append(first.onClose, func() {
		assert.NoError(t, target.close())
		keepIfFailed(t, target.files())
	})
	require.NoError(t, target.start(nodes, 0))
	return target
}

// withTransfer is withAPI for tests that run commands.
func withTransfer(t *testing.T, nodes int, test func(t *testing.T, a *apiTest)) {
	startSignalHandling()
	withAPI(t, []string{fmt.Sprint("cluster ", nodes)}, test)
}

// target is startTarget for an apiTest, with one node.
func (a *apiTest) target(setup ...func(*simulation)) *apiTest {
	s := startTarget(a.t, a.s, 1, setup...)
	transport := &http.Transport{DialContext: s.dialFromClients, DisableKeepAlives: true}
	return &apiTest{t: a.t, s: s, http: &http.Client{Transport: transport}}
}

// rondo runs a command against n1, and checks its exit code and a part of its output.
func (a *apiTest) rondo(wantCode int, wantOutput string, args ...string) string {
	a.t.Helper()
	out, code := runTransfer(a.s, a.s.hosts[0], args...)
	assert.Equal(a.t, wantCode, code, "exit code of rondo %s:\n%s", strings.Join(args, " "), out)
	assert.Contains(a.t, out, wantOutput, "rondo %s", strings.Join(args, " "))
	return out
}

// newBackupKey returns a public key for --encrypt-to, and the file for --identity.
func newBackupKey(t *testing.T) (publicKey, identityFile string) {
	t.Helper()
	//lint:ignore SA1019 X25519 keys must keep working, because existing backups use them.
	key, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	identityFile = filepath.Join(t.TempDir(), "key.txt")
	require.NoError(t, os.WriteFile(identityFile, []byte(key.String()+"\n"), 0o600))
	return key.Recipient().String(), identityFile
}

// backUp makes a backup, and returns its URL.
func (a *apiTest) backUp() string {
	a.t.Helper()
	place := "file://" + filepath.ToSlash(filepath.Join(a.s.dir, "backup"))
	a.rondo(shell.ExitOK, "backed up", "backup", place)
	return place
}

func TestCopyReplacesOnlyWithOverwrite(t *testing.T) {
	race.SkipSlow(t)
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		a.createBucket("new", `{"resolve":"lww"}`)
		a.ok("n1", http.MethodPut, "kv/old/order", `"open"`)
		a.ok("n1", http.MethodPut, "kv/old/seat?ttl=1h", "1")
		a.rondo(shell.ExitOK, "copied 2 keys", "copy", "old", "new")
		a.ok("n1", http.MethodPut, "kv/new/order", `"paid"`)
		a.ok("n1", http.MethodPut, "kv/old/seat", "1") // only the expiry changes

		a.rondo(shell.ExitOK, "skipped 2 keys with different values", "copy", "old", "new")
		a.wantValue("n1", "kv/new/order", `"paid"`)
		a.rondo(shell.ExitOK, "copied 1 key", "copy", "old", "new", "--prefix", "seat", "--overwrite")
		if seat := a.ok("n1", http.MethodGet, "kv/new/seat", ""); strings.Contains(seat.Body, "expires") {
			t.Errorf("seat: got %s, want no expiry", seat.Body)
		}
	})
}

func TestSiblingsAreTransferredOrReported(t *testing.T) {
	withTransfer(t, 4, func(t *testing.T, a *apiTest) {
		const keys = 8 // n1 owns some, and forwards others
		for i := range keys {
			for _, value := range []string{"1", "2"} {
				a.ok("n1", http.MethodPut, fmt.Sprint("kv/old/k", i), value, "Rondo-Context", "none")
			}
			a.ok("n1", http.MethodPut, fmt.Sprint("kv/imported/k", i), "3")
		}
		a.ok("n1", http.MethodPut, "kv/old/single", "1")
		file := filepath.Join(a.s.dir, "lines")
		a.rondo(shell.ExitOK, "exported 9 keys", "export", "old", file)
		a.rondo(shell.ExitOK, "imported 9 records", "import", "imported", file)
		for i := range keys {
			got := a.ok("n2", http.MethodGet, fmt.Sprint("kv/imported/k", i, "?r=all"), "")
			require.Len(t, got.Values, 2)
			assert.Equal(t, "2", got.value())
		}

		a.createBucket("one", linearizableSettings)
		a.rondo(shell.ExitFailure, "key k3 of one: it has 2 versions", "copy", "old", "one")
		a.wantValue("n1", "kv/one/single", "1")
		a.rondo(shell.ExitFailure, "(key k3): the key has 2 versions", "import", "one", file)
	})
}

func TestRestoreRefusesOtherFixedSettings(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		for _, bucket := range []string{"deleted", "written"} {
			a.createBucket(bucket, linearizableSettings)
			a.ok("n1", http.MethodPut, "kv/"+bucket+"/k", "1")
		}
		a.ok("n1", http.MethodPut, "kv/other/k", "1")
		place := a.backUp()

		b := a.target()
		b.ok("n1", http.MethodDelete, "kv/deleted/early", "")
		b.ok("n1", http.MethodPut, "kv/written/early", "1")
		out := b.rondo(shell.ExitFailure, "2 buckets could not be restored", "restore", place)
		assert.Contains(t, out, "consistency=quorum instead of linearizable", "the difference is not named:\n%s", out)
		b.wantValue("n1", "kv/other/k", "1")
		b.wantValue("n1", "kv/written/k", "404 key_not_found")
		b.rondo(shell.ExitOK, "restored 1 key", "restore", place, "--bucket", "written", "--as", "new")
		b.rondo(shell.ExitOK, "restored 2 keys", "restore", place, "--keep-settings")
	})
}

func TestRestoreBeyondMaxValue(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		value := `{"a":"` + strings.Repeat("x", 4<<10) + `"}`
		buckets := map[string]string{"plain": "{}", "merge": mergeSettings, "linear": linearizableSettings}
		for bucket, settings := range buckets {
			a.createBucket(bucket, settings)
			a.ok("n1", http.MethodPut, "kv/"+bucket+"/k", value)
		}
		b := a.target(func(s *simulation) { s.maxValue = 2 << 10 })
		b.rondo(shell.ExitOK, "restored 3 keys", "restore", a.backUp())
		for bucket := range buckets {
			b.wantValue("n1", "kv/"+bucket+"/k", value)
			put := b.call("n1", http.MethodPut, "kv/"+bucket+"/k", value)
			assert.Equal(t, http.StatusRequestEntityTooLarge, put.Status, "a PUT in %s got %s", bucket, put.summary())
		}
	})
}

func TestKeysThatAMergeTookPastALimitAreTransferred(t *testing.T) {
	withTransfer(t, 3, func(t *testing.T, a *apiTest) {
		a.createBucket("counters", mergeSettings)
		a.ok("n1", http.MethodPatch, "kv/counters/k?w=all", `{"n":{"$add":9223372036854775800}}`)
		a.do("split n1 n2 / n3", "wait 15s")
		for _, node := range []string{"n1", "n3"} {
			a.ok(node, http.MethodPatch, "kv/counters/k?w=1", `{"n":{"$add":5}}`)
			for i := range 60 {
				a.ok(node, http.MethodPut, "kv/siblings/k?w=1", fmt.Sprint(node, i), "Rondo-Context", "none")
			}
		}
		a.do("heal", "wait 60s")

		place := a.backUp()
		file := filepath.Join(a.s.dir, "lines")
		a.createBucket("counters-imported", mergeSettings)
		for _, bucket := range []string{"siblings", "counters"} {
			a.rondo(shell.ExitOK, "restored 1 key", "restore", place, "--bucket", bucket, "--as", bucket+"-restored")
			a.rondo(shell.ExitOK, "copied 1 key", "copy", bucket, bucket+"-copied")
			a.rondo(shell.ExitOK, "exported 1 key", "export", bucket, file)
			a.rondo(shell.ExitOK, "imported 1 record", "import", bucket+"-imported", file)
		}
		merged := a.rondo(shell.ExitOK, "exported 1 key", "export", "siblings")
		merged, _, _ = strings.Cut(merged, "\n")
		assert.Equal(t, 120, strings.Count(merged, `"value":`))
		for _, suffix := range []string{"", "-restored", "-copied", "-imported"} {
			a.rondo(shell.ExitOK, merged, "export", "siblings"+suffix)
			a.wantValue("n2", "kv/counters"+suffix+"/k", `{"n":9223372036854775810}`)
		}
	})
}

func TestRestoreKeepsFencingAndIdempotency(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		const add = `{"n":{"$add":1}}`
		a.createBucket("b", linearizableSettings)
		b := a.target()
		id := uuidAt(time.Now())
		before := a.ok("n1", http.MethodPatch, "kv/b/k", add, "Idempotency-Key", id)
		place := a.backUp()

		b.do("clock n1 -30s", "wait 2s")
		b.rondo(shell.ExitOK, "warning: the clocks of this cluster are behind", "restore", place)
		replay := b.call("n1", http.MethodPatch, "kv/b/k", add, "Idempotency-Key", id)
		assert.Equal(t, "outcome_expired", replay.Code, "the replay got %s", replay.summary())
		restored := b.ok("n1", http.MethodGet, "kv/b/k", "")
		old, _ := strconv.ParseUint(before.Context, 10, 64)
		now, _ := strconv.ParseUint(restored.Context, 10, 64)
		assert.Greater(t, now, old, "the revision has gone from %d to %d", old, now)
		time.Sleep(10 * time.Millisecond)
		b.ok("n1", http.MethodPatch, "kv/b/k", add, "Idempotency-Key", uuidAt(time.Now()))
		b.wantValue("n1", "kv/b/k", `{"n":2}`)
	})
}

func TestSalvageFromOneReplica(t *testing.T) {
	withTransfer(t, 3, func(t *testing.T, a *apiTest) {
		a.createBucket("b", linearizableSettings)
		a.ok("n1", http.MethodPut, "kv/b/stays", "1")
		a.ok("n1", http.MethodPut, "kv/b/expires?ttl=5s", "1")
		a.do("wait 1s", "crash n2", "crash n3", "wait 15s")

		a.rondo(shell.ExitUsage, "--salvage", "export", "b", "--r", "one")
		a.rondo(shell.ExitUnavailable, "--salvage", "export", "b")
		out := a.rondo(shell.ExitOK, "warning: --salvage", "export", "b", "--salvage")
		assert.Contains(t, out, `{"key":"stays",`)
		assert.Contains(t, out, "exported 1 key ")
	})
}
