package quorum

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/artifacts"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// TestListingHistories checks that listings, range queries and searches reflect every acknowledged
// write while the ring changes again and again. Odd seeds also crash nodes.
//
// Random delays do not find bugs here, because two quorums overlap in a joint phase. A listing misses a
// key only if no more than a quorum has it, a new owner is scanned before it receives the key, and a
// former owner after it has deleted it. The faults aim at that.
func TestListingHistories(t *testing.T) {
	for name, settings := range map[string]request.Bucket{
		"siblings":     {N: 3},
		"lww":          {N: 3, LWW: true},
		"linearizable": {N: 3, Linearizable: true},
		"one replica":  {N: 1},
	} {
		t.Run(name, func(t *testing.T) {
			var listed, failed int
			seeds := effort.PickNightly(effort.Pick[uint64](2, 10), 200)
			playSeeds(t, seeds, func(seed uint64, files artifacts.Files) {
				history := runListStorm(t, settings, seed, files)
				assert.Empty(t, history.violations, "seed %d", seed)
				listed += history.listed
				failed += history.failed
			})
			t.Logf("%d listings were checked, and %d failed", listed, failed)
			assert.Greater(t, listed, failed, "too few listings succeeded to show anything")
		})
	}
}

const (
	listStormBucket  = "storm"
	listStormGroups  = 4
	listStormChanges = 6
	listStormWriters = 3
	listStormReaders = 8

	// maxScanDelay is long enough for a ring change to end, and for former owners to delete their data.
	maxScanDelay = 1500 * time.Millisecond
)

// listStorm is one random history of listings. Its mover changes the ring.
type listStorm struct {
	*mover
	history *listHistory
	over    atomic.Bool
}

func runListStorm(t *testing.T, settings request.Bucket, seed uint64, files artifacts.Files) *listHistory {
	settings.R = request.Quorum
	settings.W = request.Quorum
	settings.DW = request.Quorum
	settings.Group = "/"
	settings.Index = "t"
	history := &listHistory{keys: map[string]*keyHistory{}}
	files["history.txt"] = history.save

	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 6)
		defer c.close()
		files["log.txt"] = c.saveLog
		// A lost member would keep its old ring, and fail all listings that it coordinates.
		changes := ringStorm{n: settings.N, linear: settings.Linearizable, noLosses: true}
		m, layout := newMover(t, c, changes, seed, listStormBucket, settings)
		s := &listStorm{mover: m, history: history}
		s.injectFaults()

		var clients sync.WaitGroup
		for writer := range listStormWriters {
			clients.Go(func() { s.writeKeys(writer) })
		}
		for range listStormReaders {
			clients.Go(s.listKeys)
		}
		if seed%2 == 1 {
			clients.Go(s.crashNodes)
		}

		for range listStormChanges {
			layout = m.change(layout, &ringResult{})
			m.pause(maxScanDelay)
		}
		s.over.Store(true)
		clients.Wait()
		m.group.Wait()
	})
	return history
}

// injectFaults delays scans on the network and in the stores, and loses writes.
func (s *listStorm) injectFaults() {
	s.c.setFates(func(from, to ring.NodeID, class string) fate {
		f := fate{delay: time.Duration(1+s.intn(4000)) * time.Microsecond}
		if class == "list" {
			f.delay += s.scanDelay(s.c.nodes[from].membership.Layout(), to)
		}
		return f
	})
	for _, n := range s.c.nodes {
		n.store.beforeScan = func() { time.Sleep(s.scanDelay(n.membership.Layout(), n.id)) }
	}

	// During the transfer, most writes reach only a quorum of the owners. Some must get through, because the
	// transfer of a register may wait for its leader to write it again.
	s.c.losesWrite = func(layout *ring.Layout, to ring.NodeID, key ring.Key) bool {
		owners := layout.Owners(layout.Partition(key.Token), s.storm.n)
		inQuorum := slices.Contains(owners[:len(owners)/2+1], to)
		return layout.Phase() == ring.Transferring && !inQuorum && s.intn(5) > 0
	}
}

// scanDelay holds back some scans of a node that is about to give up a partition.
func (s *listStorm) scanDelay(layout *ring.Layout, node ring.NodeID) time.Duration {
	if layout.Phase() != ring.Joint || s.intn(3) > 0 {
		return 0
	}
	for partition := range layout.Partitions() {
		keeps := slices.Contains(layout.OwnersAfterChange(partition, s.storm.n), node)
		if layout.Owns(node, partition, s.storm.n) && !keeps {
			return maxScanDelay/3 + rand.N(2*maxScanDelay/3)
		}
	}
	return 0
}

func (s *listStorm) crashNodes() {
	for !s.over.Load() {
		s.pause(time.Second)
		s.crash(s.randomNode())
	}
}

func (s *listStorm) randomNode() *memNode { return s.c.node(1 + s.intn(len(s.c.ids))) }

// awaitPhase returns once a node is in a phase of a ring change, and occasionally earlier.
func (s *listStorm) awaitPhase(phase ring.Phase) {
	for {
		s.pause(20 * time.Millisecond)
		if s.randomNode().membership.Layout().Phase() == phase || s.intn(100) == 0 {
			return
		}
	}
}

// call runs a request on a random node.
func (s *listStorm) call(run func(context.Context, *Coordinator) error) error {
	ctx, cancel := context.WithTimeout(s.ctx, 10*time.Second)
	defer cancel()
	node := s.randomNode()
	coordinator := node.serving()
	err := run(ctx, coordinator)
	if node.serving() != coordinator {
		return errCrashed
	}
	return err
}

// writeKeys writes and deletes keys that no other client writes, mostly during transfers.
func (s *listStorm) writeKeys(writer int) {
	names := make([]string, 2*listStormGroups)
	for i := 0; !s.over.Load(); i++ {
		s.awaitPhase(ring.Transferring)
		slot := s.intn(len(names))
		if names[slot] == "" {
			names[slot] = fmt.Sprintf("g%d/%d.%d", slot%listStormGroups, writer, i)
		}

		name := names[slot]
		number, isDelete := s.history.beginWrite(name, s.intn(3) > 0)
		value := request.Value{Delete: true}
		if !isDelete {
			value = object(fmt.Sprintf(`{"t":1,"write":%d}`, number))
		}
		err := s.call(func(ctx context.Context, c *Coordinator) error {
			_, err := c.Put(ctx, ring.NewKey(listStormBucket, name), value, WriteOptions{})
			return err
		})
		if known := s.history.endWrite(name, number, err); !known {
			names[slot] = "" // the write may still arrive, and could overtake a later one
		}
	}
}

// listKeys runs listings of all kinds, mostly in joint phases.
func (s *listStorm) listKeys() {
	for !s.over.Load() {
		s.awaitPhase(ring.Joint)
		options := ListOptions{Limit: []int{5, 100}[s.intn(2)], Values: s.intn(3) == 0}
		switch s.intn(3) {
		case 0:
			options.Prefix = fmt.Sprintf("g%d/", s.intn(listStormGroups))
			options.Reverse = s.intn(2) == 0
		case 1:
			options.By = "t"
			options.Reverse = s.intn(2) == 0
		}

		listing := s.history.beginListing(options)
		all, err := s.listAllPages(options)
		s.history.endListing(listing, all, err)
	}
}

// listAllPages requests each page from another node, and concatenates them.
func (s *listStorm) listAllPages(options ListOptions) (all ListPage, err error) {
	for {
		var page ListPage
		err = s.call(func(ctx context.Context, c *Coordinator) (err error) {
			page, err = c.List(ctx, listStormBucket, options)
			return err
		})
		all.Keys = append(all.Keys, page.Keys...)
		all.Objects = append(all.Objects, page.Objects...)
		if err != nil || page.Cursor == "" {
			return all, err
		}
		options.Cursor = page.Cursor
	}
}

// listHistory records the writes of a listStorm, and checks its listings against them. It is safe for
// concurrent use.
type listHistory struct {
	mu         sync.Mutex
	keys       map[string]*keyHistory
	lines      strings.Builder
	violations []string
	listings   int // begun
	listed     int
	failed     int
}

// keyHistory holds the writes to one key, which never overlap. Write 0 is the initial absence.
type keyHistory struct {
	writes []keyWrite
	acked  int // the last acknowledged write
}

type keyWrite struct {
	isDelete   bool
	notApplied bool
}

// openListing is a listing in progress.
type openListing struct {
	number int
	acked  map[string]int // for the keys that it covers, the last write acknowledged before it began
}

// What a listing shows of a key, if not the number of a write.
const (
	shownAbsent       = -1
	shownWithoutValue = -2
)

// recordf adds a line to the history. The caller holds mu.
func (h *listHistory) recordf(format string, args ...any) {
	fmt.Fprintln(&h.lines, time.Now().Format("04:05.000000"), fmt.Sprintf(format, args...))
}

func (h *listHistory) save(w io.Writer) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	_, err := io.WriteString(w, h.lines.String())
	return err
}

// beginWrite returns the number of the next write to a key. It is a delete if that is preferred, and
// the key has a value.
func (h *listHistory) beginWrite(name string, preferDelete bool) (number int, isDelete bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	key := h.keys[name]
	if key == nil {
		key = &keyHistory{writes: []keyWrite{{isDelete: true}}}
		h.keys[name] = key
	}
	number = len(key.writes)
	isDelete = preferDelete && !key.writes[key.acked].isDelete
	key.writes = append(key.writes, keyWrite{isDelete: isDelete})
	h.recordf("write %d of %s begins: delete=%v", number, name, isDelete)
	return number, isDelete
}

// endWrite records the result of a write, and reports whether its outcome is known.
func (h *listHistory) endWrite(name string, number int, err error) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.recordf("write %d of %s ends: error=%v", number, name, err)
	key := h.keys[name]
	if err == nil {
		key.acked = number
		return true
	}
	refusal, ok := errors.AsType[*request.Error](err)
	key.writes[number].notApplied = ok && refusal.Outcome == api.NotApplied
	return key.writes[number].notApplied
}

func (h *listHistory) beginListing(options ListOptions) openListing {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.listings++
	listing := openListing{number: h.listings, acked: map[string]int{}}
	for name, key := range h.keys {
		if strings.HasPrefix(name, options.Prefix) {
			listing.acked[name] = key.acked
		}
	}
	h.recordf("listing %d begins: prefix=%q by=%q reverse=%v limit=%d values=%v", listing.number, options.Prefix, options.By, options.Reverse, options.Limit, options.Values)
	return listing
}

// endListing checks that a listing shows each key once, as the last write acknowledged before the
// listing or a later write has left it.
func (h *listHistory) endListing(listing openListing, all ListPage, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil {
		h.failed++
		h.recordf("listing %d fails: %v", listing.number, err)
		return
	}
	h.listed++

	shown := map[string]int{}
	for i, name := range all.Keys {
		if _, twice := shown[name]; twice {
			h.violationf("listing %d has %s twice", listing.number, name)
		}
		shown[name] = shownWithoutValue
		if len(all.Objects) > 0 {
			shown[name] = h.newestWrite(all.Objects[i])
		}
	}
	h.recordf("listing %d ends: %v", listing.number, shown)

	for _, name := range slices.Sorted(maps.Keys(listing.acked)) {
		write, found := shown[name]
		if !found {
			write = shownAbsent
		}
		acked := listing.acked[name]
		if !h.keys[name].mayShow(write, acked) {
			h.violationf("listing %d began after write %d of %s was acknowledged: listed=%v write=%d", listing.number, acked, name, found, write)
		}
	}
}

// violationf records a wrong response. The caller holds mu.
func (h *listHistory) violationf(format string, args ...any) {
	h.violations = append(h.violations, fmt.Sprintf(format, args...))
	h.recordf("VIOLATION: "+format, args...)
}

// newestWrite returns the number of the last write among the values of an object. The caller holds mu.
func (h *listHistory) newestWrite(o vclock.Object) (newest int) {
	for _, value := range values(o) {
		var fields struct{ Write int }
		if err := json.Unmarshal([]byte(value), &fields); err != nil {
			h.violationf("nobody has written the value %q", value)
		}
		newest = max(newest, fields.Write)
	}
	return newest
}

// mayShow reports whether the write with the number oldest, or a later one, explains what a listing shows.
func (k *keyHistory) mayShow(shown, oldest int) bool {
	for number := oldest; number < len(k.writes); number++ {
		write := k.writes[number]
		switch {
		case write.notApplied:
		case write.isDelete && shown == shownAbsent:
			return true
		case !write.isDelete && (shown == number || shown == shownWithoutValue):
			return true
		}
	}
	return false
}
