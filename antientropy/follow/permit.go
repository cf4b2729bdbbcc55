package follow

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// A node may copy for permitTime after a majority of the members has permitted it. A member permits
// that to one node at a time, and only while the link is in force. So a node that was stopped or
// cut off replaces nothing that another one has copied, or clients have written, since.
const (
	permitTime = 3 * time.Second
	permitAnew = time.Second // after this time, the node asks again
)

var (
	errEnded  = errors.New("the link has ended")
	errTaken  = errors.New("another node copied until a moment ago")
	errSilent = errors.New("this node cannot ask that one how far it is")
	errLate   = errors.New("the permit to copy was over, and the copy begins again")
)

// askEnded asks a node whether it has stopped copying for good. A question that is neither this nor
// askTake is for a permit: the identity of the followed cluster, and that of the node. The answer
// is empty, or the node that has a permit already.
const askEnded = "ended"

// permit allows a node to copy.
type permit struct {
	first time.Time // nobody else had one since then
	until time.Time // no copy begins later
}

// over reports whether a permit is over by one of both clocks: the one that counts from the start
// of the machine stands still while that sleeps.
func (p *permit) over(now time.Time) bool {
	return now.After(p.until) || now.Round(0).After(p.until.Round(0))
}

// granted is whom a node has permitted to copy.
type granted struct {
	mu    sync.Mutex
	to    string
	until time.Time
}

// permitted returns the permit of this node, or an error if it has none.
func (j *job) permitted() (permit, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.permit.over(j.config.Now()) {
		if why, failed := j.problems["permit"]; failed {
			return permit{}, why.error
		}
		return permit{}, errLate
	}
	return j.permit, nil
}

// askPermits keeps the permit of this node.
func (j *job) askPermits(ctx context.Context) error {
	for ctx.Err() == nil {
		now := j.config.Now()
		asking, cancel := context.WithTimeout(ctx, askTime)
		agreed, members, holder := j.askMembers(asking, j.config.Membership.Layout(),
			j.link.Cluster+" "+string(j.config.Membership.Self()), true)
		cancel()
		if agreed <= members/2 {
			if holder != "" { // this job ends, unless that node has handed over
				// until this node permits that one to copy, which then keeps it quiet
				j.hear(holder, 2*permitTime, false)
				_ = pacing.Sleep(ctx, 2*look) // the loop sees its error
				continue
			}
			return fmt.Errorf("%d of %d members permit this node to copy, which must be a majority",
				agreed, members)
		}
		j.problem("permit", nil)
		j.mu.Lock()
		if j.permit.over(j.config.Now()) {
			j.permit.first = now
		}
		j.permit.until = now.Add(permitTime)
		j.mu.Unlock()
		j.found.Ring()
		_ = pacing.Sleep(ctx, permitAnew) // the loop sees its error
	}
	return nil
}

// askMembers asks all members, and returns how many have agreed, and whom another one has named. It
// stops waiting once those are a majority, if that is enough.
func (f *Follower) askMembers(
	ctx context.Context, layout *ring.Layout, question string, majority bool,
) (agreed, members int, named ring.NodeID) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	all := layout.Members()
	type answer struct {
		named []byte
		err   error
	}
	answers := make(chan answer, len(all))
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	for _, m := range all {
		asking.Go(func() {
			var a answer
			if m.ID == f.config.Membership.Self() {
				a.named, a.err = f.Handle(ctx, []byte(question))
			} else {
				a.named, a.err = f.config.Peers.Ask(ctx, m.ID, layout.Version(), "follow",
					[]byte(question))
			}
			answers <- a
		})
	}
	for range all {
		switch a := <-answers; {
		case a.err == nil && len(a.named) == 0:
			agreed++
		case a.err == nil:
			named = ring.NodeID(a.named)
		}
		if majority && agreed > len(all)/2 {
			break
		}
	}
	return agreed, len(all), named
}

// awaitEnd returns once no member copies any more: all say so, or a majority does, and every permit
// from before is over.
func (f *Follower) awaitEnd(ctx context.Context) error {
	var last time.Time // since then, a majority permits nothing
	for {
		asking, cancel := context.WithTimeout(ctx, askTime)
		agreed, members, _ := f.askMembers(asking, f.config.Membership.Layout(), askEnded, false)
		cancel()
		switch {
		case agreed == members || !last.IsZero() && time.Since(last) > permitTime:
			return nil
		case last.IsZero() && agreed > members/2:
			last = time.Now()
		}
		if err := pacing.Sleep(ctx, look/10); err != nil {
			return fmt.Errorf("wait until nobody copies any more: %d of %d members say so: %w",
				agreed, members, err)
		}
	}
}

// answer answers a question of askMembers.
func (f *Follower) answer(question string) ([]byte, error) {
	l := f.agreed().record.Link
	over := l == nil || l.Ended
	if question == askEnded {
		if !over || f.job.Load() != nil {
			return nil, errors.New("this node may still copy")
		}
		return nil, nil
	}
	cluster, node, _ := strings.Cut(question, " ")
	if over || l.Cluster != cluster {
		return nil, errEnded
	}
	if f.passedOver(f.config.Membership.Layout())[ring.NodeID(node)] {
		return nil, errSilent
	}
	g := &f.granted
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.to != node && time.Now().Before(g.until) {
		if g.to == "" {
			return nil, errTaken
		}
		return []byte(g.to), nil
	}
	g.to, g.until = node, time.Now().Add(permitTime)
	// one second more, so that who was asked to take over is faster than the first member
	f.hear(ring.NodeID(node), permitTime+time.Second, false)
	return nil, nil
}
