//go:build system && linux

package conformance

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/balancer"
	"github.com/rondodb/rondo/internal/test/clients"
	"github.com/rondodb/rondo/internal/test/poll"
)

// A new client learns through another node of a delete that it has slept through.
func (s *scenario) resumedChanges() {
	bucket := s.key
	s.do(Command{Op: "configure_bucket", Bucket: bucket, Settings: Settings{KeepChangesMS: new(time.Hour.Milliseconds())}})
	s.store(bucket, "p/deleted", "1")
	s.store(bucket, "other", "1")
	changes := Command{Op: "changes", Bucket: bucket, Prefix: []byte("p/")}
	first := s.do(changes)
	assert.Equal(s, []api.ResetReason{api.ResetNoToken}, first.Resets)
	assert.Equal(s, map[string][]string{"p/deleted": {"1"}}, first.latest())

	s.remove(bucket, "p/deleted")
	s.store(bucket, "p/new", "2")
	s.open(s.nodes[1].URL())
	changes.Since = first.Token
	second := s.do(changes)
	assert.Empty(s, second.Resets)
	assert.Equal(s, map[string][]string{"p/deleted": nil, "p/new": {"2"}}, second.latest())

	s.do(Command{Op: "configure_bucket", Bucket: bucket, Settings: Settings{KeepChangesMS: new(int64(0))}})
	changes.Since = second.Token
	third := s.do(changes)
	assert.Equal(s, []api.ResetReason{api.ResetChangesNotKept}, third.Resets)
	assert.Equal(s, []string{"p/new"}, third.keys())
}

func (r Reply) latest() map[string][]string {
	values := map[string][]string{}
	for _, object := range r.Objects {
		values[string(object.Key)] = object.texts()
	}
	return values
}

// syncedBucket is the bucket of docs/guides/sync.md.
const syncedBucket = "catalog"

// syncSetup precedes the guide's code. Its arguments are a URL, a directory and a mode. With "crash", it
// kills itself in the transaction of the second page of the listing.
const syncSetup = `
import os, signal, sys
import rondodb

def crash_after(changes):
    yield from changes
    os.kill(os.getpid(), signal.SIGKILL)

class Crashing(rondodb.Client):
    def changes(self, *args, **kwargs):
        for i, page in enumerate(super().changes(*args, **kwargs)):
            if i == 2:
                page.changes = crash_after(page.changes)
            yield page

_, url, directory, mode = sys.argv
Client = Crashing if mode == "crash" else rondodb.Client
db = Client([url, url], ca_file=os.environ["RONDO_CA"], password=os.environ["RONDO_PASSWORD"])
os.chdir(directory)
`

// testSyncGuide runs the Python program of the guide behind HAProxy, while it and the nodes are killed.
func (s suite) testSyncGuide(t *testing.T) {
	const keys = 6000 // more than one page
	t.Cleanup(func() { require.NoError(t, s.heal()) })
	run := s.newScenario(t, nil)
	run.fillSyncedBucket(keys)

	page, err := os.ReadFile(root + "/docs/guides/sync.md")
	require.NoError(t, err)
	_, code, _ := strings.Cut(string(page), "```python\n")
	code, _, found := strings.Cut(code, "\nsync()")
	require.True(t, found, "the guide calls sync")
	dir := t.TempDir()
	url := s.startBalancer(t, balancer.HAProxyHTTP)
	var output strings.Builder // of one consumer at a time
	start := func(mode string) *exec.Cmd {
		ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
		program := syncSetup + code + "\nsync(follow=mode == 'follow')"
		cmd := s.application(ctx, clients.Python(), "-uc", program, url, dir, mode)
		cmd.Stdout = &output
		cmd.Stderr = t.Output()
		t.Cleanup(func() {
			cancel()
			_ = cmd.Wait() // it has ended already, unless the test has failed
		})
		require.NoError(t, cmd.Start())
		return cmd
	}
	kill := func(cmd *exec.Cmd) {
		require.NoError(t, cmd.Process.Kill())
		require.EqualError(t, cmd.Wait(), "signal: killed")
	}

	require.EqualError(t, start("crash").Wait(), "signal: killed")
	partial := readSyncedCopy(t, dir)
	require.NotEmpty(t, partial)
	require.Less(t, len(partial), keys)
	for key := range partial {
		run.remove(syncedBucket, key) // only another reset removes it from the copy
		break
	}
	awaitWrites, stopWrites := run.churnSyncedBucket()
	defer stopWrites()
	require.NoError(t, start("once").Wait())
	require.Contains(t, output.String(), "reset: no_token")
	output.Reset()

	consumer := start("follow")
	for _, node := range s.nodes {
		awaitWrites()
		require.NoError(t, node.Kill())
		poll.Until(t, "a change during the outage", patience, 5*pollTick, func() error {
			if _, err := s.admin.Put(t.Context(), syncedBucket, node.Name, []byte("1")); err != nil {
				return err
			}
			return poll.Equal("1", readSyncedCopy(t, dir)[node.Name])
		})
		kill(consumer)
		awaitWrites()
		consumer = start("follow")
		require.NoError(t, s.heal())
	}
	stopWrites()
	poll.Until(t, "an exact copy", patience, 5*pollTick, func() error {
		want, err := run.listSyncedBucket()
		if err != nil {
			return err
		}
		got := readSyncedCopy(t, dir)
		return poll.Expect(maps.Equal(want, got), "the %d rows differ from the %d keys", len(got), len(want))
	})
	kill(consumer)
	assert.Empty(t, output.String(), "resets after the first load")
}

func (s *scenario) fillSyncedBucket(keys int) {
	_, err := s.admin.ConfigureBucket(s.Context(), syncedBucket, client.BucketConfig{Resolve: "lww", KeepChanges: new(time.Hour)})
	require.NoError(s, err)
	var lines []byte
	for i := range keys {
		lines = fmt.Appendf(lines, `{"key":"%d","value":0}`+"\n", i)
	}
	require.NoError(s, s.admin.Do(s.Context(), client.Request{Method: "POST", Path: "/v1/import/" + syncedBucket, Body: lines}, nil))
}

// churnSyncedBucket writes or deletes each key only once, so that no later change hides a missed one.
func (s *scenario) churnSyncedBucket() (awaitWrites, stop func()) {
	ctx, cancel := context.WithCancel(s.Context())
	var writer sync.WaitGroup
	var acknowledged atomic.Int64
	writer.Go(func() {
		for i := 0; ctx.Err() == nil; i += 2 {
			_, putErr := s.admin.Put(ctx, syncedBucket, fmt.Sprint(i), []byte("1"))
			_, deleteErr := s.admin.Delete(ctx, syncedBucket, fmt.Sprint(i+1))
			if putErr == nil && deleteErr == nil {
				acknowledged.Add(1)
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
	awaitWrites = func() {
		want := acknowledged.Load() + 30
		poll.Until(s, "more writes", patience, pollTick, func() error {
			return poll.Expect(acknowledged.Load() >= want, "too few have succeeded")
		})
	}
	return awaitWrites, func() {
		cancel()
		writer.Wait()
	}
}

func (s *scenario) listSyncedBucket() (map[string]string, error) {
	values := map[string]string{}
	cursor := ""
	for {
		page, err := s.admin.ListPage(s.Context(), syncedBucket, "", api.MaxPageKeys, cursor)
		if err != nil {
			return nil, err
		}
		for _, object := range page.Keys {
			values[string(object.Key)] = string(object.Values[0].Data)
		}
		if page.Cursor == "" {
			return values, nil
		}
		cursor = page.Cursor
	}
}

func readSyncedCopy(t *testing.T, dir string) (rows map[string]string) {
	const program = `
import json, sqlite3, sys
copy = sqlite3.connect(sys.argv[1], timeout=60)
print(json.dumps(dict(copy.execute("SELECT CAST(key AS TEXT), CAST(value AS TEXT) FROM items"))))
`
	output, err := exec.CommandContext(t.Context(), clients.Python(), "-c", program, filepath.Join(dir, "catalog.db")).CombinedOutput()
	require.NoError(t, err, "%s", output)
	require.NoError(t, json.Unmarshal(output, &rows))
	return rows
}
