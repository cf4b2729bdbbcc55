package relay

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// direct delivers all calls to one Mux.
type direct struct{ to *rpc.Mux }

func (d direct) Call(ctx context.Context, _ ring.NodeID, version uint64, _ peer.Op, request []byte) ([]byte, error) {
	return d.to.Serve(ctx, "sender", version, request)
}

// connect returns a target with a handler, and the Mux of a node that can call it.
func connect(t *testing.T, handler Handler) (*Target, *rpc.Mux) {
	mux := rpc.NewMux("target", nil)
	target := NewTarget(mux, handler)
	target.Open()
	t.Cleanup(target.Close)
	return target, rpc.NewMux("sender", direct{mux})
}

// writeUntilCanceled is a Handler with an endless response.
func writeUntilCanceled(_ context.Context, w http.ResponseWriter, _ *Request) (api.Code, error) {
	for {
		if _, err := w.Write(make([]byte, chunkSize)); err != nil {
			return "", nil
		}
	}
}

func discard(Chunk) error { return nil }

func TestLongResponseIsStreamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := bytes.Repeat([]byte("0123456"), 3*chunkSize)
		received := make(chan struct{})
		target, mux := connect(t, func(_ context.Context, w http.ResponseWriter, _ *Request) (api.Code, error) {
			w.(http.Flusher).Flush()
			<-received
			time.Sleep(3 * abandonTime)
			_, err := w.Write(large)
			return "", err
		})

		var body []byte
		_, err := Send(t.Context(), mux, "target", Request{}, func(chunk Chunk) error {
			if chunk.Status == http.StatusOK {
				close(received)
			}
			body = append(body, chunk.Body...)
			return nil
		})
		require.NoError(t, err)
		assert.Equal(t, large, body)
		assert.Empty(t, target.streams)
	})
}

func TestIncompleteResponseIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, mux := connect(t, func(context.Context, http.ResponseWriter, *Request) (api.Code, error) {
			return "", errors.New("aborted")
		})
		_, err := Send(t.Context(), mux, "target", Request{}, discard)
		assert.ErrorIs(t, err, errAborted, "the handler fails")

		target, mux := connect(t, writeUntilCanceled)
		_, err = Send(t.Context(), mux, "target", Request{}, func(Chunk) error {
			target.Close()
			return nil
		})
		assert.ErrorIs(t, err, errAborted, "the target stops")
	})
}

func TestHandlerEndsWhenTheSenderGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		target, mux := connect(t, writeUntilCanceled)
		start := time.Now()
		_, err := Send(t.Context(), mux, "target", Request{}, func(Chunk) error { return io.ErrClosedPipe })
		require.ErrorIs(t, err, io.ErrClosedPipe)
		target.handlers.Wait()
		assert.Zero(t, time.Since(start))
	})
}

func TestAbandonedStreamsAreLimitedAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		target, _ := connect(t, writeUntilCanceled)
		for i := range maxStreams / 2 {
			require.NoError(t, target.start(strconv.Itoa(i), &Request{}))
		}
		err := target.start("too many", &Request{})
		assert.True(t, message.NotApplied(err), "got %v, want a refusal", err)
		assert.NoError(t, target.start("admin", &Request{Grants: []auth.Grant{{Action: auth.Admin}}}))

		target.handlers.Wait()
		assert.NoError(t, target.start("later", &Request{}))
	})
}
