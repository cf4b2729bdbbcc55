package backup

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/internal/budget"
)

// observedPuts is a store that calls a function before it stores a data file.
type observedPuts struct {
	store.Store
	observe func()
}

func (s observedPuts) Put(ctx context.Context, name string, content []byte) error {
	if strings.HasPrefix(name, dataDir) {
		s.observe()
	}
	return s.Store.Put(ctx, name, content)
}

// The values compress to almost nothing, so the sizes of their files must not decide.
func TestLargeRangesAreProcessedOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 100 << 10
		var running atomic.Int64
		runAlone := func() {
			assert.EqualValues(t, 1, running.Add(1))
			time.Sleep(time.Second)
			running.Add(-1)
		}
		s := observedPuts{newMemory(), runAlone}
		l, err := OpenLocation(t.Context(), s, asCluster("c"))
		require.NoError(t, err)
		defer func() { assert.NoError(t, l.Close(t.Context())) }()
		require.NoError(t, l.Claim(t.Context()))
		w, err := l.NewWriter(t.Context(), Recipients{})
		require.NoError(t, err)
		w.rangeBits = 10
		w.memory = budget.NewStage("test", size)
		w.BeginBucket("b", api.DefaultBucket)
		for i := range concurrency {
			require.NoError(t, w.Add(t.Context(), fmt.Sprint(i), []api.Value{{Data: make([]byte, size)}}))
		}
		b, err := w.Close(t.Context())
		require.NoError(t, err)
		require.Len(t, b.Ranges, concurrency)

		r, err := NewReader(s, b, nil)
		require.NoError(t, err)
		r.memory = budget.NewStage("test", size)
		assert.NoError(t, ForEachParallel(t.Context(), concurrency, r.RangesOfBucket(""), func(keyRange *Range) error {
			return r.ForEachBatch(t.Context(), keyRange, func([]api.Object) error {
				runAlone()
				return nil
			})
		}))
	})
}

func TestDecompressionBombIsRefused(t *testing.T) {
	c, err := newCodec(nil)
	require.NoError(t, err)
	hugeHeader, err := (&zstd.Header{SingleSegment: true, HasFCS: true, FrameContentSize: maxFileText + 1}).AppendTo(nil)
	require.NoError(t, err)
	for name, bomb := range map[string][]byte{
		"declared":          hugeHeader,
		"in a second frame": slices.Concat(c.compress([]byte("a")), c.compress(make([]byte, 1<<20))),
	} {
		_, err := decompress(t.Context(), c.Decoder, File{}, bomb)
		assert.ErrorIs(t, err, zstd.ErrDecoderSizeExceeded, name)
	}

	// The encoder declares the sizes of these in different ways.
	for _, size := range []int{0, 1, 255, 256, 1025, 70_000, rangeWindow + 1} {
		text, err := decompress(t.Context(), c.Decoder, File{}, new(Writer).appendNonce(c.compress(bytes.Repeat([]byte("a"), size))))
		require.NoError(t, err)
		assert.Len(t, text, size)
	}
}

// slowGets is a store that takes a second to read a file.
type slowGets struct{ store.Store }

func (s slowGets) Get(ctx context.Context, name string) ([]byte, error) {
	time.Sleep(time.Second)
	return s.Store.Get(ctx, name)
}

// The running uploads fill the stage, and need more for their base files once the next range has ended.
func TestWaitingRangeDoesNotBlockRunningUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 100 << 10
		l, err := OpenLocation(t.Context(), slowGets{newMemory()}, asCluster("c"))
		require.NoError(t, err)
		defer func() { assert.NoError(t, l.Close(t.Context())) }()
		require.NoError(t, l.Claim(t.Context()))
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		for _, letter := range []string{"a", "b"} {
			w, err := l.NewWriter(ctx, Recipients{})
			require.NoError(t, err)
			w.rangeBits = 10
			w.memory = budget.NewStage("test", concurrency*textCopies*size+size)
			w.BeginBucket("b", api.DefaultBucket)
			value := api.Value{Data: bytes.Repeat([]byte(letter), size), ContentType: "text/plain"}
			for i := range concurrency + 1 {
				require.NoError(t, w.Add(ctx, fmt.Sprint(i), []api.Value{value}))
			}
			_, err = w.Close(ctx)
			require.NoError(t, err)
		}
	})
}
