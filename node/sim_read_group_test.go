package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
)

// batchingConn delays each write, so that the concurrent calls of a pipeline arrive together.
type batchingConn struct{ net.Conn }

func (c batchingConn) Write(b []byte) (int, error) {
	time.Sleep(time.Microsecond)
	return c.Conn.Write(b)
}

// groupedKeys is enough keys for more than one read group.
const groupedKeys = 24

// groupedReader reads keys through n1, all at once and on one pipeline. Every third key is linearizable.
type groupedReader struct {
	t       *testing.T
	sim     *simulation
	client  *client.Client
	version int // of the latest values
}

func newGroupedReader(t *testing.T, s *simulation) *groupedReader {
	urls, _ := s.urls()
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := s.dialFromClients(ctx, network, addr)
		return batchingConn{conn}, err
	}
	c, err := client.New(client.Config{Nodes: urls[:1], Dial: dial})
	require.NoError(t, err)
	s.onClose = append(s.onClose, c.Close)
	_, err = admin.SetBucket(t.Context(), c, "linearizable", api.Bucket{N: 3, Resolve: "siblings", Consistency: "linearizable"})
	require.NoError(t, err)
	return &groupedReader{t: t, sim: s, client: c}
}

// openPipeline sends the ordinary requests after which the client opens a pipeline.
func (r *groupedReader) openPipeline() {
	for range groupedKeys {
		_, err := r.client.Get(r.t.Context(), "eventual", "missing")
		require.NoError(r.t, err)
	}
}

func (r *groupedReader) entry(i int) (bucket, key, value string) {
	bucket = "eventual"
	if i%3 == 0 {
		bucket = "linearizable"
	}
	return bucket, strconv.Itoa(i), fmt.Sprintf("version %d of key %d", r.version, i)
}

// writeAll gives each key a new value through n2.
func (r *groupedReader) writeAll() {
	c, err := r.sim.client("n2")
	require.NoError(r.t, err)
	defer c.Close()
	r.version++
	for i := range groupedKeys {
		bucket, key, value := r.entry(i)
		_, err := c.Put(r.t.Context(), bucket, key, []byte(value))
		require.NoError(r.t, err)
	}
}

// readAll checks that each read returns the latest value of its own key. The odd keys are read with oddCtx,
// and must fail if that is canceled. It returns how many replicas were repaired.
func (r *groupedReader) readAll(oddCtx context.Context, situation string) (repaired int) {
	server := r.sim.hosts[0].running().api
	before := server.PipelinedRequests()
	var objects [groupedKeys]*api.Object
	var errs [groupedKeys]error
	contexts := [2]context.Context{r.t.Context(), oddCtx}
	var readers sync.WaitGroup
	for i := range groupedKeys {
		bucket, key, _ := r.entry(i)
		readers.Go(func() { objects[i], errs[i] = r.client.Get(contexts[i%2], bucket, key) })
	}
	readers.Wait()
	if got := server.PipelinedRequests() - before; got != groupedKeys {
		r.t.Errorf("%s: %d reads were pipelined, want %d", situation, got, groupedKeys)
	}

	for i, object := range objects {
		_, _, want := r.entry(i)
		if wantErr := contexts[i%2].Err(); !errors.Is(errs[i], wantErr) {
			r.t.Errorf("%s: key %d: got the error %v, want %v", situation, i, errs[i], wantErr)
		}
		if errs[i] != nil {
			continue
		}
		if assert.Len(r.t, object.Values, 1, situation) {
			assert.Equal(r.t, want, string(object.Values[0].Data), situation)
		}
		repaired += object.Receipt.Repaired
	}
	return repaired
}

// Reads that share a goroutine share neither their results, nor their errors, nor their waits.
func TestGroupedReadsUnderFaults(t *testing.T) {
	t.Parallel()
	simulated(t, func(t *testing.T, s *simulation) {
		mustRun(t, s, "set exchange=off hints=off", "cluster 3")
		r := newGroupedReader(t, s)
		r.openPipeline()
		r.writeAll()
		r.readAll(t.Context(), "no fault")

		mustRun(t, s, "split n1 / n2 n3", "wait 10s")
		r.writeAll()
		mustRun(t, s, "heal", "reconnected", "wait 5s")
		r.openPipeline() // n1 has ended the first one while it was unready
		if r.readAll(t.Context(), "a stale replica") == 0 {
			t.Error("no read has repaired the stale replica")
		}

		mustRun(t, s, "pause n3")
		r.readAll(t.Context(), "a silent replica")
		mustRun(t, s, "crash n3", "wait 10s")
		r.readAll(t.Context(), "a dead replica")

		const delay = 50 * time.Millisecond
		mustRun(t, s, "slow n2 "+delay.String())
		began := time.Now()
		r.readAll(t.Context(), "a slow replica")
		if took := time.Since(began); took > 2*delay {
			t.Errorf("the reads have taken %v, want one round trip of %v", took, delay)
		}

		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel) // before the groups are dissolved
		r.readAll(ctx, "cancellation")

		var reading sync.WaitGroup
		reading.Go(func() { r.readAll(t.Context(), "shutdown") })
		time.Sleep(time.Millisecond)
		mustRun(t, s, "drain n1")
		reading.Wait()
	})
}
