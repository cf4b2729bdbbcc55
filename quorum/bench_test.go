package quorum

import (
	"context"
	"testing"
	"time"

	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// echoPeers responds at once, on the caller's goroutine, so that only the coordinator is measured.
type echoPeers struct {
	Peers  // nil; for the methods that one region does not need
	object []byte
	digest uint64
}

func (p *echoPeers) Read(_ context.Context, _ ring.NodeID, _ uint64, _ ring.Key, mode message.ReadMode, done func(message.ReadResult, error)) {
	if mode.DigestOnly {
		done(message.ReadResult{Digest: p.digest}, nil)
		return
	}
	done(message.ReadResult{Object: p.object, Digest: p.digest}, nil)
}

func (p *echoPeers) Write(
	_ context.Context, _ ring.NodeID, _ uint64, _ ring.Key, _ []byte, _,
	_ bool, done func(bool, error),
) {
	done(false, nil)
}

func (p *echoPeers) Call(context.Context, ring.NodeID, uint64, peer.Op, []byte) ([]byte, error) {
	return nil, message.ErrMalformed
}

func benchmark(b *testing.B, run func(c *Coordinator, ctx context.Context, key ring.Key) error) {
	c := newCluster(b, 3)
	key := ring.NewKey("bench", "key")
	node := c.owners(key)[0]
	peers := &echoPeers{}
	node.start(Config{})
	node.coordinator.config.Peers = peers
	node.coordinator.config.Observer = noObserver{}
	ctx, cancel := context.WithTimeout(b.Context(), time.Hour)
	defer cancel()
	if _, err := node.coordinator.Put(ctx, key, request.Value{
		ContentType: vclock.TypeBytes, Bytes: make([]byte, 1024),
	}, WriteOptions{}); err != nil {
		b.Fatal(err)
	}
	peers.object, peers.digest, _ = node.store.Get(key)
	b.ReportAllocs()
	b.ResetTimer()
	for b.Loop() {
		if err := run(node.coordinator, ctx, key); err != nil {
			b.Fatal(err)
		}
	}
	b.StopTimer()
	c.close()
}

func BenchmarkGet(b *testing.B) {
	benchmark(b, func(c *Coordinator, ctx context.Context, key ring.Key) error {
		_, err := c.Get(ctx, key, ReadOptions{})
		return err
	})
}

func BenchmarkGetOne(b *testing.B) {
	benchmark(b, func(c *Coordinator, ctx context.Context, key ring.Key) error {
		_, err := c.Get(ctx, key, ReadOptions{R: 1})
		return err
	})
}

func BenchmarkPut(b *testing.B) {
	v := request.Value{ContentType: vclock.TypeBytes, Bytes: make([]byte, 1024)}
	benchmark(b, func(c *Coordinator, ctx context.Context, key ring.Key) error {
		_, err := c.Put(ctx, key, v, WriteOptions{})
		return err
	})
}
