package watch

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
)

// The nodes of the region "far". a, b and c are in "near".
var (
	d   = ring.NodeID(strings.Repeat("d", 32))
	e   = ring.NodeID(strings.Repeat("e", 32))
	f   = ring.NodeID(strings.Repeat("f", 32))
	far = []ring.NodeID{d, e, f}
)

// twoRegions returns the regions "near" and "far", of which the named one, if any, is a read replica.
func twoRegions(t *testing.T, readReplica string) *nodes {
	t.Helper()
	var members []ring.Member
	for _, id := range []ring.NodeID{a, b, c, d, e, f} {
		m := ring.Member{ID: id, Name: string(id[:1]), Weight: 1, Region: "near"}
		if slices.Contains(far, id) {
			m.Region = "far"
		}
		m.ReadReplica = m.Region == readReplica
		members = append(members, m)
	}
	return newNodesOf(t, members)
}

func watchScope(t *testing.T, h *Hub, scope OwnerScope) *Watcher {
	t.Helper()
	w, err := h.WatchPrefix(t.Context(), "flags", "", "", scope)
	mustWatch(t, w, err)
	expectChanges(t, "the beginning", w, true)
	return w
}

func TestScopesNeedTheirRegions(t *testing.T) {
	for _, test := range []struct {
		name        string
		readReplica string
		down        []ring.NodeID
		working     []OwnerScope
	}{
		{"one node in each region is down", "", []ring.NodeID{b, d}, []OwnerScope{AllPrimaries, EachPrimary, OwnRegion, WriteRegion}},
		{"the other primary is cut off", "", far, []OwnerScope{AllPrimaries, OwnRegion, WriteRegion}},
		{"two nodes are left", "", []ring.NodeID{c, d, e, f}, []OwnerScope{OwnRegion, WriteRegion}},
		{"the own region has no majority", "", []ring.NodeID{b, c}, []OwnerScope{AllPrimaries}},
		{"the read replica is cut off", "far", far, []OwnerScope{AllPrimaries, EachPrimary, OwnRegion, WriteRegion}},
		{"the read replica does not count", "far", []ring.NodeID{b, c}, nil},
		{"the primary is cut off", "near", far, []OwnerScope{OwnRegion}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := twoRegions(t, test.readReplica)
				h := n.hub()
				defer h.Close()
				var running []*Watcher
				for scope := range WriteRegion + 1 {
					running = append(running, watchScope(t, h, scope))
				}
				n.set(true, false, test.down...)
				time.Sleep(4 * silenceTimeout)

				for scope := range WriteRegion + 1 {
					works := slices.Contains(test.working, scope)
					if isolated := running[scope].IsIsolated(); isolated == works {
						t.Errorf("scope %d: a running watcher is isolated: %t", scope, isolated)
					}
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					_, err := h.WatchKey(ctx, "new", "k", scope)
					cancel()
					if works {
						assert.NoError(t, err, "a new watcher with scope %d", scope)
					} else {
						assert.ErrorIs(t, err, ErrIsolated, "a new watcher with scope %d", scope)
					}
				}
			})
		})
	}
}

// A remote node reports a write before a local read returns it, so its report cannot substitute for
// a local one.
func TestFarNodesDoNotCoverForNearOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := twoRegions(t, "")
		h := n.hub()
		defer h.Close()
		local, quorum, each := watchScope(t, h, OwnRegion), watchScope(t, h, AllPrimaries), watchScope(t, h, EachPrimary)
		reported := func(what string) {
			t.Helper()
			for _, w := range []*Watcher{local, quorum, each} {
				expectChanges(t, what, w, false, "x")
			}
		}
		n.change("x", far...)
		reported("a write in the far region")
		n.change("x", b)
		reported("its arrival in the near one")

		n.set(false, true, b, c)
		expectChanges(t, "local, after two near nodes have forgotten", local, true)
		expectChanges(t, "quorum, after two near nodes have forgotten", quorum, false)
		expectChanges(t, "each, after two near nodes have forgotten", each, true)

		n.set(false, true, far...)
		expectChanges(t, "local, after the far region has forgotten", local, false)
		expectChanges(t, "each, after the far region has forgotten", each, true)
	})
}

// A forced failover may lose writes that watchers have seen.
func TestForcedFailover(t *testing.T) {
	race.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		n := twoRegions(t, "")
		h := n.hub()
		defer h.Close()
		w := watchScope(t, h, OwnRegion)
		next, err := n.Layout().ForceFailover(n.Layout().Members()[:3], 1)
		require.NoError(t, err)
		n.layout.Store(next)
		expectChanges(t, "a survivor", w, true)
		expectChanges(t, "afterwards", w, false)

		n.fenced.Store(true)
		if !w.IsIsolated() {
			t.Error("a watcher stays with a fenced node, which hears of no more writes")
		}
		if _, err := h.WatchKey(t.Context(), "flags", "k", OwnRegion); !errors.Is(err, ErrOutOfService) {
			t.Errorf("a new watcher gets %v, want %v", err, ErrOutOfService)
		}
	})
}
