package follow

import (
	"context"
	"encoding/json"
	"log/slog"
	"math"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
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

// Keys reads and writes the keys of this cluster. See quorum.Coordinator.
type Keys interface {
	Batch(ctx context.Context, reads []quorum.Read, writes []quorum.Write,
		memory *budget.Share) error
}

// Config configures a Follower.
type Config struct {
	Membership Membership
	Peers      Peers
	Keys       Keys
	Logger     *slog.Logger
	Name       func(ring.NodeID) string
	// Sums sums up what this cluster shows. See sums.Cluster.Range.
	Sums func(ctx context.Context, name string) (*api.Sums, error)
	// Settings returns what applies to a bucket here, SetUp changes it.
	Settings func(bucket string) api.Bucket
	SetUp    func(ctx context.Context, bucket string, settings api.Bucket) error
	// Agree has the members agree on another part ring.Link of the layout.
	Agree func(ctx context.Context, change func(now []byte) (next []byte, err error)) error
	// Dial replaces TCP; nil = TCP.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	Now  func() time.Time // the wall clock
}

// Follower lets this cluster follow another one. Safe for concurrent use.
type Follower struct {
	config Config
	known  atomic.Pointer[known]
	state  atomic.Pointer[state] // as this node knows it; nil = not at all
	job    atomic.Pointer[job]   // nil = another node copies, or there is no link

	granted granted
	copier  copier
}

// state is how far the copy is.
type state struct {
	api.Link
	// everything that was acknowledged there earlier is here; zero = unknown
	whole time.Time
}

const (
	look        = 200 * time.Millisecond // how often a node asks the one that copies
	askTime     = time.Second
	requestTime = 20 * time.Second // for one answer of the followed cluster
)

// New returns a follower. Run does the work.
func New(c Config) *Follower {
	f := &Follower{config: c}
	f.copier.silent = map[ring.NodeID]time.Time{}
	if f.agreed().record.Link != nil { // before it restarted, this node may have permitted another
		f.granted.until = time.Now().Add(permitTime)
	}
	return f
}

// ReadOnly returns why clients may not write; "" = they may. Every write calls it.
func (f *Follower) ReadOnly() string { return f.agreed().why }

// Age returns how old the copy may be: everything that was acknowledged earlier in the followed
// cluster is here. It is math.MaxInt64 until everything has come once. follows is false if this
// cluster follows none; then it has the newest state itself.
func (f *Follower) Age() (age time.Duration, follows bool) {
	k := f.agreed()
	if k.record.Link == nil {
		return 0, false
	}
	if whole := k.record.Link.upTo(f.state.Load()); !whole.IsZero() && k.record.Link.Whole {
		return since(whole), true
	}
	return math.MaxInt64, true
}

// since returns how long ago a time was, by the clock that says more: one of them stands still
// while the machine sleeps.
func since(t time.Time) time.Duration {
	now := time.Now()
	return max(now.Sub(t), now.Round(0).Sub(t.Round(0)))
}

// upTo returns a time: everything that was acknowledged there earlier is here; zero = unknown. When
// all nodes have restarted and nobody reaches the other cluster, it is when the link began.
func (l *link) upTo(s *state) time.Time {
	switch {
	case s != nil && !s.whole.IsZero():
		return s.whole
	case l.Whole:
		return l.Since
	}
	return time.Time{}
}

// Link returns the answer to GET /v1/link.
func (f *Follower) Link() api.Link {
	k := f.agreed()
	out := api.Link{ReadOnly: k.why}
	l := k.record.Link
	if l == nil {
		return out
	}
	if s := f.state.Load(); s != nil {
		out = s.Link
	}
	if whole := l.upTo(f.state.Load()); !whole.IsZero() {
		age := since(whole).Seconds()
		out.Age = &age
	}
	out.ReadOnly, out.Name, out.Nodes, out.User, out.Since = k.why, l.Name, l.Nodes, l.User, l.Since
	out.Cluster = l.Cluster
	if out.State = api.LinkCopying; l.Whole {
		out.State = api.LinkFollowing
	}
	return out
}

// Run follows whom the members have agreed on, until ctx ends. One member copies, and the others
// ask it how far it is.
func (f *Follower) Run(ctx context.Context) {
	var now *job
	end := func() {
		if now != nil {
			now.end()
			f.job.Store(nil) // nothing is written any more
			now = nil
		}
	}
	defer end()
	for {
		k := f.agreed()
		copies := k.record.Link != nil && !k.record.Link.Ended &&
			f.who(k.layout) == f.config.Membership.Self()
		if now != nil && (!copies || !now.link.same(k.record.Link)) {
			end()
		}
		switch {
		case k.record.Link == nil:
			f.state.Store(nil)
		case !copies:
			f.ask(ctx, k.layout)
		case now == nil:
			var err error
			if now, err = f.begin(ctx, k.record.Link); err != nil {
				f.config.Logger.Error("cannot follow another cluster", "cluster",
					k.record.Link.Name, "error", err)
			}
		default:
			f.state.Store(now.state())
		}
		if pacing.Sleep(ctx, look) != nil {
			return
		}
	}
}

// same reports whether a job for one link can go on for another one.
func (l *link) same(other *link) bool {
	a, errA := json.Marshal(l.LinkRequest)
	b, errB := json.Marshal(other.LinkRequest)
	return errA == nil && errB == nil && string(a) == string(b) && l.Cluster == other.Cluster &&
		l.Since.Equal(other.Since) // clients may have written in between
}

// ask asks the node that copies how far it is.
func (f *Follower) ask(ctx context.Context, layout *ring.Layout) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	sent, to := time.Now(), f.who(layout)
	b, err := f.config.Peers.Ask(ctx, to, layout.Version(), "follow", nil)
	f.copier.answers(to, err == nil)
	next := &state{}
	if err == nil {
		err = json.Unmarshal(b, &next.Link)
	}
	if err != nil || string(b) == notCopying {
		return // what is known grows older
	}
	if next.Age != nil {
		next.whole = sent.Add(-time.Duration(*next.Age * float64(time.Second)))
	}
	if old := f.state.Load(); old != nil && old.whole.After(next.whole) {
		next.whole = old.whole // a node that has just begun to copy knows less
	}
	f.state.Store(next)
}

// notCopying is the answer of a node that is asked how far it is, and does not copy.
const notCopying = "{}"

// Handle answers another node: how far this one is, whether it has stopped copying, or who may
// copy.
func (f *Follower) Handle(ctx context.Context, question []byte) ([]byte, error) {
	if cluster, take := strings.CutPrefix(string(question), askTake); take {
		return nil, f.take(ctx, cluster)
	}
	if len(question) > 0 {
		return f.answer(string(question))
	}
	if f.job.Load() == nil {
		return []byte(notCopying), nil
	}
	return json.Marshal(f.Link())
}
