package quorum

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/internal/test/artifacts"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// registerStorm is a random history of a few registers. Clients change them through all nodes,
// under message loss and network partitions.
type registerStorm struct {
	*cluster
	mu     sync.Mutex // guards random, cut and shown
	random *rand.Rand
	cut    map[ring.NodeID]bool
	shown  map[string]string // by key and revision
	ops    check.Recorder
}

func newRegisterStorm(c *cluster, seed uint64) *registerStorm {
	return &registerStorm{
		cluster: c, random: rand.New(rand.NewPCG(seed, 5)), cut: map[ring.NodeID]bool{},
		shown: map[string]string{},
	}
}

func (s *registerStorm) intN(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.random.IntN(n)
}

// TestRegisterHistories checks that random histories are linearizable.
func TestRegisterHistories(t *testing.T) {
	runs := effort.Pick[uint64](20, 200)
	var total check.Report
	playSeeds(t, runs, func(seed uint64, files artifacts.Files) {
		synctest.Test(t, func(t *testing.T) {
			r := runRegisterStorm(t, seed, files)
			total.Writes, total.Unknown = total.Writes+r.Writes, total.Unknown+r.Unknown
			total.StrictReads += r.StrictReads
			assert.Empty(t, r.Violations, "seed %d", seed)
			assert.LessOrEqual(t, r.Undecided, 0, "seed %d", seed)
		})
	})
	t.Log(total)
	assert.GreaterOrEqual(t, total.Writes, 80*int(runs), "the histories are too thin")
	assert.GreaterOrEqual(t, total.Unknown, int(runs), "the histories are too thin")
}

func runRegisterStorm(t *testing.T, seed uint64, files artifacts.Files) check.Report {
	c, _ := newLinear(t, 3+int(seed%3))
	defer c.close()
	s := newRegisterStorm(c, seed)
	addRecordedFiles(files, c, &s.ops)
	lossy := []int{0, 2, 8}[s.intN(3)]
	c.setFates(func(from, to ring.NodeID, _ string) (f fate) {
		s.mu.Lock()
		defer s.mu.Unlock()
		f.delay = time.Duration(1+s.random.IntN(3000)) * time.Microsecond
		if s.random.IntN(100) < lossy {
			f.delay = time.Duration(s.random.IntN(400)) * time.Millisecond
		}
		f.dropRequest = s.cut[from] != s.cut[to] || s.random.IntN(100) < lossy
		f.dropReply = s.random.IntN(100) < lossy
		return f
	})
	over := make(chan struct{})
	var faults, clients sync.WaitGroup
	faults.Go(func() { s.breakLinks(over) })
	if seed%2 == 1 {
		faults.Go(func() { s.loseDisks(t, over) })
	}
	for id := range 5 {
		clients.Go(func() { s.client(t, id) })
	}
	clients.Wait()
	close(over)
	faults.Wait()
	c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{} })
	return check.History(s.ops.History())
}

// addRecordedFiles adds the log of a cluster, and a history in the format of rondo verify.
func addRecordedFiles(files artifacts.Files, c *cluster, recorder *check.Recorder) {
	files["log.txt"] = c.saveLog
	files["history.jsonl"] = func(w io.Writer) error { return check.Save(w, recorder.History()) }
}

// breakLinks isolates one node after another. Sometimes the failure detectors notice it.
func (s *registerStorm) breakLinks(over chan struct{}) {
	for {
		id := s.ids[s.intN(len(s.ids))]
		known := s.intN(2) == 0
		s.mu.Lock()
		s.cut[id] = true
		s.mu.Unlock()
		s.set(func() { s.dead[id] = known })
		s.logger.Info("isolated", "on", s.nodes[id].name(), "detected", known)
		time.Sleep(time.Duration(s.intN(300)) * time.Millisecond)
		s.mu.Lock()
		delete(s.cut, id)
		s.mu.Unlock()
		s.set(func() { s.dead[id] = false })
		s.logger.Info("reconnected", "on", s.nodes[id].name())
		select {
		case <-over:
			return
		case <-time.After(time.Duration(s.intN(300)) * time.Millisecond):
		}
	}
}

// show checks that a revision of a key has the same value in all responses.
func (s *registerStorm) show(t *testing.T, key string, revision uint64, o vclock.Object) {
	s.mu.Lock()
	defer s.mu.Unlock()
	name, now := fmt.Sprint(key, " at ", revision), fmt.Sprint(values(o))
	if before, known := s.shown[name]; known && before != now {
		t.Errorf("%s was %s, and is %s", name, before, now)
	}
	s.shown[name] = now
}

// client sends requests in sequence. Half of the writes have an idempotency key, and are retried
// until their outcome is known.
func (s *registerStorm) client(t *testing.T, id int) {
	seen := map[string]uint64{} // revisions by key
	for i := range 40 {
		op := check.Op{
			Client: strconv.Itoa(id), Key: "k" + strconv.Itoa(s.intN(2)), Linearizable: true,
			Kind: []check.Kind{
				check.Read, check.Read, check.Put, check.Put, check.Add, check.Add, check.Add,
				check.Delete,
			}[s.intN(8)],
		}
		value, o := request.Value{Delete: op.Kind == check.Delete}, WriteOptions{}
		if op.Kind == check.Put || op.Kind == check.Add {
			op.Value = fmt.Sprintf("%d.%d", id, i)
			value = object(fmt.Sprintf(`{%q:1}`, op.Value))
			value.Patch = op.Kind == check.Add
		}
		switch at := seen[op.Key]; {
		case op.Kind == check.Read:
		case at != 0 && s.intN(3) == 0:
			op.ContextIn, o.Context = strconv.FormatUint(at, 10), new(vclock.RevisionContext(at))
		case op.Kind == check.Put && s.intN(3) == 0:
			op.ContextIn, o.EmptyContext = check.EmptyContext, true
		}
		tries := 1
		if op.Kind != check.Read && s.intN(2) == 0 {
			tries = 4
			text := fmt.Sprintf("client%d/%012x-7000-8000-%012x", id, time.Now().UnixMilli(), i)
			var err error
			o.ID, err = register.ParseID(text[:16] + "-" + text[16:])
			if err != nil {
				t.Error(err)
				return
			}
		}
		op.ID = s.ops.Invoke(op)
		doubt := false
		for range tries {
			op.Outcome = s.try(t, op.Kind, value, o, &op)
			doubt = doubt || op.Outcome == check.Unknown
			if op.Outcome == check.OK || !doubt || op.Refused && op.ContextIn != check.EmptyContext {
				break
			}
			op.Outcome, op.Refused, op.ContextOut = check.Unknown, false, ""
		}
		s.ops.Return(op.ID, func(p *check.Op) {
			op.Invoke, op.Return = p.Invoke, p.Return
			*p = op
		})
		if at, err := strconv.ParseUint(op.ContextOut, 10, 64); err == nil {
			seen[op.Key] = at
		}
		time.Sleep(time.Duration(s.intN(5)) * time.Millisecond)
	}
}

// try sends a request through a random node, and records the response.
func (s *registerStorm) try(t *testing.T, kind check.Kind, value request.Value, o WriteOptions, op *check.Op) check.Outcome {
	n := s.node(1 + s.intN(len(s.ids)))
	c := n.serving()
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	defer cancel()
	key, now := ring.NewKey("locks", op.Key), uint64(0)
	var err error
	if kind == check.Read {
		var r ReadResult
		r, err = c.Get(ctx, key, ReadOptions{})
		if err == nil && r.Object.CountValues() > 0 {
			var names map[string]int
			if err := json.Unmarshal(r.Object.Siblings[0].Value, &names); err != nil {
				return check.Unknown
			}
			for name := range names {
				op.Values = append(op.Values, name)
			}
			now = r.Object.Context().Time
			s.show(t, op.Key, now, r.Object)
		}
	} else {
		var r WriteResult
		o.ReturnValue = true
		r, err = c.Put(ctx, key, value, o)
		now = r.Context.Time
		if err == nil && !r.Replayed {
			s.show(t, op.Key, now, r.Object)
		}
	}
	var e *request.Error
	errors.As(err, &e)
	op.ContextOut, op.Refused = "", false
	switch {
	case n.serving() != c: // it has crashed, and so gives no answer
		op.Values = nil
		return check.Unknown
	case e == nil:
	case e.Code == api.CodePreconditionFailed:
		op.Refused = true
		if e.Context != nil {
			op.ContextOut = strconv.FormatUint(e.Context.Time, 10)
		}
		return check.Fail
	case kind == check.Read || e.Outcome == api.NotApplied:
		return check.Fail
	default:
		return check.Unknown
	}
	if now != 0 {
		op.ContextOut = strconv.FormatUint(now, 10)
	}
	return check.OK
}

// TestDuelingLeadersRecover checks that the write throughput of one key, through all nodes, recovers
// quickly after several nodes have considered themselves the leader.
func TestDuelingLeadersRecover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 4)
		defer c.close()
		s := newRegisterStorm(c, 1)
		for _, n := range c.nodes {
			n.store.set(func() { n.store.syncDelay = 30 * time.Millisecond })
		}
		c.setFates(func(from, to ring.NodeID, _ string) fate {
			s.mu.Lock()
			defer s.mu.Unlock()
			return fate{delay: 200 * time.Microsecond, dropRequest: s.cut[from] != s.cut[to]}
		})
		// before, while the first owner is down, while the others notice its return, afterwards
		var done [4]int
		phase := 0
		var clients sync.WaitGroup
		for range 64 {
			clients.Go(func() {
				for {
					ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
					_, err := s.node(1+s.intN(4)).coordinator.Put(ctx, key, patch(`{"a":{"$add":1}}`), WriteOptions{})
					cancel()
					s.mu.Lock()
					if phase == len(done) {
						s.mu.Unlock()
						return
					}
					if err == nil {
						done[phase]++
					}
					s.mu.Unlock()
				}
			})
		}
		cutOff := func(id ring.NodeID, off bool) {
			c.set(func() { c.dead[id], c.down[id] = off, off })
			s.mu.Lock()
			defer s.mu.Unlock()
			s.cut[id] = off
			phase++
		}
		first := c.owners(key)[0].id
		for phase := range done {
			time.Sleep(2 * time.Second)
			cutOff(first, phase == 0)
		}
		clients.Wait()
		t.Logf("writes in two seconds each: %v", done)
		assert.GreaterOrEqual(t, min(done[1], done[3]), done[0]/2, "writes per period: %v", done)
		assert.GreaterOrEqual(t, done[2], done[0]/10, "writes per period: %v", done)
	})
}
