package quorum

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// slowScan is a listing that begins in the joint phase of a change from the owners n1, n2 and n3 to n2, n3
// and n4. The bucket has one key, which only n1 and n2 have stored. n2 is down, so the listing needs
// all other owners, and only n1 can report the key.
type slowScan struct {
	*cluster
	stable *ring.Layout // the ring after the change
	key    ring.Key
}

// scanDelay is how long the scan of n1 is held back. The ring changes halfway.
const scanDelay = time.Second

// forEachListingKind runs a test for a listing of the bucket, a range query and a search.
func forEachListingKind(t *testing.T, test func(t *testing.T, s *slowScan, options ListOptions)) {
	for name, options := range map[string]ListOptions{
		"bucket": {Limit: 10},
		"range":  {Limit: 10, Prefix: "g/"},
		"search": {Limit: 10, By: "t"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSlowScan(t)
				defer s.close()
				test(t, s, options)
			})
		})
	}
}

func newSlowScan(t *testing.T) *slowScan {
	settings := request.Bucket{N: 3, R: request.Quorum, W: request.Quorum, DW: request.Quorum, Group: "/", Index: "t"}
	c, _ := newClusterWith(t, 5, "b", settings)
	configured := c.node(1).membership.Layout()
	change := c.turn(c.ids[:3], c.ids[1:4])
	joint := change[2].WithSettingsOf(configured)
	c.adopt(joint)

	key := settings.PlaceKey(joint, "b", "g/k")
	value := vclock.Sibling{Time: 1, ContentType: vclock.TypeJSON, Value: []byte(`{"t":1}`)}
	var stored vclock.Object
	stored, _ = stored.Put(1, stored.Clock, value)
	mustMerge(t, c.node(1), key, stored)
	mustMerge(t, c.node(2), key, stored)
	c.away(true, c.node(2))
	return &slowScan{cluster: c, stable: change[3].WithSettingsOf(configured), key: key}
}

// delayRequests holds back the requests for scans on their way to n1.
func (s *slowScan) delayRequests() {
	s.setFates(func(_, to ring.NodeID, class string) fate {
		if class == "list" && to == s.node(1).id {
			return fate{delay: scanDelay}
		}
		return fate{}
	})
}

// completeChange gives the key to n4, ends the change, and deletes the key from n1.
func (s *slowScan) completeChange(t *testing.T) {
	former := s.node(1).store
	mustMerge(t, s.node(4), s.key, former.object(s.key))
	s.adopt(s.stable)
	former.set(func() { delete(former.objects, s.key) })
}

// requireKeyListed lists the bucket through n5, and calls meanwhile when all nodes but n1 have responded.
func (s *slowScan) requireKeyListed(t *testing.T, options ListOptions, meanwhile func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*scanDelay)
	defer cancel()

	var page ListPage
	result := make(chan error, 1)
	go func() {
		var err error
		page, err = s.node(5).coordinator.List(ctx, "b", options)
		result <- err
	}()
	time.Sleep(scanDelay / 2)
	require.Empty(t, result, "the listing must wait for n1")
	meanwhile()

	require.NoError(t, <-result)
	assert.Equal(t, []string{s.key.Name}, page.Keys)
}

// A request that arrives after the change finds a former owner without data. The ring version of the
// request is still valid, but the response must not count.
func TestFormerOwnersDoNotCountInAListing(t *testing.T) {
	forEachListingKind(t, func(t *testing.T, s *slowScan, options ListOptions) {
		s.delayRequests()
		s.requireKeyListed(t, options, func() { s.completeChange(t) })
	})
}

// An owner admits a scan, and has given up its data by the time that the store runs the scan.
func TestDroppedWhileItIsListed(t *testing.T) {
	forEachListingKind(t, func(t *testing.T, s *slowScan, options ListOptions) {
		s.node(1).store.beforeScan = func() { time.Sleep(scanDelay) }
		s.requireKeyListed(t, options, func() { s.completeChange(t) })
	})
}

// A request arrives when the former owner is already regaining the partition in the next change. It
// abstains without mentioning the ring, but the current owners are a quorum.
func TestListingStartsOverIfAFormerOwnerAbstains(t *testing.T) {
	forEachListingKind(t, func(t *testing.T, s *slowScan, options ListOptions) {
		regaining, err := s.stable.BeginChange(s.layout.Members()[:3], nil)
		require.NoError(t, err)

		s.delayRequests()
		s.requireKeyListed(t, options, func() {
			s.completeChange(t)
			s.adopt(regaining)
			former := s.node(1).store
			for partition := range regaining.Partitions() {
				former.set(func() { former.silent[ring.ReplicaGroup{Partition: partition, N: 3}] = true })
			}
		})
	})
}

// The nodes disagree about the ring before a slow scan, and about the next ring after it. The scan must
// not use up the time for which the listing waits for that ring.
func TestListingWaitsForEachNewRing(t *testing.T) {
	forEachListingKind(t, func(t *testing.T, s *slowScan, options ListOptions) {
		slow, coordinator := s.node(1), s.node(5)
		joint := slow.membership.Layout()
		s.adopt(nil, slow)
		slow.store.beforeScan = func() { time.Sleep(ringWaitTimeout + scanDelay) }

		s.requireKeyListed(t, options, func() {
			s.adopt(joint, slow)
			time.Sleep(scanDelay)
			s.completeChange(t)
			s.adopt(joint, coordinator)
			time.Sleep(ringWaitTimeout + scanDelay) // until after the scan
			s.adopt(s.stable, coordinator)
		})
	})
}
