package node

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// withScriptCommands lets a test run script commands from Go, for interleavings that a script
// cannot produce.
func withScriptCommands(t *testing.T, test func(t *testing.T, s *simulation, do func(line, want string))) {
	simulated(t, func(t *testing.T, s *simulation) {
		test(t, s, func(line, want string) {
			t.Helper()
			out, err := s.run(line)
			require.NoError(t, err, "%s\n%s", line, s.log.tail(50))
			require.Equal(t, want, out, "%s\n%s", line, s.log.tail(50))
		})
	})
}

// A garbage collection round has closed a timestamp on all owners, and its stable timestamp has
// reached one of them, when another owner loses its disk and therefore that timestamp. That owner's
// clock is slow. After the restart it must not issue timestamps below the stable timestamp, because
// the others would treat such versions as already collected.
func TestClosedTimestampIsRelearnedAfterDiskLoss(t *testing.T) {
	withScriptCommands(t, func(t *testing.T, s *simulation, do func(line, want string)) {
		do("set collection=off cluster-time=off", "")
		do("cluster 3", "")
		do("clock n3 -5s", "")
		do("puts n1 old 40 one", "40 times ok")
		do("wait 5s", "")
		var groups []ring.ReplicaGroup
		for p := range s.hosts[0].running().members.Layout().Partitions() {
			groups = append(groups, ring.ReplicaGroup{Partition: p, N: 3})
		}
		at := uint64(time.Now().Add(-time.Second).UnixNano())
		for _, h := range s.hosts {
			require.NoError(t, h.running().store.Tombstones().SetClosed(groups, at))
		}
		require.NoError(t, s.hosts[0].running().store.Tombstones().SetStable(groups, at))
		do("lose n3 for 1s", "")
		do("wait 2s", "")
		do("reconnected", "within a minute")
		do("synced", "within a minute")
		do("puts n3 new 40 one", "40 times ok")
		do("wait 2s", "")
		do("digests", "within a minute")
		do("gets n2 new 40 r=all", "40 times one")
	})
}

// A quorum read returns a write whose fsyncs are still in progress, and then one machine loses
// power. Later reads must still return the write.
func TestReadValueSurvivesPowerFailure(t *testing.T) {
	withScriptCommands(t, func(t *testing.T, s *simulation, do func(line, want string)) {
		do("set exchange=off hints=off", "")
		do("cluster 3", "")
		do("isolate n3", "")
		do("wait 20s", "")
		for _, h := range s.hosts[:2] {
			h.disk.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
				if op == memdisk.OpSync && fd.Type == storage.TypeJournal {
					time.Sleep(time.Second) // a slow disk
				}
				return nil
			})
		}
		done := make(chan error, 1)
		go func() {
			one := request.Value{ContentType: vclock.TypeText, Bytes: []byte("one")}
			key := ring.NewKey(scriptBucket, "k")
			_, err := s.hosts[0].running().coordinator.Put(t.Context(), key, one, quorum.WriteOptions{})
			done <- err
		}()
		do("wait 100ms", "")
		do("get n2 k", "one")
		do("blackout n1", "")
		if err := <-done; err != nil {
			t.Logf("the write: %v", err) // its outcome does not matter
		}
		do("wait 5s", "")
		do("heal", "")
		do("crash n2", "")
		do("wait 20s", "")
		do("get n1 k", "one")
	})
}

// stalled is a context that blocks its goroutine the first time it checks for cancellation. In the
// coordinator, that is between choosing the owners and writing.
type stalled struct {
	context.Context
	once sync.Once
	goOn chan struct{}
}

func (c *stalled) Err() error {
	c.once.Do(func() { <-c.goOn })
	return c.Context.Err()
}

// Writes with an empty context start on an owner during a ring change, and resume after that node
// has lost ownership and dropped the keys. They must become siblings of the existing values.
func TestWritesSurviveLossOfOwnership(t *testing.T) {
	withScriptCommands(t, func(t *testing.T, s *simulation, do func(line, want string)) {
		do("cluster 3 spare=1", "")
		do("puts n1 k 40 one", "40 times ok")
		do("start n4", "")
		do("until joint n1", "")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		goOn := make(chan struct{})
		var writes sync.WaitGroup
		for i := range 40 {
			writes.Go(func() {
				key := ring.NewKey(scriptBucket, fmt.Sprint("k", i))
				two := request.Value{ContentType: vclock.TypeText, Bytes: []byte("two")}
				_,
					err := s.hosts[0].running().coordinator.Put(&stalled{Context: ctx, goOn: goOn}, key, two, quorum.WriteOptions{EmptyContext: true})
				assert.NoError(t, err, key.Name)
			})
		}
		do("settled n1 n2 n3 n4", "ring of n1 n2 n3 n4")
		close(goOn)
		writes.Wait()
		do("gets n2 k 40 r=all", "40 times one | two")
	})
}
