package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
)

// largeAutoRemove is the --auto-remove period of these tests.
const largeAutoRemove = 30 * time.Second

func withAutoRemove(c *large) { c.enableAutoRemove(largeAutoRemove) }

func inThreeZones(c *large) {
	for i, h := range c.hosts {
		h.zone = fmt.Sprint("z", i%3)
	}
}

// awaitAnswer waits until a node's response to a GET request contains a text.
func (c *large) awaitAnswer(h *simHost, path, want string) {
	c.t.Helper()
	c.eventually(time.Minute, func() string {
		if _, answer := c.askNode(h, "GET", path, ""); !strings.Contains(answer, want) {
			return fmt.Sprintf("%s of %s lacks %q: %.1000s", path, h.name, want, answer)
		}
		return ""
	})
}

// awaitMembers waits until the ring has settled with these members.
func (c *large) awaitMembers(hosts []*simHost) {
	c.t.Helper()
	var names []string
	for _, h := range hosts {
		names = append(names, h.name)
	}
	slices.Sort(names)
	c.eventually(settleTime, func() string { return c.unsettled(names) })
}

// checkNoRemoval checks that the status gives this reason for not removing the dead members, and
// that the ring stays as it is for longer than the removal period.
func (c *large) checkNoRemoval(reason string) {
	c.t.Helper()
	version := c.newestRing().Version()
	c.awaitAnswer(c.hosts[0], "/v1/cluster/health", "will not be removed automatically: "+reason)
	time.Sleep(largeAutoRemove + 10*time.Second)
	if l := c.newestRing(); l.Version() != version {
		c.t.Fatalf("ring: got %s, want version %v", c.describeRing(l), version)
	}
	c.awaitAnswer(c.hosts[0], "/metrics", "rondo_auto_removal_blocked 1")
}

func TestLargeUnrelatedNodeRestartsBesideADeadOne(t *testing.T) {
	race.SkipSlow(t)
	inLarge(t, func(t *testing.T, c *large) {
		c.each("PUT", 30)
		dead, apart := c.loseOne()
		status, answer := c.ask("GET", "/v1/cluster/safe-to-stop?node="+apart.name, "")
		require.Equal(t, http.StatusOK, status, "%s shares no partition with %s: %s", apart.name, dead.name, answer)
		coOwner := c.hosts[slices.IndexFunc(c.hosts, func(h *simHost) bool { return c.sharePartition(h, dead) })]
		status, answer = c.ask("GET", "/v1/cluster/safe-to-stop?node="+coOwner.name, "")
		assert.Equal(t, http.StatusConflict, status, "%s shares a partition with %s: %s", coOwner.name, dead.name, answer)

		c.drain(apart)
		c.each("GET", 30)
		require.NoError(t, c.reopen(apart))
		require.NoError(t, c.awaitReady(time.Minute))
	})
}

// Without an operator, a dead member is removed, and everything that waited for it continues. When
// it returns, it rejoins.
func TestLargeDeadMemberIsRemoved(t *testing.T) {
	inLarge(t, func(t *testing.T, c *large) {
		c.each("PUT", 60)
		dead, apart := c.loseOne()
		c.crash(apart, false)
		fresh := c.hosts[c.nodes]
		for _, h := range []*simHost{apart, fresh} {
			require.NoError(t, c.boot(h))
		}
		announcement := dead.name + " will be removed in "
		c.awaitAnswer(c.hosts[0], "/v1/cluster/health", announcement)
		c.awaitAnswer(fresh, "/readyz", announcement)
		c.each("DELETE", 30)

		status, answer := c.ask("POST", "/v1/cluster/ring", `{"add":["`+fresh.name+`"]}`)
		assert.Equal(t, http.StatusConflict, status, "a change that cannot finish")
		assert.Contains(t, answer, "rondo ring replace "+dead.name+" "+fresh.name, "a change that cannot finish")
		require.NotEmpty(t, c.tombstones(), "nothing waits for %s", dead.name)
		require.Equal(t, uint64(1), c.newestRing().Version(), "nothing waits for %s", dead.name)

		c.awaitMembers(c.up())
		c.eventually(time.Minute, c.replicaDifference)
		c.eventually(time.Minute, c.tombstones)
		c.awaitAnswer(c.hosts[0], "/v1/events", dead.name+" was dead and was removed automatically")
		var cluster api.Cluster
		_, answer = c.ask("GET", "/v1/cluster", "")
		assert.NoError(t, json.Unmarshal([]byte(answer), &cluster), answer)
		assert.Len(t, cluster.Members, c.nodes, "after the removal of %s", dead.name)
		assert.Nil(t, cluster.AutoRemoval)

		require.NoError(t, c.boot(dead))
		c.awaitMembers(c.hosts)
		for k := range 60 {
			want := http.StatusOK
			if k < 30 {
				want = http.StatusNotFound
			}
			if status, answer := c.askNode(dead, "GET", fmt.Sprint("/v1/kv/b/k", k, "?r=all"), ""); status != want {
				t.Errorf("k%d: %d %s, want %d", k, status, answer, want)
			}
		}
	}, withAutoRemove)
}

func TestLargeMemberThatDiesDuringAChangeIsRemoved(t *testing.T) {
	effort.Require(t, effort.Full)
	inLarge(t, func(t *testing.T, c *large) {
		c.each("PUT", 30)
		require.NoError(t, c.boot(c.hosts[c.nodes]))
		for c.newestRing().Phase() == ring.Stable {
			time.Sleep(10 * time.Millisecond)
		}
		dead, _ := c.loseOne()
		if c.newestRing().Phase() == ring.Stable {
			t.Fatalf("the change did not wait for %s", dead.name)
		}
		c.each("DELETE", 30)
		c.awaitMembers(c.up())
		c.eventually(time.Minute, c.tombstones)
	}, withAutoRemove)
}

func TestLargeZoneOutageRemovesNoMember(t *testing.T) {
	race.SkipSlow(t)
	inLarge(t, func(t *testing.T, c *large) {
		zone := slices.DeleteFunc(c.up(), func(h *simHost) bool { return h.zone != "z2" })
		c.lose(zone...)
		c.checkNoRemoval(fmt.Sprintf("%d of %d members of zone z2 are down", len(zone), len(zone)))

		// The time of the outage does not count against a node that is slow to return.
		for _, h := range zone[1:] {
			require.NoError(t, c.boot(h))
		}
		c.awaitAnswer(c.hosts[0], "/v1/cluster/health", zone[0].name+" will be removed in ")
		time.Sleep(largeAutoRemove / 3)
		if l := c.newestRing(); l.Version() != 1 {
			t.Errorf("ring: got %s, want version 1", c.describeRing(l))
		}
	}, withAutoRemove, inThreeZones)
}

func TestLargeNoRemoval(t *testing.T) {
	effort.Require(t, effort.Full)
	setBucket := func(settings string) func(*large) {
		return func(c *large) {
			status, answer := c.ask("PUT", "/v1/buckets/b", settings)
			require.Equal(c.t, http.StatusOK, status, "%s", answer)
		}
	}
	for name, test := range map[string]struct {
		nodes           int
		prepare, before func(*large) // before the cluster forms, and before the member dies; may be nil
		reason          string
	}{
		"turned off":      {nodes: *largeNodes, prepare: func(c *large) { c.autoRemove = -1 }, reason: "--auto-remove (RONDO_AUTO_REMOVE) is off"},
		"unknown disks":   {nodes: 5, prepare: func(c *large) { c.diskSize = 0 }, reason: "the free disk space of"},
		"too few members": {nodes: 3, reason: "2 members would stay"},
		"w=1":             {nodes: 5, before: setBucket(`{"w":1,"dw":1}`), reason: "bucket b acknowledges writes that are on at most one disk"},
		"n=1":             {nodes: 4, before: setBucket(`{"n":1}`), reason: "4 partitions (n=1) would lose more than half of their owners"},
		"full disks": {
			nodes: *largeNodes,
			before: func(c *large) {
				for _, h := range c.up() {
					c.fillDisk(h, 81)
				}
			},
			prepare: func(c *large) { c.diskSize = 4 << 20 },
			reason:  "the disk of n",
		},
	} {
		t.Run(name, func(t *testing.T) {
			prepare := []func(*large){withAutoRemove}
			if test.prepare != nil {
				prepare = append(prepare, test.prepare)
			}
			inClusterOf(t, test.nodes, func(t *testing.T, c *large) {
				if test.before != nil {
					test.before(c)
				}
				c.each("PUT", 30)
				c.lose(c.hosts[c.nodes-1])
				c.checkNoRemoval(test.reason)
			}, prepare...)
		})
	}
}

// fillDisk fills a share of a node's disk, in percent, with a file that the store does not own.
func (c *large) fillDisk(h *simHost, percent int64) {
	file, err := h.disk.Create(leveldb.FileDesc{Type: leveldb.TypeTemp, Num: 1 << 30})
	require.NoError(c.t, err)
	defer file.Close()
	_, err = file.Write(make([]byte, c.diskSize*percent/100))
	require.NoError(c.t, err)
}
