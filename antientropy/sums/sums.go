// Package sums compares what clusters show. It adds up a hash of each key with its values, as
// readers see them, over ranges of tokens. Two clusters with equal sums show the same, however many
// nodes they have, and whatever happened to their objects before: clocks and tombstones do not
// count.
package sums

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// Peers sends requests to other nodes. See quorum.Peers.
type Peers interface {
	Ask(ctx context.Context, to ring.NodeID, layout uint64, class string, request []byte) ([]byte,
		error)
}

// Membership is this node's view of the ring. It never blocks.
type Membership interface {
	Self() ring.NodeID
	Layout() *ring.Layout // nil until a ring is known
	Alive(id ring.NodeID) bool
}

// Config configures a Cluster.
type Config struct {
	Store      Store
	Peers      Peers
	Membership Membership
	Counts     func() []int                      // the replica counts of all buckets
	Shown      func(vclock.Object) vclock.Object // an object as readers see it
	Now        func() uint64                     // nanoseconds since 1970
	Rest       func()                            // called between two reads of the store
}

// Cluster sums up what the cluster of this node shows. Safe for concurrent use.
type Cluster struct {
	Config
	local local
}

// New returns a Cluster. It does nothing until it is asked.
func New(c Config) *Cluster {
	return &Cluster{Config: c, local: local{
		store: c.Store, shown: c.Shown, now: c.Now, rest: c.Rest, turn: make(chan struct{}, 1),
		known: map[ring.ReplicaGroup][]leafSum{},
	}}
}

// Errors of Range.
var (
	ErrRange = errors.New("a range is none, two or four of the digits 0 to 9 and a to f, or " +
		"two and a star")
	ErrUnavailable = errors.New("the sums cannot be told now")
)

const (
	parts    = 256                         // equal parts of which a range has the sums
	smallest = ring.Leaves / parts / parts // leaves in one of the smallest ranges
)

// span is a range of leaves. Those of the smallest ranges are told key by key.
type span struct {
	from, to int
	unit     int // leaves in a part; 0 = tell the keys
}

func parseRange(text string) (s span, err error) {
	if part, keys := strings.CutSuffix(text, "*"); keys && len(part) == 2 {
		s, err = parseRange(part)
		s.unit = 0
		return s, err
	}
	n, err := strconv.ParseUint("0"+text, 16, 16+1)
	if err != nil || len(text)%2 != 0 || len(text) > 4 || text != hexOf(n, len(text)) {
		return s, ErrRange
	}
	s.unit = ring.Leaves / parts
	size := ring.Leaves
	for range len(text) / 2 {
		size /= parts
		s.unit /= parts
	}
	s.from = int(n) * size
	s.to = s.from + size
	return s, nil
}

func hexOf(n uint64, digits int) string {
	if digits == 0 {
		return ""
	}
	return fmt.Sprintf("%0*x", digits, n)
}

// within returns the part of a span that lies in a partition. It is empty if from = to.
func (s span) within(partition, partitions int) span {
	width := ring.Leaves / partitions
	s.from = min(max(s.from, partition*width), s.to)
	s.to = max(min(s.to, (partition+1)*width), s.from)
	return s
}

// Range returns the sums of the 256 parts of a range of tokens, or those of the keys in one of the
// smallest ranges. A range is named by the first digits of its tokens: "" is everything, "a7" one
// of its 256 parts, and "a703" one of the smallest. "a7*" has the sums of the keys in "a7", unless
// there are too many.
//
// A majority of the owners is asked, so the sums cover every write that a majority had before.
// Where the owners differ, the sum is api.Unsettled: a quorum read of the keys decides. Errors are
// ErrRange, or wrap ErrUnavailable.
func (c *Cluster) Range(ctx context.Context, name string) (*api.Sums, error) {
	all, err := parseRange(name)
	if err != nil {
		return nil, err
	}
	layout := c.Membership.Layout()
	if layout == nil {
		return nil, fmt.Errorf("%w: this node knows no ring yet", ErrUnavailable)
	}
	r := round{Cluster: c, layout: layout, span: all, mute: map[ring.NodeID]error{}}
	for p := range layout.Partitions() {
		if in := all.within(p, layout.Partitions()); in.from < in.to {
			for _, n := range c.Counts() {
				r.left = append(r.left, &poll{
					group: ring.ReplicaGroup{Partition: p, N: n}, owners: layout.Owners(p, n),
				})
			}
		}
	}
	out := &api.Sums{Range: name, Cluster: layout.PublicID()}
	t := newTotal(all)
	for len(r.left) > 0 {
		done, err := r.ask(ctx)
		if err != nil {
			return nil, err
		}
		for _, p := range done {
			t.add(p, p.group.Partition, layout.Partitions())
		}
	}
	t.fill(out)
	return out, nil
}

// poll asks a majority of the owners of a group.
type poll struct {
	group   ring.ReplicaGroup
	owners  []ring.NodeID
	asked   []ring.NodeID
	answers []answer
}

func (p *poll) missing() int { return len(p.owners)/2 + 1 - len(p.answers) }

// round is one question for sums, asked until enough owners have answered.
type round struct {
	*Cluster
	layout *ring.Layout
	span   span
	left   []*poll
	mute   map[ring.NodeID]error // nodes that have failed
}

// ask asks each node once, for all groups that need it, and returns the groups that are complete.
func (r *round) ask(ctx context.Context) (done []*poll, err error) {
	asks := map[ring.NodeID][]*poll{}
	for _, p := range r.left {
		missing := p.missing()
		for _, id := range r.inOrder(p.owners) {
			if missing > 0 && r.mute[id] == nil && !slices.Contains(p.asked, id) {
				asks[id] = append(asks[id], p)
				missing--
			}
		}
		if missing > 0 {
			return nil, fmt.Errorf("%w: partition %d needs %d more of its owners%s", ErrUnavailable,
				p.group.Partition, missing, r.reason(p))
		}
	}
	var mu sync.Mutex
	var all sync.WaitGroup
	for id, polls := range asks {
		all.Go(func() {
			q := question{span: r.span}
			for _, p := range polls {
				q.groups = append(q.groups, p.group)
			}
			answers, err := r.askNode(ctx, id, r.layout.Version(), &q)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				r.mute[id] = err
				return
			}
			for i, p := range polls {
				if p.asked = append(p.asked, id); !answers[i].mute {
					p.answers = append(p.answers, answers[i])
				}
			}
		})
	}
	all.Wait()
	if ctx.Err() != nil {
		return nil, fmt.Errorf("%w: the owners did not answer in time", ErrUnavailable)
	}
	r.left = slices.DeleteFunc(r.left, func(p *poll) bool {
		if p.missing() > 0 {
			return false
		}
		done = append(done, p)
		return true
	})
	return done, nil
}

// inOrder returns the owners to ask: this node first, and only those that are alive.
func (r *round) inOrder(owners []ring.NodeID) []ring.NodeID {
	self := r.Membership.Self()
	out := make([]ring.NodeID, 0, len(owners))
	if slices.Contains(owners, self) {
		out = append(out, self)
	}
	for _, id := range owners {
		if id != self && r.Membership.Alive(id) {
			out = append(out, id)
		}
	}
	return out
}

func (r *round) reason(p *poll) string {
	for _, id := range p.owners {
		if err := r.mute[id]; err != nil {
			return ": " + err.Error()
		}
	}
	if len(p.asked) > len(p.answers) {
		return ": " + errNoVote.Error()
	}
	return ""
}

// askNode asks one node, and returns its answer for each group.
func (c *Cluster) askNode(
	ctx context.Context, id ring.NodeID, layout uint64, q *question,
) ([]answer, error) {
	if id == c.Membership.Self() {
		return c.answer(ctx, q)
	}
	b, err := c.Peers.Ask(ctx, id, layout, "sums", wire.Marshal([]byte{wireVersion}, q))
	if err != nil {
		return nil, err
	}
	var a answers
	r := wire.NewReader(b, errMalformed)
	r.Version(wireVersion)
	if err := wire.Unmarshal(r, &a); err != nil {
		return nil, err
	}
	if len(a) != len(q.groups) {
		return nil, errMalformed
	}
	return a, nil
}

// Handle answers another node's question for the sums of this one.
func (c *Cluster) Handle(ctx context.Context, payload []byte) ([]byte, error) {
	var q question
	r := wire.NewReader(payload, errMalformed)
	r.Version(wireVersion)
	if err := wire.Unmarshal(r, &q); err != nil {
		return nil, err
	}
	all, err := c.answer(ctx, &q)
	if err != nil {
		return nil, err
	}
	a := answers(all)
	return wire.Marshal([]byte{wireVersion}, &a), nil
}

// answer sums up what this node shows of some groups.
func (c *Cluster) answer(ctx context.Context, q *question) (all []answer, err error) {
	layout := c.Membership.Layout()
	if layout == nil {
		return nil, errors.New("this node knows no ring yet")
	}
	room := maxListed
	if q.span.to-q.span.from == smallest {
		room = math.MaxInt // nobody can ask for less
	}
	for _, g := range q.groups {
		if g.Partition >= layout.Partitions() {
			return nil, errMalformed
		}
		var a answer
		if in := q.span.within(g.Partition, layout.Partitions()); q.span.unit == 0 {
			a.keys, err = c.local.keys(ctx, g, in.from, in.to, &room)
		} else {
			a.sums, err = c.local.parts(ctx, g, in)
		}
		if errors.Is(err, errNoVote) { // but perhaps in other groups
			a, err = answer{mute: true}, nil
		}
		if err != nil {
			return nil, err
		}
		all = append(all, a)
	}
	return all, nil
}
