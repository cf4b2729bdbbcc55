package topology

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// Call carries a message, with delays and losses both ways.
func (p *process) Call(ctx context.Context, to ring.NodeID, ringVersion uint64, _ peer.Op, payload []byte) ([]byte, error) {
	w := p.h.w
	pass := func() *process {
		sleep(ctx, w.between(time.Millisecond, 20*time.Millisecond))
		w.mu.Lock()
		defer w.mu.Unlock()
		o := w.hosts[to]
		if p.dead || o == nil || !o.up() || o.shut[p.h.node.ID] || !w.reach(p.h.node.ID, to) ||
			w.chance(w.loss) {
			return nil
		}
		return o.live
	}
	o := pass()
	if o == nil {
		sleep(ctx, 500*time.Millisecond)
		return nil, errors.New("no answer")
	}
	b, err := o.m.config.RPC.Serve(ctx, p.h.node.ID, ringVersion, payload)
	if pass() != o {
		return nil, errors.New("no answer")
	}
	return b, err
}

func (p *process) GetMeta(name string) ([]byte, error) {
	p.h.w.mu.Lock()
	defer p.h.w.mu.Unlock()
	return p.h.meta[name], nil
}

func (p *process) PutMeta(name string, value []byte) error {
	sleep(context.Background(), p.h.w.between(time.Millisecond, 5*time.Millisecond))
	p.h.w.mu.Lock()
	defer p.h.w.mu.Unlock()
	if p.dead {
		return errors.New("dead")
	}
	p.h.meta[name] = slices.Clone(value)
	if strings.HasPrefix(name, "paxos/") {
		p.h.w.promises++
		p.h.w.at(p.h, "promise", p.h.w.promises)
	}
	return nil
}

// requests are a process's Requests.
type requests struct{ p *process }

func (q requests) HasEverStoredBucket(_ context.Context, bucket string) (bool, error) {
	q.p.h.w.mu.Lock()
	defer q.p.h.w.mu.Unlock()
	return q.p.h.bucket == bucket, nil
}

func (q requests) RaiseRingFloor(ctx context.Context, version uint64) error {
	w := q.p.h.w
	sleep(ctx, w.between(time.Millisecond, time.Second))
	w.mu.Lock()
	defer w.mu.Unlock()
	if q.p.dead || ctx.Err() != nil {
		return errors.New("cut off")
	}
	if l := q.p.h.layout; l == nil || l.Version() < version {
		w.fault("%s raises its floor to ring %d, which it does not know", q.p.h.node.Name, version)
	}
	mark(w.drained, version, q.p.h.node.ID)
	w.at(q.p.h, "drain", version)
	return nil
}

func mark(m map[uint64]map[ring.NodeID]bool, version uint64, id ring.NodeID) {
	if m[version] == nil {
		m[version] = map[ring.NodeID]bool{}
	}
	m[version][id] = true
}

// buckets implements Buckets for a process. All buckets have the replica count of its host.
type buckets struct{ p *process }

func (b buckets) Resolve(name string) (string, request.Bucket) {
	return name, request.Bucket{N: b.p.h.replica}
}

func (b buckets) All() map[string]request.Bucket { return nil }

func (b buckets) ReplicaCounts(*ring.Layout) (highest int, used []int) {
	return slices.Max(append([]int{b.p.h.replica}, b.p.h.unused...)), []int{b.p.h.replica}
}

func (b buckets) UsesTransactions() bool { return false }

func (b buckets) HasLinearizable() bool { return b.p.h.w.registers.Load() }
