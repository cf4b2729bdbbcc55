package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/watch"
	"github.com/rondodb/rondo/httpapi/dynamodb"
	"github.com/rondodb/rondo/httpapi/metrics"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/txn"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// replica is a fake database with a single replica, complete enough for all rules of the API.
// Setting one of its function fields overrides that operation.
type replica struct {
	dynamodb.Coordinator // nil: it stands for the turns, which only the tests with real nodes use

	mu      sync.Mutex
	objects map[ring.Key]vclock.Object
	buckets map[string]request.Bucket
	time    uint64
	layout  atomic.Pointer[ring.Layout] // known when formed is closed
	changes *watch.Source
	formed  chan struct{}

	backupInterval time.Duration

	get func(context.Context, ring.Key, quorum.ReadOptions) (quorum.ReadResult, error)
	put func(context.Context, ring.Key, request.Value,
		quorum.WriteOptions) (quorum.WriteResult, error)
	explain  func(context.Context, ring.Key) (quorum.Explanation, error)
	transact func(txn.Request) (txn.Result, error)
	set      func(string, request.Bucket) error
	ready    func() (bool, string)
	repair   func(context.Context, int, func(api.RepairProgress)) error
	paused   bool
}

func newReplica(t testing.TB) *replica {
	t.Helper()
	return replicaOf(t, 3)
}

// replicaOf returns a replica in a ring of n members.
func replicaOf(t testing.TB, n int) *replica {
	t.Helper()
	var members []ring.Member
	for i := range n {
		members = append(members, ring.Member{
			ID: ring.NodeID(strings.Repeat(fmt.Sprint(i), 32)), Name: fmt.Sprintf("n%d", i+1),
			Weight: 1,
		})
	}
	layout, err := ring.NewLayout("cluster-under-test", 16, members)
	require.NoError(t, err)
	formed := make(chan struct{})
	close(formed)
	f := &replica{
		objects: map[ring.Key]vclock.Object{}, buckets: map[string]request.Bucket{},
		time: 1_700_000_000_123_456_789, formed: formed,
		changes: watch.NewSource(),
	}
	f.layout.Store(layout)
	return f
}

// hub returns a hub that is notified of the writes to the replica.
func (f *replica) hub(t testing.TB) *watch.Hub {
	t.Helper()
	peers := hubPeers{f, f.layout.Load()}
	h := watch.New(watch.Config{
		Source: f.changes, Peers: peers, Membership: peers,
		Buckets: peers, Region: f.Region,
	})
	t.Cleanup(h.Close)
	return h
}

func (f *replica) ReadyWithoutQuorum() bool { return f.layout.Load() != nil }

func (f *replica) Region() string { return ring.DefaultRegion }

func (hubPeers) OutOfService() bool { return false }

// hubPeers are the members of the replica's first ring. They all report the same changes.
type hubPeers struct {
	f      *replica
	layout *ring.Layout
}

func (hubPeers) Resolve(name string) (string, request.Bucket) { return name, request.DefaultBucket }

func (p hubPeers) Self() ring.NodeID    { return p.layout.Members()[0].ID }
func (p hubPeers) Layout() *ring.Layout { return p.layout }

func (p hubPeers) Call(ctx context.Context, to ring.NodeID, _ uint64, _ peer.Op, request []byte) ([]byte, error) {
	// One source plays all nodes, and would otherwise hold only one of their polls.
	return p.f.changes.Handle(ctx, to, request)
}

const testActor vclock.Actor = 0xa1

func (f *replica) receipt(w int) api.Receipt {
	return api.Receipt{
		N: 3, Required: w, Acked: w, Durable: w, Replied: w, Agreed: true, Ring: 1,
		Coordinator: "n1",
	}
}

func (f *replica) Get(ctx context.Context, key ring.Key, o quorum.ReadOptions) (quorum.ReadResult, error) {
	if f.get != nil {
		return f.get(ctx, key, o)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.settingsOf(key.Bucket).Linearizable {
		if o.R != request.Unset || o.Sloppy == quorum.Yes {
			return quorum.ReadResult{}, notAMajority
		}
		o.Session = nil
	}
	object := shown(f.objects[key])
	if o.Session != nil && !object.Clock.Covers(o.Session.Clock) {
		return quorum.ReadResult{}, &request.Error{
			Code:   api.CodeQuorumTimeout,
			Detail: "no reachable replica has seen everything that the context covers", N: 3,
			Required: 2, Acked: 3,
		}
	}
	return quorum.ReadResult{Object: object, Receipt: f.full(f.receipt(2), o.FullReceipt)}, nil
}

// shown returns an object as readers see it, with expired values as tombstones.
func shown(o vclock.Object) vclock.Object {
	o.Siblings = slices.Clone(o.Siblings)
	for i, s := range o.Siblings {
		if s.Expiry != 0 && s.Expiry <= uint64(time.Now().UnixNano()) {
			o.Siblings[i] = vclock.Sibling{Dot: s.Dot, Time: s.Time, Tombstone: true}
		}
	}
	return o
}

func (f *replica) full(r api.Receipt, full bool) api.Receipt {
	if full {
		r.Replicas = []api.ReplicaReceipt{
			{Replica: api.Replica{Node: "n1", Role: "owner", OK: true, MS: 1.234}, Durable: true},
			{Replica: api.Replica{Node: "n2", Role: "owner", Error: "no answer in time"}},
		}
	}
	return r
}

func (f *replica) Batch(ctx context.Context, reads []quorum.Read, writes []quorum.Write, _ *budget.Grant) error {
	for i := range reads {
		if r := &reads[i]; r.Err == nil {
			r.Result, r.Err = f.Get(ctx, r.Key, r.Options)
		}
	}
	for i := range writes {
		w := &writes[i]
		_, settings := registry{f}.Resolve(w.Key.Bucket)
		if w.Err == nil && w.Value.Patch && !settings.Linearizable {
			w.Err = &request.Error{
				Code: api.CodeInvalidArgument, Detail: "no bucket merges", Outcome: api.NotApplied,
			}
		}
		if w.Err == nil {
			w.Result, w.Err = f.Put(ctx, w.Key, w.Value, w.Options)
		}
	}
	return nil
}

func (f *replica) Put(ctx context.Context, key ring.Key, v request.Value, o quorum.WriteOptions) (quorum.WriteResult, error) {
	if f.put != nil {
		return f.put(ctx, key, v, o)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.settingsOf(key.Bucket).Linearizable {
		return f.change(key, v, o)
	}
	old := f.objects[key]
	var seen vclock.Context
	switch {
	case o.Context != nil:
		seen = *o.Context
	case !o.EmptyContext:
		seen = old.Context()
	}
	if len(old.Siblings) >= 100 && o.EmptyContext {
		c := old.Context()
		return quorum.WriteResult{}, &request.Error{
			Code: api.CodeTooManySiblings, Detail: "100 siblings", Outcome: api.NotApplied,
			Context: &c,
		}
	}
	f.time = max(f.time, seen.Time) + 1
	s := vclock.Sibling{Tombstone: v.Delete}
	if ttl := cmp.Or(v.TTL, f.settingsOf(key.Bucket).TTL); ttl > 0 && !v.Delete {
		f.time = max(f.time, uint64(time.Now().UnixNano()))
		s.Expiry = f.time + uint64(ttl)
	}
	s.Expiry = cmp.Or(v.Expiry, s.Expiry)
	s.Time = f.time
	if !v.Delete {
		s.ContentType, s.Value = strings.Clone(v.ContentType), bytes.Clone(v.Bytes)
	}
	object, dot := old.Put(testActor, seen.Clock, s)
	if f.buckets[key.Bucket].LWW {
		object = object.KeepNewestSibling()
	}
	f.objects[ring.Key{
		Bucket: strings.Clone(key.Bucket), Name: strings.Clone(key.Name), Token: key.Token,
	}] = object
	f.changes.RecordChange(key.Bucket, key.Name)
	w := 2
	if o.W > 0 {
		w = int(o.W)
	}
	result := quorum.WriteResult{
		Context: seen.With(dot, s.Time), Dot: dot, Expiry: s.Expiry,
		Receipt: f.full(f.receipt(w), o.FullReceipt),
	}
	if o.ReturnValue {
		result.Object = shown(object)
	}
	return result, nil
}

// notAMajority is the error for options that a linearizable bucket does not support.
var notAMajority = &request.Error{
	Code: api.CodeInvalidArgument, Detail: "always a majority", Outcome: api.NotApplied,
}

// change implements Put for a linearizable bucket. The caller holds mu.
func (f *replica) change(key ring.Key, v request.Value, o quorum.WriteOptions) (quorum.WriteResult, error) {
	if o.W != request.Unset || o.DW != request.Unset || o.Sloppy == quorum.Yes {
		return quorum.WriteResult{}, notAMajority
	}
	c := register.Change{ID: o.ID, Apply: func(old *vclock.Sibling) (s vclock.Sibling, err error) {
		s.Tombstone = v.Delete
		if v.Delete {
			return s, nil
		}
		s.ContentType, s.Value = strings.Clone(v.ContentType), bytes.Clone(v.Bytes)
		if v.Patch {
			present := []byte("{}")
			if old != nil {
				present = old.Value
			}
			s.Value, err = document.PatchJSON(present, v.Bytes)
		}
		if v.TTL > 0 {
			s.Expiry = uint64(time.Now().UnixNano()) + uint64(v.TTL)
		}
		return s, err
	}}
	if o.EmptyContext {
		c.Condition = register.IfAbsent
	} else if o.MustExist {
		c.Condition = register.IfExists
	} else if o.Context != nil {
		c.Condition, c.Revision = register.IfMatch, o.Context.Time
	}
	now := uint64(time.Now().UnixNano())
	object, result, err := register.ApplyChange(f.objects[key], register.FirstBallot(1), now, 0, c)
	if errors.Is(result.Err, document.ErrNotObject) {
		err = &request.Error{
			Code: api.CodeConflict, Detail: "no object", Outcome: api.NotApplied,
		}
	}
	if errors.Is(err, register.ErrForgotten) {
		err = &request.Error{
			Code: api.CodeOutcomeExpired, Detail: "forgotten", Outcome: api.NotApplied,
		}
	}
	err = cmp.Or(err, result.Err)
	if err != nil {
		return quorum.WriteResult{}, err
	}
	f.objects[ring.Key{
		Bucket: strings.Clone(key.Bucket), Name: strings.Clone(key.Name), Token: key.Token,
	}] = object
	revision := vclock.RevisionContext(result.Revision)
	if result.ConditionFailed {
		e := &request.Error{
			Code: api.CodePreconditionFailed, Detail: "not so", Outcome: api.NotApplied,
		}
		if object.CountValues() > 0 {
			e.Context = &revision
		}
		return quorum.WriteResult{}, e
	}
	out := quorum.WriteResult{
		Context: revision, Dot: object.Siblings[0].Dot, Expiry: object.Siblings[0].Expiry,
		Replayed: result.Replayed, Receipt: f.full(f.receipt(2), o.FullReceipt),
	}
	if o.ReturnValue {
		out.Object = object
	}
	return out, nil
}

func (f *replica) List(_ context.Context, bucket string, o quorum.ListOptions) (quorum.ListPage, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	refuse := func(why string) (quorum.ListPage, error) {
		return quorum.ListPage{}, &request.Error{Code: api.CodeInvalidArgument, Detail: why}
	}
	delimiter := f.settingsOf(bucket).Group
	group := delimiter != "" && strings.Contains(o.Prefix, delimiter)
	switch {
	case o.By != "" && !slices.Contains(fields.SplitDefinitions(f.settingsOf(bucket).Index), o.By):
		return refuse("the bucket has no such index")
	case o.By == "" && len(o.Is) > 0:
		return refuse("is= needs by=")
	case o.By != "", !group && o.From+o.To == "" && !o.Reverse:
	case delimiter == "":
		return refuse("the bucket has no key groups")
	case !group:
		return refuse("the prefix must contain the delimiter")
	}
	ranges, err := (&fields.Query{By: o.By, Is: o.Is, From: o.From, To: o.To}).Ranges()
	if err != nil {
		return refuse(err.Error())
	}
	found := map[string]string{} // keys by what orders them
	for k, object := range f.objects {
		rest, ok := strings.CutPrefix(k.Name, o.Prefix)
		if k.Bucket != bucket || !ok || shown(object).CountValues() == 0 {
			continue
		}
		if o.By == "" && rest >= o.From && (o.To == "" || rest < o.To) {
			found[k.Name] = k.Name
		}
		search := fields.Search{Index: fields.Index{Fields: o.By}, Ranges: ranges, Reverse: o.Reverse}
		if entry := search.FirstEntry(k.Name, shown(object)); entry != "" && o.By != "" {
			found[entry] = k.Name
		}
	}
	names := slices.Sorted(maps.Keys(found))
	if o.Reverse {
		slices.Reverse(names)
	}
	if o.Cursor != "" {
		after, err := base64.RawURLEncoding.DecodeString(o.Cursor)
		if err != nil {
			return quorum.ListPage{},
				&request.Error{Code: api.CodeInvalidArgument, Detail: "this is not a cursor"}
		}
		i := 0
		for i < len(names) && (names[i] <= string(after)) != o.Reverse || i < len(names) &&
			names[i] == string(after) {
			i++
		}
		names = names[i:]
	}
	var page quorum.ListPage
	if group || o.By != "" {
		page.Receipt = &api.Receipt{
			N: 3, Required: 2, Replied: 2, Agreed: true, Ring: 1, Coordinator: "n1",
		}
	}
	if len(names) > o.Limit {
		names = names[:o.Limit]
		page.Cursor = base64.RawURLEncoding.EncodeToString([]byte(names[len(names)-1]))
	}
	for _, at := range names {
		page.Keys = append(page.Keys, found[at])
		if o.Values {
			page.Objects = append(page.Objects, shown(f.objects[ring.NewKey(bucket, found[at])]))
		}
	}
	return page, nil
}

func (f *replica) Explain(ctx context.Context, key ring.Key, _ *budget.Grant) (quorum.Explanation, error) {
	if f.explain != nil {
		return f.explain(ctx, key)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	object := f.objects[key]
	e := quorum.Explanation{
		Partition: f.layout.Load().Partition(key.Token), Token: key.Token, Ring: 1,
		Bucket: f.settingsOf(key.Bucket), Owners: 3, Preference: []string{"n1", "n2", "n3"},
	}
	for _, name := range e.Preference {
		e.Replicas = append(e.Replicas, quorum.ReplicaState{
			ReplicaReceipt: api.ReplicaReceipt{Replica: api.Replica{
				Node: name, Role: "owner",
				OK: true,
			}},
			Found: !object.Empty(), Object: object,
			Digest: ring.Digest(vclock.AppendObject(nil, object)),
		})
	}
	return e, nil
}

// settingsOf returns the settings of a bucket. The caller holds mu.
func (f *replica) settingsOf(bucket string) request.Bucket {
	if b, ok := f.buckets[bucket]; ok {
		return b
	}
	return request.DefaultBucket
}

// registry adapts a replica to kv.Buckets.
type registry struct{ f *replica }

func (s registry) Resolve(bucket string) (string, request.Bucket) {
	s.f.mu.Lock()
	defer s.f.mu.Unlock()
	return bucket, s.f.settingsOf(bucket)
}

// Histories is empty, because the tests of history need real nodes.
func (registry) RestoreHistory(context.Context, string, uint64, uint64) error { return nil }

func (registry) Histories() map[string]ring.History { return nil }

func (r registry) KeptHistory(id string) (ring.History, bool) {
	history, isKept := r.Histories()[id]
	return history, isKept
}

func (s registry) All() map[string]request.Bucket {
	s.f.mu.Lock()
	defer s.f.mu.Unlock()
	return maps.Clone(s.f.buckets)
}

func (s registry) Set(_ context.Context, bucket string, b request.Bucket) error {
	if s.f.set != nil {
		return s.f.set(bucket, b)
	}
	if b.Linearizable && (b.LWW || b.Merge) {
		return request.Reject(api.CodeInvalidArgument, `also set "resolve":"siblings"`)
	}
	if b.Linearizable && (b.Sloppy || b.R != request.Quorum || b.W != request.Quorum || b.DW != request.Quorum) {
		return notAMajority
	}
	if b.Merge && strings.Contains(b.Index, ",") {
		return &request.Error{
			Code: api.CodeInvalidArgument, Detail: "one member", Outcome: api.NotApplied,
		}
	}
	s.f.mu.Lock()
	defer s.f.mu.Unlock()
	if have := s.f.settingsOf(bucket); b.N != have.N || b.Group != have.Group ||
		b.Linearizable != have.Linearizable {
		for k := range s.f.objects {
			if k.Bucket == bucket {
				return &request.Error{
					Code: api.CodeConflict, Detail: "the bucket holds keys",
					Outcome: api.NotApplied,
				}
			}
		}
	}
	s.f.buckets[strings.Clone(bucket)] = b
	return nil
}

func (s registry) Drop(ctx context.Context, bucket string, check func(request.Bucket) error) error {
	_, current := s.Resolve(bucket)
	if err := check(current); err != nil {
		return err
	}

	s.f.mu.Lock()
	for key := range s.f.objects {
		if key.Bucket == bucket {
			delete(s.f.objects, key)
		}
	}
	s.f.mu.Unlock()
	return s.Reset(ctx, bucket, check)
}

func (s registry) Update(ctx context.Context, bucket string, update func(request.Bucket) (request.Bucket, error)) error {
	_, current := s.Resolve(bucket)
	updated, err := update(current)
	if err != nil {
		return err
	}
	return s.Set(ctx, bucket, updated)
}

func (s registry) Reset(ctx context.Context, bucket string, check func(request.Bucket) error) error {
	_, current := s.Resolve(bucket)
	if err := check(current); err != nil {
		return err
	}
	if err := s.Set(ctx, bucket, request.DefaultBucket); err != nil {
		return err
	}
	s.f.mu.Lock()
	defer s.f.mu.Unlock()
	delete(s.f.buckets, bucket)
	return nil
}

// Node.

func (f *replica) Ready() (bool, string) {
	if f.ready != nil {
		return f.ready()
	}
	return true, ""
}

func (f *replica) Layout() *ring.Layout {
	select {
	case <-f.formed:
		return f.layout.Load()
	default:
		return nil
	}
}

func (f *replica) OutOfService() bool { return false }

func (f *replica) NeedsUpgrade() bool { return false }

func (f *replica) Formed() <-chan struct{} { return f.formed }

func (f *replica) ReadOnlyReason() string { return ring.ReadOnlyReason(f.Layout()) }

func (f *replica) Survey(context.Context, time.Duration) (api.Cluster, []api.Impairment, []api.Warning) {
	return f.Cluster(), []api.Impairment{}, []api.Warning{{Code: api.WarningUDPBlocked, Nodes: []string{"n1"}, Message: "UDP is blocked."}}
}

func (f *replica) Cluster() api.Cluster {
	v := api.Cluster{Name: "test", Ring: 1, Regions: []api.Region{}}
	for _, m := range f.layout.Load().Members() {
		v.Members = append(v.Members, api.Member{
			Name: m.Name, ID: string(m.ID), HTTP: "127.0.0.1:1", Peer: "127.0.0.1:2",
			Gossip: "127.0.0.1:3",
			Weight: 1, State: "member", Health: "alive", Partitions: 16, Version: "test",
		})
	}
	return v
}

func (f *replica) Status() api.Node {
	return api.Node{
		Name: "n1", ID: strings.Repeat("0", 32), Cluster: "test", Ring: 1, Retired: 1,
		HTTP: "127.0.0.1:1", Peer: "127.0.0.1:2", Gossip: "127.0.0.1:3", Weight: 1, Version: "test",
		Incarnation: "00000000000000a1", Ready: true, UptimeS: 1.5, Partitions: 16,
		Histories:   map[string]api.HistorySize{"b": {Versions: 2, Bytes: 300}},
		LargeGroups: []api.LargeGroup{{Bucket: "b", Group: "alice", Keys: 2_000_000, Bytes: 1 << 30}},

		Losses: []string{},
		Hints:  f.Hints().Targets, Repair: api.Repair{MaxSyncAgeS: 12.5, NeverInSync: 1},
		Disk: api.Disk{
			FreeBytes: 1 << 30, TotalBytes: 8 << 30, ReserveBytes: 1 << 28,
		}, Tombstones: f.Tombstones().TombstonesSummary,
	}
}

// replicaMetrics defines what replica.Metrics sends.
var replicaMetrics = []metrics.Definition{
	metrics.Membership.Gauge("rondo_ring_version", "Ring version."),
	metrics.Peers.Counter("rondo_peer_dials_total", "Connection attempts."),
	metrics.Membership.Gauge("rondo_ready", "Readiness."),
	metrics.RingChanges.Gauge("rondo_ring_phase_seconds", "Age of the phase."),
	metrics.Storage.Histogram("rondo_store_fsync_seconds", "Latency of fsync."),
}

func (f *replica) Metrics(send func(name string, value any, labels ...string)) {
	send("rondo_ring_version", 7)
	send("rondo_peer_dials_total", uint64(3), "peer", "n1", "class", "read")
	send("rondo_peer_dials_total", uint64(4), "peer", "n2", "class", "read")
	send("rondo_ready", true)
	send("rondo_ring_phase_seconds", 1500*time.Millisecond)
	send("rondo_store_fsync_seconds", metrics.DurationHistogram{
		Bounds: []time.Duration{time.Millisecond, time.Second}, Counts: []uint64{3, 2, 1}, Count: 6,
		Sum: 5 * time.Second,
	})
}

func (f *replica) Partitions() []api.MerkleTree {
	age := 3.5
	return []api.MerkleTree{
		{Partition: 0, N: 3, Root: "00000000000000ff", SyncAgeS: &age, Peers: []api.PeerSync{{Node: "n2", SyncAgeS: &age}, {Node: "n3", SyncAgeS: &age}}, Synced: true},
		{Partition: 7, N: 3, Root: "0000000000000000", Peers: []api.PeerSync{{Node: "n2", Error: "no answer in time"}}},
	}
}

func (f *replica) Hints() api.Hints {
	f.mu.Lock()
	defer f.mu.Unlock()
	return api.Hints{Paused: f.paused, Known: true, Targets: []api.HintSummary{
		{Target: "n2", ID: strings.Repeat("1", 32), Count: 3, Bytes: 300, OldestS: 12.5, Delivered: 7, Rate: 1.5, Error: "not alive", DivergentPartitions: 2},
	}}
}

func (f *replica) Buckets(int) ([]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	names := map[string]bool{}
	for key := range f.objects {
		names[key.Bucket] = true
	}
	return slices.Sorted(maps.Keys(names)), nil
}

func (*replica) History(context.Context, ring.Key, uint64, int, quorum.ReadOptions) (quorum.HistoryPage, error) {
	return quorum.HistoryPage{}, errNoHistory
}

func (*replica) AwaitPast(context.Context, string, uint64) error { return errNoHistory }

var errNoHistory = request.Reject(api.CodeInvalidArgument, "the bucket keeps no history")

func (f *replica) BucketNames(context.Context) ([]string, error) { return f.Buckets(0) }

func (f *replica) BucketSizes(context.Context) (map[string]api.BucketSize, map[string]api.HistorySize) {
	f.mu.Lock()
	defer f.mu.Unlock()
	sizes := map[string]api.BucketSize{}
	for key, object := range f.objects {
		if sum := sizes[key.Bucket]; shown(object).CountValues() > 0 {
			sizes[key.Bucket] = api.BucketSize{Keys: sum.Keys + 1}
		}
	}
	return sizes, nil
}

func (f *replica) AcceptLoss(loss string) error { return problem.Invalid("no loss %s", loss) }

func (f *replica) PauseHints(paused bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.paused = paused
}

func (f *replica) Tombstones() api.Tombstones {
	age := 60.0
	return api.Tombstones{
		TombstonesSummary: api.TombstonesSummary{
			Waiting: 5, OldestS: 90,
			BlockedBy: "n3 is not alive",
		},
		Collected: 11, Refused: 1,
		Partitions: []api.TombstonesPartition{
			{Partition: 3, N: 3, WatermarkS: &age, TombstonesSummary: api.TombstonesSummary{
				Waiting: 5, OldestS: 90, BlockedBy: "n3 is not alive",
			}},
		},
	}
}

func (f *replica) Repair(ctx context.Context, partition int, progress func(api.RepairProgress)) error {
	if f.repair != nil {
		return f.repair(ctx, partition, progress)
	}
	total := f.layout.Load().Partitions()
	if partition >= 0 {
		total = 1
	}
	progress(api.RepairProgress{
		Peer: "n2", Partitions: total, Total: total, Different: 1, Sent: 2, Received: 3, Read: 5,
		Bytes: 900, Seconds: .25,
	})
	progress(api.RepairProgress{
		Partitions: total, Total: total, Different: 1, Sent: 2, Received: 3, Read: 5, Bytes: 900,
		Seconds: .5, Done: true, OK: true,
	})
	return nil
}

// serve runs a server on a loopback socket, with its connection limits in effect.
func serve(t testing.TB, f *replica, change func(*Config)) (url string, s *Server) {
	t.Helper()
	return serveOn(t, httptest.NewUnstartedServer(nil).Listener, f, change)
}

func newServer(t testing.TB, f *replica, change func(*Config)) *Server {
	t.Helper()
	config := Config{
		Coordinator: f, Transactions: f, Buckets: registry{f}, Node: f, Ring: &fakeRing{f: f},
		Watchers: f.hub(t), Version: "test", Anonymous: auth.Admin,
		Metrics: metrics.New(nil, replicaMetrics...),
	}
	if change != nil {
		change(&config)
	}
	s, err := New(config)
	require.NoError(t, err)
	return s
}

func serveOn(t testing.TB, l net.Listener, f *replica, change func(*Config)) (url string, s *Server) {
	t.Helper()
	s = newServer(t, f, change)
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		assert.NoError(t, s.Shutdown(ctx))
		assert.NoError(t, <-done)
	})
	return "http://" + l.Addr().String(), s
}

func (f *replica) Digests(context.Context, string, request.Level, []int) (api.Digests, error) {
	return api.Digests{}, nil
}
