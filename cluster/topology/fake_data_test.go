package topology

import (
	"context"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// data are a process's Data.
type data struct{ p *process }

func (d data) Synced() uint64 {
	d.p.h.w.mu.Lock()
	defer d.p.h.w.mu.Unlock()
	return d.p.synced
}

func (d data) Retired() uint64 {
	d.p.h.w.mu.Lock()
	defer d.p.h.w.mu.Unlock()
	return d.p.retired
}

func (d data) TransferStatus() TransferStatus {
	w := d.p.h.w
	w.mu.Lock()
	defer w.mu.Unlock()
	l := d.p.h.layout
	if l == nil || l.Phase() == ring.Stable {
		if l != nil && d.p.retired < l.Version() && d.p.h.node.WantsToJoin {
			return TransferStatus{Ring: l.Version(), Leftovers: 1}
		}
		return TransferStatus{}
	}
	groups := 0
	for p := range l.Partitions() {
		for n := 1; n <= ring.MaxReplicas; n++ {
			if slices.Contains(l.NewOwners(p, n), d.p.h.node.ID) {
				groups++
				break
			}
		}
	}
	f := TransferStatus{Ring: l.Version(), Groups: groups, Left: groups, Rate: float64(min(groups, 1)) * 100}
	if d.p.synced >= l.Version() || l.Phase() == ring.Joint {
		f.Left, f.Rate = 0, 0
	}
	f.Bytes = int64(f.Groups-f.Left) * 1000
	return f
}

func (d data) EstimateGroupSizes(ctx context.Context) ([]GroupSize, error) {
	w := d.p.h.w
	sleep(ctx, w.between(time.Millisecond, 100*time.Millisecond))
	w.mu.Lock()
	defer w.mu.Unlock()
	var out []GroupSize
	for p := range 16 {
		if l := d.p.h.layout; l != nil && l.Owns(d.p.h.node.ID, p, 3) {
			out = append(out, GroupSize{
				ReplicaGroup: ring.ReplicaGroup{Partition: p, N: 3}, Objects: 10, Bytes: 1000,
			})
		}
	}
	return out, ctx.Err()
}

func (d data) BucketSizes() (map[string]LocalBucketSize, error) {
	return map[string]LocalBucketSize{"b": {Keys: 3}}, nil
}

func (d data) RecoveringGroups() []ring.ReplicaGroup {
	d.p.h.w.mu.Lock()
	defer d.p.h.w.mu.Unlock()
	return d.p.h.unsynced
}

func (d data) SetTransferLimit(bytesPerSecond int64) {
	d.p.h.w.mu.Lock()
	defer d.p.h.w.mu.Unlock()
	d.p.h.limit = bytesPerSecond
}

func (d data) FreeSpace() int64 { return d.DiskSize() / 2 }

func (d data) DiskSize() int64 {
	d.p.h.w.mu.Lock()
	defer d.p.h.w.mu.Unlock()
	return d.p.h.diskSize
}

func (d data) StopRisks(node ring.NodeID) []string {
	d.p.h.w.mu.Lock()
	defer d.p.h.w.mu.Unlock()
	return d.p.h.risks[node]
}

// move simulates the data transfer. The process is synced for Transferring some time after all its
// sources are reachable, and for Joint some time after the Manager reports that all nodes have
// acknowledged.
func (p *process) move(ctx context.Context) {
	w := p.h.w
	for ctx.Err() == nil {
		sleep(ctx, w.between(50*time.Millisecond, 500*time.Millisecond))
		l := p.Layout()
		if l == nil || ctx.Err() != nil {
			continue
		}
		version := l.Version()
		switch {
		case l.Phase() == ring.Stable:
			sleep(ctx, w.between(time.Millisecond, time.Second))
			p.set(func() { p.retired = max(p.retired, version) })
		case !p.sources(l):
		case l.Phase() == ring.Joint && p.m.AllAckedJointVersion(version):
			p.judgeAllAcked(l)
			sleep(ctx, w.between(time.Millisecond, 500*time.Millisecond))
			p.set(func() { p.sync(version) })
		case l.Phase() == ring.Transferring:
			sleep(ctx, w.between(time.Millisecond, 3*time.Second))
			p.set(func() { p.sync(version) })
		}
	}
}

func (p *process) set(f func()) {
	p.h.w.mu.Lock()
	defer p.h.w.mu.Unlock()
	if !p.dead {
		f()
	}
}

func (p *process) sync(version uint64) {
	if p.synced < version {
		p.synced = version
		mark(p.h.w.synced, version, p.h.node.ID)
		p.h.w.at(p.h, "sync", version)
	}
}

// sources reports whether the data can come: all members that are not lost can be reached.
func (p *process) sources(l *ring.Layout) bool {
	w := p.h.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.h.noFill {
		return false
	}
	for _, id := range newRoles(l).mustAck {
		if l.IsMember(id) && (!w.hosts[id].up() || !w.reach(id, p.h.node.ID)) {
			return false
		}
	}
	return true
}

func (p *process) judgeAllAcked(l *ring.Layout) {
	w := p.h.w
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range newRoles(l).mustAck {
		if !w.drained[l.Version()][id] {
			w.fault("%s is told that all have acknowledged ring %d, and %s has not", p.h.node.Name, l.Version(), w.hosts[id].node.Name)
		}
	}
}

func (d data) impairments(context.Context) []api.Impairment {
	if len(d.RecoveringGroups()) == 0 {
		return nil
	}
	return []api.Impairment{{NodeID: string(d.p.Self()), Cause: api.CauseRecovering, Affects: []string{api.AffectsReads}}}
}
