package node

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
)

// recreatedBucket is the bucket that the command "recreate" drops and creates again.
const recreatedBucket = "recreated"

// recreations is the history of recreatedBucket. Every write has a key of its own.
type recreations struct {
	mu      sync.Mutex
	started uint64          // runs of the command
	writes  []recordedWrite // acknowledged
	drops   []interval      // acknowledged
	// unknownDrop means that a drop has an unknown outcome, and may take effect at any time.
	unknownDrop bool
}

type interval struct{ begin, end time.Time }

type recordedWrite struct {
	interval
	key    string
	quorum bool
}

// droppedKeys returns the keys that were written before a drop began that has ended by now.
func (h *recreations) droppedKeys() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	var keys []string
	for _, w := range h.writes {
		if slices.ContainsFunc(h.drops, func(drop interval) bool { return w.end.Before(drop.begin) }) {
			keys = append(keys, w.key)
		}
	}
	return keys
}

// keptKeys returns the keys that were written at quorum after all drops. No creation may lose them.
func (h *recreations) keptKeys() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	var keys []string
	for _, w := range h.writes {
		mayBeDropped := slices.ContainsFunc(h.drops, func(drop interval) bool { return !w.begin.After(drop.end) })
		if w.quorum && !mayBeDropped && !h.unknownDrop {
			keys = append(keys, w.key)
		}
	}
	return keys
}

// recreate starts one client that writes through random nodes, and another that drops the bucket and
// creates it again meanwhile. Failed requests are expected.
func (s *simulation) recreate() error {
	var hosts []*simHost
	s.withClusterLocked(func() { hosts = s.present() })
	var clients []*client.Client
	for _, h := range hosts {
		c, err := s.client(h.name)
		if err != nil {
			return err
		}
		clients = append(clients, c)
	}
	s.recreations.started++
	run := s.recreations.started

	s.timedFaults.Go(func() {
		var both sync.WaitGroup
		both.Go(func() { s.writeToRecreatedBucket(clients, run) })
		both.Go(func() { s.dropAndCreate(clients, run) })
		both.Wait()
		for _, c := range clients {
			c.Close()
		}
	})
	return nil
}

func (s *simulation) writeToRecreatedBucket(clients []*client.Client, run uint64) {
	random := rand.New(rand.NewPCG(run, 1))
	for i := range 12 {
		w := recordedWrite{key: fmt.Sprintf("%d/%d", run, i), quorum: i%3 != 0}
		c := pick(random, clients...)
		if !w.quorum {
			c = c.With(client.Options{W: "one", DW: "one"})
		}
		w.begin = time.Now()
		_, err := c.Put(context.Background(), recreatedBucket, w.key, []byte(`{"a":1}`))
		w.end = time.Now()
		if err == nil {
			s.recreations.mu.Lock()
			s.recreations.writes = append(s.recreations.writes, w)
			s.recreations.mu.Unlock()
		}
		time.Sleep(time.Duration(random.IntN(500)) * time.Millisecond)
	}
}

func (s *simulation) dropAndCreate(clients []*client.Client, run uint64) {
	ctx := context.Background()
	random := rand.New(rand.NewPCG(run, 2))
	time.Sleep(time.Duration(500+random.IntN(1000)) * time.Millisecond)

	begin := time.Now()
	err := pick(random, clients...).DropBucket(ctx, recreatedBucket)
	var e *client.Error
	s.recreations.mu.Lock()
	switch {
	case err == nil:
		s.recreations.drops = append(s.recreations.drops, interval{begin, time.Now()})
	case !errors.As(err, &e) || e.Outcome != api.NotApplied:
		s.recreations.unknownDrop = true
	}
	s.recreations.mu.Unlock()
	if err == nil {
		s.countEvent("bucket dropped")
	}

	settings := api.DefaultBucket
	switch run % 3 {
	case 0:
		settings.Group = "/"
	case 1:
		settings.Resolve = "merge"
	case 2:
		settings.Consistency = api.Linearizable
	}
	if _, err := admin.SetBucket(ctx, pick(random, clients...), recreatedBucket, settings); err == nil {
		s.countEvent("bucket created again")
	}

	// Some of these nodes may have missed the drop.
	for _, c := range clients {
		dropped := s.recreations.droppedKeys()
		if len(dropped) == 0 {
			return
		}
		key := pick(random, dropped...)
		if s.hasRecreatedKey(c, key) == nil {
			s.problem("a quorum read returned %s/%s after the bucket was dropped", recreatedBucket, key)
		}
	}
}

// hasRecreatedKey returns nil if a quorum read finds the key.
func (s *simulation) hasRecreatedKey(c *client.Client, key string) error {
	object, err := c.Get(context.Background(), recreatedBucket, key)
	if err == nil && len(object.Values) == 0 {
		return errors.New("not found")
	}
	return err
}

// checkRecreatedBucket runs after all faults are healed.
func (s *simulation) checkRecreatedBucket() {
	if s.recreations.started == 0 {
		return
	}
	if out := s.await("dropped keys deleted", s.unpurged); out != "within a minute" {
		s.problem("dropped keys deleted: %s", out)
	}

	member := s.nameOf(s.newestRing().Members()[0].ID)
	c, err := s.client(member)
	if err != nil {
		s.problem("check bucket %s: %v", recreatedBucket, err)
		return
	}
	defer c.Close()
	for _, key := range s.recreations.droppedKeys() {
		if s.hasRecreatedKey(c, key) == nil {
			s.problem("%s/%s is back after the bucket was dropped", recreatedBucket, key)
		}
	}
	for _, key := range s.recreations.keptKeys() {
		if err := s.hasRecreatedKey(c, key); err != nil {
			s.problem("%s/%s was written at quorum after the last drop, and is lost: %v", recreatedBucket, key, err)
		}
	}
}

// unpurged names a running node that still stores something of a dropped or superseded bucket.
func (s *simulation) unpurged() string {
	for _, h := range s.up() {
		n := h.running()
		ids, err := n.store.Listing().Buckets(1000)
		if err != nil {
			return fmt.Sprintf("%s: %v", h.name, err)
		}
		for _, id := range ids {
			if n.buckets.GenerationState(id).HasEnded() {
				return fmt.Sprintf("%s has keys of %s", h.name, id)
			}
		}
	}
	return ""
}
