package quorum

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestMain(m *testing.M) {
	effort.RapidChecks(15, 100)
	goleak.VerifyTestMain(m)
}

// netError is how calls over the fake network fail.
type netError struct {
	outcome    string
	notApplied bool
}

func (e *netError) Error() string    { return "fake network: " + e.outcome }
func (e *netError) Outcome() string  { return e.outcome }
func (e *netError) NotApplied() bool { return e.notApplied }

// wireError carries a replica's error with its class, as the replica protocol does.
type wireError struct {
	text       string
	outcome    string
	notApplied bool
	stale      uint64
}

func (e *wireError) Error() string       { return e.text }
func (e *wireError) Outcome() string     { return e.outcome }
func (e *wireError) NotApplied() bool    { return e.notApplied }
func (e *wireError) StaleLayout() uint64 { return e.stale }

func cross(err error) error {
	if err == nil {
		return nil
	}
	return &wireError{err.Error(), message.OutcomeOf(err), message.NotApplied(err), message.NewerRingVersion(err)}
}

// fate describes the faults injected into one message.
type fate struct {
	delay       time.Duration // before it arrives
	back        time.Duration // before the answer arrives
	dropRequest bool
	dropReply   bool
	twice       bool
	err         error // instead of anything
}

// cluster is a set of in-memory nodes on a network with fault injection.
type cluster struct {
	t      testing.TB
	layout *ring.Layout
	nodes  map[ring.NodeID]*memNode
	ids    []ring.NodeID

	logger *slog.Logger // for the coordinators, and for the faults of random histories
	log    bytes.Buffer // written only through logger

	// losesWrite selects writes that do not arrive, given the sender's ring. It may be nil, and is not
	// asked about repairs. Set it while nothing runs.
	losesWrite func(layout *ring.Layout, to ring.NodeID, key ring.Key) bool

	mu    sync.Mutex
	fates atomic.Pointer[fates] // called with mu
	down  map[ring.NodeID]bool  // unreachable
	dead  map[ring.NodeID]bool  // not alive for the failure detector
	calls map[string]int        // class, and class + " " + receiver
	group sync.WaitGroup
}

type memNode struct {
	id           ring.NodeID
	cluster      *cluster
	store        *memStore
	membership   *memMembership
	buckets      testRegistry
	coordinator  *Coordinator
	events       *eventLog
	incarnation  vclock.Actor
	promisesFrom atomic.Uint64 // see Config.PromisesFrom
}

type memMembership struct {
	node   *memNode
	layout atomic.Pointer[ring.Layout]
}

func (m *memMembership) Self() ring.NodeID    { return m.node.id }
func (m *memMembership) Layout() *ring.Layout { return m.layout.Load() }
func (m *memMembership) Ready() (bool, string) {
	return m.layout.Load() != nil, "waiting for 3 fresh nodes"
}

func (m *memMembership) Alive(id ring.NodeID) bool {
	m.node.cluster.mu.Lock()
	defer m.node.cluster.mu.Unlock()
	return !m.node.cluster.dead[id]
}

// eventLog is an Observer that counts events.
type eventLog struct {
	mu     sync.Mutex
	events map[Event]int
	calls  map[string]int // class + " " + outcome
}

func (l *eventLog) PeerCall(_ ring.NodeID, class, outcome string, _ time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls[class+" "+outcome]++
}

func (l *eventLog) Quorum(op string, code api.Code) { l.Event(Event("quorum "+op+" "+string(code)), 1) }

func (l *eventLog) Event(name Event, n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.events[name] += n
}

func (l *eventLog) count(name Event) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.events[name]
}

// requireVirtualTime fails a test that runs outside synctest.Test. Coordinators rank replicas and
// hedge requests by latency, so in real time a pause of the machine changes which replicas they use.
func requireVirtualTime(t testing.TB) {
	t.Helper()
	const firstVirtualYear = 2000
	if _, isTest := t.(*testing.T); isTest && time.Now().Year() != firstVirtualYear {
		t.Fatal("a cluster needs virtual time: create it at the start of synctest.Test")
	}
}

func newCluster(t testing.TB, n int, zones ...string) *cluster {
	t.Helper()
	requireVirtualTime(t)
	c := &cluster{
		t: t, nodes: map[ring.NodeID]*memNode{}, down: map[ring.NodeID]bool{},
		dead: map[ring.NodeID]bool{}, calls: map[string]int{},
	}
	c.logger = slog.New(slog.NewTextHandler(&c.log, nil))
	c.setFates(func(ring.NodeID, ring.NodeID, string) fate { return fate{} })
	var members []ring.Member
	for i := range n {
		id := nodeID(i + 1)
		m := ring.Member{ID: id, Name: fmt.Sprintf("n%d", i+1), Weight: 1}
		if len(zones) > 0 {
			m.Zone = zones[i%len(zones)]
		}
		members = append(members, m)
		c.ids = append(c.ids, id)
	}
	var err error
	c.layout, err = ring.NewLayout("test", 16, members)
	require.NoError(t, err)
	for i, id := range c.ids {
		node := &memNode{id: id, cluster: c, incarnation: vclock.Actor(i+1) << 32}
		node.membership = &memMembership{node: node}
		node.membership.layout.Store(c.layout)
		node.store = &memStore{
			objects: map[ring.Key][]byte{}, hints: map[hintName][]byte{},
			promises: map[ring.ReplicaGroup]register.Promise{},
			silent:   map[ring.ReplicaGroup]bool{}, held: map[string]bool{},
			layout: node.membership.Layout,
		}
		node.events = &eventLog{events: map[Event]int{}, calls: map[string]int{}}
		c.nodes[id] = node
		node.buckets.Registry, err = bucket.NewRegistry(bucket.Config{
			Membership: node.membership, Agreement: node,
		})
		require.NoError(t, err)
		node.start(Config{})
	}
	return c
}

// newClusterWith returns a cluster with a bucket, and the key "k" of it.
func newClusterWith(t testing.TB, n int, bucket string, settings request.Bucket) (*cluster, ring.Key) {
	t.Helper()
	c := newCluster(t, n)
	require.NoError(t, c.node(1).buckets.Set(t.Context(), bucket, settings))
	return c, ring.NewKey(bucket, "k")
}

// changed returns the layout after a complete ring change to these members.
func changed(t testing.TB, l *ring.Layout, members ...ring.Member) *ring.Layout {
	t.Helper()
	return steps(t, l, members...)[3]
}

// turn gives all nodes a ring of the members from, and returns the layouts of a change to the
// members to.
func (c *cluster) turn(from, to []ring.NodeID) [4]*ring.Layout {
	c.t.Helper()
	members := func(ids []ring.NodeID) (out []ring.Member) {
		for _, id := range ids {
			m, ok := c.layout.Member(id)
			if !ok {
				c.t.Fatalf("no node %s", id)
			}
			out = append(out, m)
		}
		return out
	}
	first, err := ring.NewLayout("test", 16, members(from))
	require.NoError(c.t, err)
	out := steps(c.t, first, members(to)...)
	c.adopt(first)
	return out
}

// adopt gives a ring version to the given nodes, or to all nodes if none are given.
func (c *cluster) adopt(l *ring.Layout, nodes ...*memNode) {
	for _, n := range c.nodes {
		if len(nodes) == 0 || slices.Contains(nodes, n) {
			n.membership.layout.Store(l)
		}
	}
}

// steps is a change to these members: the layout before it, Transferring, Joint, and the layout after
// it.
func steps(t testing.TB, l *ring.Layout, members ...ring.Member) (out [4]*ring.Layout) {
	t.Helper()
	out[0] = l
	var err error
	out[1], err = l.BeginChange(members, nil)
	require.NoError(t, err)
	for i := range 2 {
		out[i+2], err = out[i+1].AdvancePhase()
		require.NoError(t, err)
	}
	return out
}

func nodeID(i int) ring.NodeID { return ring.NodeID(fmt.Sprintf("%032x", i)) }

// start gives the node a coordinator with a new incarnation.
func (n *memNode) start(config Config) {
	n.incarnation++
	config.Local, config.Peers, config.Membership, config.Buckets = n.store, n, n.membership,
		n.buckets.Registry
	config.Observer, config.Incarnation = n.events, n.incarnation
	if config.Logger == nil {
		config.Logger = n.cluster.logger.With("on", n.name())
	}
	config.Memory = budget.Stages{ // as on a node with 1 GiB
		Client:      budget.NewStage("request_memory", 96<<20),
		Coordinator: cmp.Or(config.Memory.Coordinator, budget.NewStage("coordinator_memory", 64<<20)),
		Finish:      budget.NewStage("finish_memory", 32<<20),
		Replica:     budget.NewStage("replica_memory", 64<<20),
	}
	if config.PromisesFrom == nil {
		config.PromisesFrom = n.promisesFrom.Load
	}
	var err error
	n.coordinator, err = New(config)
	require.NoError(n.cluster.t, err)
}

// serving returns the node's current coordinator. A crash replaces it.
func (n *memNode) serving() *Coordinator {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	return n.coordinator
}

// memory returns the stages of the node's current coordinator.
func (n *memNode) memory() budget.Stages { return n.serving().config.Memory }

// occupy holds bytes of a stage, as other requests would, until the grant is released.
func occupy(stage *budget.Stage, bytes int64) *budget.Grant {
	grant := stage.NewGuaranteedGrant("")
	grant.TryGrow(bytes)
	return &grant
}

// exhaust occupies a stage, including what it keeps for small and medium requests. release may be called repeatedly.
func exhaust(stage *budget.Stage) (release func()) {
	grants := []*budget.Grant{occupy(stage, stage.Size())}
	for _, fraction := range []int64{16, 128} {
		for range fraction / 8 {
			grants = append(grants, occupy(stage, stage.Size()/fraction))
		}
	}
	return sync.OnceFunc(func() {
		for _, grant := range grants {
			grant.Release()
		}
	})
}

// close closes all coordinators, waits for the messages in flight, and checks that all memory is free.
func (c *cluster) close() {
	for _, n := range c.nodes {
		n.coordinator.Close()
	}
	// A message that is still on its way can start a sync in any store.
	c.group.Wait()
	for _, n := range c.nodes {
		n.store.background.Wait()
	}
	for _, n := range c.nodes {
		memory := n.memory()
		assert.Zero(c.t, memory.Client.Used(), "request_memory of %s", n.name())
		assert.Zero(c.t, memory.Coordinator.Used(), "coordinator_memory of %s", n.name())
		assert.Zero(c.t, memory.Finish.Used(), "finish_memory of %s", n.name())
		assert.Zero(c.t, memory.Replica.Used(), "replica_memory of %s", n.name())
	}
}

// saveLog writes all that was logged. The cluster must be closed.
func (c *cluster) saveLog(w io.Writer) error {
	_, err := w.Write(c.log.Bytes())
	return err
}

// fates chooses the faults for a message.
type fates func(from, to ring.NodeID, class string) fate

// setFates sets the faults for all further messages. It may be called while messages are in flight.
func (c *cluster) setFates(f fates) { c.fates.Store(&f) }

func (c *cluster) set(f func()) { c.mu.Lock(); defer c.mu.Unlock(); f() }

func (c *cluster) sent(what string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.calls[what]
}

// deliver hands off hints until no target accepts any more.
func (c *cluster) deliver() {
	for moved := true; moved; {
		moved = false
		for _, n := range c.nodes {
			n.store.mu.Lock()
			hints := maps.Clone(n.store.hints)
			n.store.mu.Unlock()
			for name, object := range hints {
				if object == nil {
					n.store.mu.Lock()
					object = n.store.objects[name.key]
					n.store.mu.Unlock()
				}
				c.mu.Lock()
				away := c.down[name.target] || c.down[n.id]
				c.mu.Unlock()
				if away {
					continue
				}
				var failed error
				if object != nil {
					c.nodes[name.target].serving().Replica().Write(n.id, c.layout.Version(),
						name.key, object,
						false, true, func(_ bool, err error) { failed = err })
				}
				if failed == nil {
					moved = true
					n.store.set(func() {
						if bytes.Equal(n.store.hints[name], hints[name]) {
							delete(n.store.hints, name)
						}
					})
				}
			}
		}
	}
}

// owners gives the nodes that own a key, in order, then the rest.
func (c *cluster) owners(key ring.Key) []*memNode {
	var out []*memNode
	for _, id := range c.layout.PreferenceList(c.layout.Partition(key.Token)) {
		out = append(out, c.nodes[id])
	}
	return out
}

// carry delivers one message: it runs call at the receiver, and then answer with nil or the
// network's error. It calls answer exactly once, no later than the deadline of ctx.
func (n *memNode) carry(ctx context.Context, to ring.NodeID, class string, call func(*memNode), answer func(error)) {
	c := n.cluster
	c.mu.Lock()
	c.calls[class]++
	c.calls[class+" "+string(to)]++
	f, down := (*c.fates.Load())(n.id, to, class), c.down[to] || c.down[n.id]
	c.mu.Unlock()
	switch {
	case f.err != nil:
		answer(f.err)
		return
	case down:
		answer(&netError{health.Unreachable, true})
		return
	case f == fate{}:
		call(c.nodes[to])
		answer(nil)
		return
	}
	limit, ok := ctx.Deadline()
	if !ok {
		limit = time.Now().Add(time.Minute)
	}
	c.group.Go(func() {
		lose := func() {
			time.Sleep(time.Until(limit))
			answer(&netError{health.Timeout, false})
		}
		time.Sleep(f.delay)
		c.mu.Lock()
		gone := c.down[to]
		c.mu.Unlock()
		if f.dropRequest || gone {
			lose()
			return
		}
		call(c.nodes[to])
		if f.twice {
			call(c.nodes[to])
		}
		time.Sleep(f.back)
		if f.dropReply || time.Now().After(limit) {
			lose()
			return
		}
		answer(nil)
	})
}

func (n *memNode) Read(ctx context.Context, to ring.NodeID, layout uint64, key ring.Key, mode message.ReadMode, done func(message.ReadResult, error)) {
	digestOnly := mode.DigestOnly
	class := "read"
	if digestOnly {
		class = "digest"
	}
	var result message.ReadResult
	var failed error
	n.carry(ctx, to, class, func(r *memNode) {
		var ok bool
		result, ok, failed = r.serving().Replica().TryRead(n.id, layout, key, digestOnly)
		if !ok {
			result, failed = r.serving().Replica().Read(n.id, layout, key, mode)
		}
	}, func(err error) {
		if err != nil {
			done(message.ReadResult{}, err)
			return
		}
		result.Object = slices.Clone(result.Object)
		done(result, cross(failed))
	})
}

func (n *memNode) Write(
	ctx context.Context, to ring.NodeID, layout uint64, key ring.Key, object []byte, sync,
	repair bool, done func(bool, error),
) {
	if loses := n.cluster.losesWrite; loses != nil && !repair && loses(n.membership.Layout(), to, key) {
		done(false, message.NewRefusal("the write was lost"))
		return
	}
	object = slices.Clone(object)
	var failed error
	var more bool
	n.carry(ctx, to, "write", func(r *memNode) {
		wait := make(chan error, 1)
		r.serving().Replica().Write(n.id, layout, key, object, sync, repair,
			func(m bool, err error) {
				more = m
				wait <- err
			})
		failed = <-wait
	}, func(err error) { done(more, errors.Join(err, cross(failed))) })
}

// The fake cluster has one region. The simulations in package node test writes to other regions.
func (n *memNode) WriteMultipart(context.Context, ring.NodeID, uint64, ring.Key, peer.Multipart, bool, func(bool, error)) {
	panic("a multipart write within a region")
}

func (n *memNode) WriteBatchMultipart(context.Context, ring.NodeID, uint64, peer.Multipart) ([]byte, error) {
	panic("a multipart batch within a region")
}

// blocking sends a request and waits for the response.
func (n *memNode) blocking(ctx context.Context, to ring.NodeID, class string, call func(*memNode) ([]byte, error)) ([]byte, error) {
	type reply struct {
		b   []byte
		err error
	}
	got := make(chan reply, 1)
	var b []byte
	var failed error
	n.carry(ctx, to, class, func(r *memNode) { b, failed = call(r) }, func(err error) {
		if err != nil {
			got <- reply{nil, err}
			return
		}
		got <- reply{b, cross(failed)}
	})
	select {
	case r := <-got:
		return r.b, r.err
	case <-ctx.Done():
		return nil, &netError{health.Timeout, false}
	}
}

func (n *memNode) Call(ctx context.Context, to ring.NodeID, layout uint64, op peer.Op, request []byte) ([]byte, error) {
	class := op.String()
	return n.blocking(ctx, to, class, func(r *memNode) ([]byte, error) {
		handle := map[string]func(context.Context, ring.NodeID, uint64, []byte) ([]byte, error){
			"lock": r.serving().HandleForwardedWrite, "finish_txn": r.serving().HandleForwardedWrite,
			"coordinate": r.serving().HandleForwardedWrite, "list": r.serving().HandleList,
			"fallback": r.serving().HandleFallback, "write_batch": r.serving().Replica().HandleWriteBatch,
			"read_batch": r.serving().Replica().HandleReadBatch, "prepare": r.serving().Replica().HandlePrepare,
			"forwarded_batch": r.serving().HandleForwardedBatch, "lease": r.serving().linearizable.HandleLeaseUpdate,
		}

		// As in package peer, a large message waits for its memory, and the handler gets that grant.
		const largeMessage = 128 << 10
		memory := r.memory().Replica.NewGrant("")
		defer memory.Release()
		if len(request) > largeMessage && memory.Add(ctx, int64(len(request))) != nil {
			return nil, &netError{health.Timeout, true}
		}
		return handle[class](budget.WithGrant(remoteContext{ctx}, &memory), n.id, layout, slices.Clone(request))
	})
}

func (n *memNode) AwaitLayoutPropagation(ctx context.Context) (silent []string) {
	_, silent = n.AnyNodeEverStoredBucket(ctx, "")
	return silent
}

// AnyNodeEverStoredBucket asks all nodes for keys of a bucket, once they have the settings that
// this one has.
func (n *memNode) AnyNodeEverStoredBucket(ctx context.Context, bucket string) (held bool, silent []string) {
	c, l := n.cluster, n.membership.Layout()
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, m := range l.AllMembers() {
		asking.Go(func() {
			answer, err := n.blocking(ctx, m.ID, "settings", func(r *memNode) ([]byte, error) {
				for settingsOf(r.membership.Layout()) < settingsOf(l) {
					if err := pacing.Sleep(ctx, time.Millisecond); err != nil {
						return nil, err
					}
				}
				if bucket == "" {
					return nil, nil
				}
				has, err := r.serving().HasEverStoredBucket(ctx, bucket)
				if has {
					return []byte{1}, err
				}
				return nil, err
			})
			mu.Lock()
			defer mu.Unlock()
			held = held || len(answer) > 0
			if err != nil || !c.nodes[n.id].membership.Alive(m.ID) {
				silent = append(silent, m.Name)
			}
		})
	}
	asking.Wait()
	slices.Sort(silent)
	return held, silent
}

// ChangeSettings simulates consensus on the settings, which succeeds if a majority of the members
// is reachable. The other nodes learn the result over the network.
func (n *memNode) ChangeSettings(ctx context.Context, change func(now *ring.Layout) ([]byte, error)) error {
	c := n.cluster
	for {
		now, reached := n.membership.Layout(), 0
		c.mu.Lock()
		for _, m := range now.Members() {
			if !c.down[m.ID] && !c.down[n.id] {
				reached++
			}
		}
		c.mu.Unlock()
		if 2*reached <= len(now.Members()) {
			return &request.Error{Code: api.CodeQuorumUnavailable, Outcome: api.NotApplied, Detail: "no majority"}
		}
		settings, err := change(now)
		if err != nil {
			return err
		}
		next, err := now.WithBucketSettings(settings)
		if err != nil {
			return err
		}
		c.mu.Lock()
		newest := c.newest()
		agreed := newest.Revision() < next.Revision()
		if agreed {
			newest = next
		}
		n.hear(newest)
		c.mu.Unlock()
		if !agreed {
			continue
		}
		for _, id := range c.ids {
			if id != n.id {
				n.carry(ctx, id, "layout", func(r *memNode) {
					c.mu.Lock()
					defer c.mu.Unlock()
					r.hear(next)
				}, func(error) {})
			}
		}
		return nil
	}
}

// newest is the layout with the newest settings. The caller holds mu.
func (c *cluster) newest() *ring.Layout {
	var newest *ring.Layout
	for _, id := range c.ids {
		l := c.nodes[id].membership.Layout()
		if newest == nil || l != nil && settingsOf(l) > settingsOf(newest) {
			newest = l
		}
	}
	return newest
}

// hear adopts newer settings. The caller holds the cluster's mu.
func (n *memNode) hear(l *ring.Layout) {
	if own := n.membership.Layout(); own != nil && settingsOf(own) < settingsOf(l) {
		n.membership.layout.Store(own.WithSettingsOf(l))
	}
}

// gossip spreads the newest settings to all reachable nodes.
func (c *cluster) gossip() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.nodes {
		if !c.down[n.id] {
			n.hear(c.newest())
		}
	}
}

func text(s string) request.Value {
	return request.Value{ContentType: vclock.TypeText, Bytes: []byte(s)}
}

// values returns the visible values of an object, sorted.
func values(o vclock.Object) []string {
	var out []string
	for _, s := range o.Siblings {
		if !s.Tombstone {
			out = append(out, string(s.Value))
		}
	}
	slices.Sort(out)
	return out
}

// errorOf checks that err is an *Error with this code.
func errorOf(t testing.TB, err error, code api.Code) *request.Error {
	t.Helper()
	var e *request.Error
	if !errors.As(err, &e) {
		t.Fatalf("got error %v, want one of type *Error with code %s", err, code)
	}
	if e.Code != code {
		t.Fatalf("got code %s (%v), want %s", e.Code, err, code)
	}
	return e
}

// sample makes objects by name: "-" was never written; a, b, c are concurrent first writes; "ab" is
// b over a.
func sample(name string) vclock.Object {
	var o vclock.Object
	if name == "-" {
		return o
	}
	for i, r := range name {
		o, _ = o.Put(vclock.Actor(r), o.Clock, vclock.Sibling{
			Time: uint64(i + 1), Value: []byte(name[:i+1]),
		})
	}
	return o
}

func digestOf(o vclock.Object) uint64 {
	if o.Empty() {
		return 0
	}
	return ring.Digest(vclock.AppendObject(nil, o))
}

// These equal the constants of the circuit breaker in package health.
const (
	silentAfter = 4
	lastRetry   = 2 * time.Second
)

// settingsOf returns the version of a layout's settings.
func settingsOf(l *ring.Layout) uint64 {
	version, _ := l.Settings()
	return version
}

// remoteContext hides the caller's user from a handler, as a real network does.
type remoteContext struct{ context.Context }

func (c remoteContext) Value(key any) any {
	value := c.Context.Value(key)
	if value == request.UserOf(c.Context) {
		return nil
	}
	return value
}

// testRegistry has shorthands for changes that do not depend on the current settings.
type testRegistry struct{ *bucket.Registry }

func (r testRegistry) Set(ctx context.Context, name string, settings request.Bucket) error {
	return r.Update(ctx, name, func(request.Bucket) (request.Bucket, error) { return settings, nil })
}

func (r testRegistry) Reset(ctx context.Context, name string) error {
	return r.Registry.Reset(ctx, name, func(request.Bucket) error { return nil })
}
