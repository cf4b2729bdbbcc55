package follow

import (
	"context"
	"errors"
	"net/url"
	"sync"
	"time"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

const (
	// a node that hears nothing from the followed cluster for lostTime asks the others to copy
	lostTime  = 5 * time.Second
	reachTime = 3 * time.Second  // for another node to find out whether it reaches that cluster
	handTime  = 10 * time.Second // in which that node gets a permit, or the first one goes on
	// a member that has not answered for lostTime does not copy before silentTime
	silentTime = 30 * time.Second
)

// askTake asks a node to copy from now on, if it reaches the followed cluster. The identity of that
// cluster comes after it.
const askTake = "take "

// copier is the member that copies, as this node has heard. It only saves attempts: who may copy,
// permits decide.
type copier struct {
	mu     sync.Mutex
	id     ring.NodeID
	until  time.Time                 // unless it is heard again
	handed time.Time                 // until then, the one before has given way to it
	silent map[ring.NodeID]time.Time // members that do not answer, and since when
}

// hear notes which member copies.
func (f *Follower) hear(id ring.NodeID, lasts time.Duration, handed bool) {
	c, now := &f.copier, time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !handed && c.id != id && now.Before(c.handed) {
		return // the permits of the one before are not over yet
	}
	if until := now.Add(lasts); c.id != id || until.After(c.until) {
		c.until = until
	}
	c.id = id
	if handed {
		c.handed = c.until
	}
}

// answers notes whether a member answers.
func (c *copier) answers(id ring.NodeID, does bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if since, silent := c.silent[id]; does {
		delete(c.silent, id)
	} else if !silent || time.Since(since) > silentTime {
		c.silent[id] = time.Now()
	}
}

// passedOver returns the members that have not answered for some time, if a majority can do without
// them.
func (f *Follower) passedOver(layout *ring.Layout) map[ring.NodeID]bool {
	out, others := map[ring.NodeID]bool{}, 0
	f.copier.mu.Lock()
	defer f.copier.mu.Unlock()
	if len(f.copier.silent) == 0 {
		return nil
	}
	for _, m := range layout.Members() {
		since, silent := f.copier.silent[m.ID]
		switch {
		case silent && time.Since(since) > lostTime && time.Since(since) < silentTime:
			out[m.ID] = true
		case m.ID == f.config.Membership.Self() || f.config.Membership.Alive(m.ID):
			others++
		}
	}
	if others <= len(layout.Members())/2 {
		return nil
	}
	return out
}

// who returns the member that copies: the one that this node has heard of, or the first that is
// alive and answers. If two nodes take themselves for it for a while, only one of them gets a
// permit.
func (f *Follower) who(layout *ring.Layout) (first ring.NodeID) {
	silent := f.passedOver(layout)
	f.copier.mu.Lock()
	heard, known := f.copier.id, time.Now().Before(f.copier.until)
	f.copier.mu.Unlock()
	for _, m := range layout.Members() {
		if m.ID != f.config.Membership.Self() &&
			(!f.config.Membership.Alive(m.ID) || silent[m.ID]) {
			continue
		}
		if known && m.ID == heard {
			return m.ID
		}
		if first == "" {
			first = m.ID
		}
	}
	return first
}

// handOver has another member copy while this one does not reach the followed cluster, but that
// other one does.
func (j *job) handOver(ctx context.Context) error {
	for pacing.Sleep(ctx, lostTime) == nil {
		j.mu.Lock()
		listening, failed := j.problems["listen"]
		j.mu.Unlock()
		if !failed || time.Since(listening.since) < lostTime {
			continue
		}
		layout := j.config.Membership.Layout()
		for _, m := range layout.Members() {
			if m.ID == j.config.Membership.Self() || !j.config.Membership.Alive(m.ID) {
				continue
			}
			asking, cancel := context.WithTimeout(ctx, reachTime)
			_, err := j.config.Peers.Ask(asking, m.ID, layout.Version(), "follow",
				[]byte(askTake+j.link.Cluster))
			cancel()
			if err == nil {
				j.config.Logger.Info("another node copies from now on: it reaches the followed "+
					"cluster, and this one does not", "cluster", j.link.Name,
					"node", j.config.Name(m.ID))
				j.hear(m.ID, handTime, true) // which ends this job
				break
			}
		}
	}
	return nil
}

// take has this node copy from now on, if it reaches the followed cluster.
func (f *Follower) take(ctx context.Context, cluster string) error {
	l := f.agreed().record.Link
	if l == nil || l.Ended || l.Cluster != cluster {
		return errEnded
	}
	ctx, cancel := context.WithTimeout(ctx, reachTime)
	defer cancel()
	if err := f.reach(ctx, l); err != nil {
		return err
	}
	f.hear(f.config.Membership.Self(), handTime, true)
	return nil
}

var errReached = errors.New("the followed cluster tells what changes")

// reach returns nil if any node of the followed cluster tells this one what changes there.
func (f *Follower) reach(ctx context.Context, l *link) error {
	source, err := f.dial(&l.LinkRequest)
	if err != nil {
		return err
	}
	defer source.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan error, len(l.Nodes))
	for i := range l.Nodes { // at once, for the first ones may be down
		go func() {
			answers <- source.Prefer(i).Do(ctx, client.Request{
				Path:  "/v1/watch",
				Query: url.Values{"cluster": {l.Cluster}, "beat": {beat.String()}},
				Each:  func([]byte) error { return errReached },
			}, nil)
		}()
	}
	for range l.Nodes {
		if err = <-answers; errors.Is(err, errReached) {
			cancel()
			return nil
		}
	}
	return err
}
