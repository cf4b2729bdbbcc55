package health

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// clusterOf builds members n1… with the given health ("a" alive, "d" dead, "u" unreachable), and a ring
// in which three neighbors own each partition.
func clusterOf(health string) (*api.Cluster, *api.Ring) {
	c := &api.Cluster{Name: "c", Ring: 1}
	for i, h := range health {
		c.Members = append(c.Members, api.Member{
			Name: fmt.Sprintf("n%d", i+1), ID: fmt.Sprintf("id-n%d", i+1), State: "member",
			Health: map[rune]string{'a': "alive", 'd': "dead", 'u': "unreachable"}[h],
		})
	}
	r := &api.Ring{Ring: 1}
	for p := range len(health) * 4 {
		var owners []string
		for i := range min(3, len(health)) {
			owners = append(owners, fmt.Sprintf("n%d", (p+i)%len(health)+1))
		}
		r.Partitions = append(r.Partitions, api.Partition{ID: p, Owners: owners})
	}
	return c, r
}

// of returns the verdict when no node reports recent activity.
func of(cluster *api.Cluster, ring *api.Ring) api.ClusterHealth {
	return Evaluate(cluster, ring, nil, nil)
}

func impaired(node, cause string, affects ...string) api.Impairment {
	return api.Impairment{Node: node, NodeID: "id-" + node, Cause: cause, Affects: affects, Message: "details"}
}

func TestHealths(t *testing.T) {
	tests := []struct {
		health, state, sentence string
	}{
		{"aaa", Healthy, "Healthy: 3 of 3 nodes up, every key has 3 replicas; any one node can fail."},
		{"aaaaa", Healthy, "Healthy: 5 of 5 nodes up, every key has 3 replicas; any one node can fail."},
		{"a", Healthy, "Healthy: 1 of 1 nodes up, every key has 1 replica; a single node cannot tolerate a failure."},
		{"aa", Healthy, "Healthy: 2 of 2 nodes up, every key has 2 replicas; no node can fail: losing one stops quorum reads and writes for all keys."},
		{"ada", Degraded, "Degraded: n2 is down; quorum reads and writes continue; one more failure may stop quorum reads and writes for all keys. Start or reconnect n2; to replace a node that has lost its data, start an empty node with the same name."},
		{"adaaaa", Degraded, "Degraded: n2 is down; quorum reads and writes continue; one more failure may stop quorum reads and writes for 33 % of the keys. Start or reconnect n2; to replace a node that has lost its data, start an empty node with the same name."},
		{"uaa", Degraded, "Degraded: n1 is down; quorum reads and writes continue; one more failure may stop quorum reads and writes for all keys. Start or reconnect n1; to replace a node that has lost its data, start an empty node with the same name."},
		{"aaadaada", Degraded, "Degraded: n4 and n7 are down; quorum reads and writes continue; one more failure may stop quorum reads and writes for 38 % of the keys. Start or reconnect n4 and n7; to replace a node that has lost its data, start an empty node with the same name."},
		{"dda", Unavailable, "Unavailable: quorum reads and writes fail for all keys: n1 and n2 are down; bring one of them back."},
		{"ad", Unavailable, "Unavailable: quorum reads and writes fail for all keys: n2 is down; bring it back."},
		{"ddaaaa", Unavailable, "Unavailable: quorum reads and writes fail for 33 % of the keys: n1 and n2 are down; bring one of them back."},
		{"duddaaa", Unavailable, "Unavailable: quorum reads and writes fail for 57 % of the keys: n1, n2, n3 and n4 are down; bring n1, n2, n3 and n4 back."},
	}
	for _, test := range tests {
		v := of(clusterOf(test.health))
		assert.Equal(t, test.state, v.Status, "%s:\ngot  %s", test.health, v.Status)
		assert.Equal(t, test.sentence, v.Message, "%s:\ngot  %s", test.health, v.Status)
	}
}

// A recovering member does not count in read quorums. Here one of three nodes is dead and another
// has lost its disk.
func TestHealthCountsRecoveringNodes(t *testing.T) {
	for test, want := range map[string]string{
		"aad n2": "Unavailable: quorum reads fail for all keys: n3 is down, and n2 is recovering; bring n3 back. On n2: details.",
		"aaa n2": "Degraded: n2 is recovering; quorum reads continue; one more failure may stop quorum reads for all keys. On n2: details.",
	} {
		health, mute, _ := strings.Cut(test, " ")
		cluster, ring := clusterOf(health)
		impairments := []api.Impairment{impaired(mute, api.CauseRecovering, api.AffectsReads)}
		assert.Equal(t, want, Evaluate(cluster, ring, impairments, nil).Message, test)
	}
}

// A member with a full disk does not count in write quorums, but still serves reads.
func TestHealthCountsFullDisks(t *testing.T) {
	for test, want := range map[string]string{
		"aaa n2":    "Degraded: the disk of n2 is full; quorum writes continue; one more failure may stop quorum writes for all keys. Enlarge each full volume, or delete other files on it, or drop a bucket whose data you do not need with DELETE /v1/buckets/BUCKET?drop=true (stop its writers first, because that also deletes its settings; it fails with no free space at all).",
		"aaaaaa n1": "Degraded: the disk of n1 is full; quorum writes continue; one more failure may stop quorum writes for 33 % of the keys. Enlarge each full volume, or delete other files on it, or drop a bucket whose data you do not need with DELETE /v1/buckets/BUCKET?drop=true (stop its writers first, because that also deletes its settings; it fails with no free space at all).",
		"aad n2":    "Unavailable: quorum writes fail for all keys: n3 is down, and the disk of n2 is full; bring n3 back, and enlarge each full volume, or delete other files on it, or drop a bucket whose data you do not need with DELETE /v1/buckets/BUCKET?drop=true (stop its writers first, because that also deletes its settings; it fails with no free space at all).",
		"ada n1 n3": "Unavailable: quorum writes fail for all keys: n2 is down, and the disks of n1 and n3 are full; bring n2 back, and enlarge each full volume, or delete other files on it, or drop a bucket whose data you do not need with DELETE /v1/buckets/BUCKET?drop=true (stop its writers first, because that also deletes its settings; it fails with no free space at all).",
		"aaa n1 n2": "Unavailable: quorum writes fail for all keys: the disks of n1 and n2 are full; enlarge each full volume, or delete other files on it, or drop a bucket whose data you do not need with DELETE /v1/buckets/BUCKET?drop=true (stop its writers first, because that also deletes its settings; it fails with no free space at all).",
		"add n1":    "Unavailable: quorum reads and writes fail for all keys: n2 and n3 are down, and the disk of n1 is full; bring n2 and n3 back, and enlarge each full volume, or delete other files on it, or drop a bucket whose data you do not need with DELETE /v1/buckets/BUCKET?drop=true (stop its writers first, because that also deletes its settings; it fails with no free space at all).",
	} {
		health, full, _ := strings.Cut(test, " ")
		cluster, ring := clusterOf(health)
		var impairments []api.Impairment
		for _, name := range strings.Fields(full) {
			impairments = append(impairments, impaired(name, api.CauseDiskFull, api.AffectsWrites))
		}
		assert.Equal(t, want, Evaluate(cluster, ring, impairments, nil).Message, test)
	}
}

// The rebuild may wait for that disk forever.
func TestAdviceForRebuildWithFullDisk(t *testing.T) {
	cluster, ring := clusterOf("add")
	cluster.MajorityMessage = "wait for the rebuild"
	full := []api.Impairment{impaired("n1", api.CauseDiskFull, api.AffectsWrites)}
	assert.Contains(t, Evaluate(cluster, ring, full, nil).Message, "first enlarge each full volume, or delete other files on it; wait for the rebuild")
}

// A node is slow only relative to the others.
func TestSlowNodes(t *testing.T) {
	for _, test := range []struct {
		health string
		ms     []float64 // p99 fsync latency; 0 = no fsyncs
		want   string
	}{
		{"aaa", []float64{3, 4, 60}, "n3"},
		{"aaa", []float64{3, 4, 40}, ""},
		{"aaa", []float64{300, 400, 600}, ""},
		{"aaa", []float64{3, 0, 600}, ""},
		{"aaaaa", []float64{90, 4, 5, 6, 80}, "n1 n5"},
	} {
		cluster, ring := clusterOf(test.health)
		nodes := []api.NodeHistory{{Node: "gone", ID: "gone"}}
		for i, ms := range test.ms {
			nodes = append(nodes, api.NodeHistory{
				ID: cluster.Members[i].ID, Now: &api.HistoryPoint{SyncMS: ms, ReadP99MS: 1},
			})
		}
		v := Evaluate(cluster, ring, nil, nodes)
		got := strings.Join(v.Slow, " ")
		assert.Equal(t, test.want, got, "%v", test.ms)
		assert.Equal(t, Healthy, v.Status, "%v", test.ms)
	}
}

// TestHealthAgainstBruteForce compares the verdict with trying every possible next failure.
func TestHealthAgainstBruteForce(t *testing.T) {
	for n := 1; n <= 7; n++ {
		for mask := range 1 << n {
			health := strings.Builder{}
			for i := range n {
				health.WriteByte("ad"[mask>>i&1])
			}
			cluster, ring := clusterOf(health.String())
			got := of(cluster, ring)
			lost := func(down int) (lost int) {
				for p := range ring.Partitions {
					up := 0
					for i := range min(3, n) {
						up += 1 - down>>((p+i)%n)&1
					}
					if up < min(3, n)/2+1 {
						lost++
					}
				}
				return lost
			}
			worst := lost(mask)
			for i := range n {
				worst = max(worst, lost(mask|1<<i))
			}
			total := float64(len(ring.Partitions))
			require.Equal(t, float64(lost(mask))/total, got.UnavailableShare, health.String())
			require.Equal(t, float64(worst)/total, got.NextFailureShare, health.String())
		}
	}
}

func TestHealthWithoutRing(t *testing.T) {
	if got := of(&api.Cluster{}, &api.Ring{}); got.Status != Unformed {
		t.Errorf("got %+v, want unformed", got)
	}
	c, r := clusterOf("aaa")
	c.Members = append(c.Members, api.Member{Name: "spare", State: "none", Health: "dead"})
	got := of(c, r)
	assert.Equal(t, Healthy, got.Status)
	assert.Equal(t, 3, got.Members)
}

// In the joint phase, quorums must hold among both the old and the new owners. A joining node is
// not an owner yet, and does not count as a departed member of the same name. During the data
// transfer, nothing depends on pending owners.
func TestHealthsWhileTheRingChanges(t *testing.T) {
	for _, test := range []struct {
		phase, name, members string // name:state:health
		incoming             []string
		state                string
		sentence             string
	}{
		{"joint", "a node joins", "n1:member:alive n2:member:alive n3:member:alive n4:joining:alive", []string{"n1", "n2", "n4"}, Healthy, "Healthy: 3 of 3 nodes up, every key has 3 replicas; any one node can fail."},
		{"joint", "who joins is dead", "n1:member:alive n2:member:alive n3:member:alive n4:joining:dead", []string{"n1", "n2", "n4"}, Degraded, "Degraded: n4 is down; quorum reads and writes continue; one more failure may stop"},
		{"joint", "two who join are dead", "n1:member:alive n2:member:alive n3:member:alive n4:joining:dead n5:joining:dead", []string{"n1", "n5", "n4"}, Unavailable, "Unavailable: quorum reads and writes fail for all keys: n4 and n5 are down; bring one of them back."},
		{"joint", "a lost member", "n1:member:alive n2:lost:dead n3:member:alive n4:joining:alive", []string{"n1", "n4", "n3"}, Degraded, "Degraded: n2 is down; quorum reads and writes continue; one more failure may stop quorum reads and writes for all keys."},
		{"joint", "one of the same name", "n1:member:alive n2:lost:dead n3:member:alive n2:joining:alive", []string{"n1", "n2", "n3"}, Degraded, "Degraded: n2 is down; quorum reads and writes continue"},
		{"transferring", "two who join are dead, and nothing depends on them", "n1:member:alive n2:member:alive n3:member:alive n4:joining:dead n5:joining:dead", []string{"n1", "n5", "n4"}, Degraded, "Degraded: n4 and n5 are down; quorum reads and writes continue; any one more node can fail. Start or reconnect n4 and n5; to replace a node that has lost its data, start an empty node with the same name."},
		{"joint", "two leave", "n1:member:alive n2:leaving:alive n3:leaving:alive n4:member:alive n5:member:alive", []string{"n1", "n4", "n5"}, Healthy, "Healthy: 5 of 5 nodes up, every key has 3 replicas; any one node can fail."},
	} {
		c := &api.Cluster{Ring: 2}
		for i, m := range strings.Fields(test.members) {
			part := strings.Split(m, ":")
			c.Members = append(c.Members, api.Member{
				ID: fmt.Sprint("a", i), Name: part[0], State: part[1], Health: part[2],
			})
		}
		r := &api.Ring{
			Ring: 2, Phase: test.phase, Change: &api.RingProgress{},
			Partitions: []api.Partition{{
				Owners:  []string{"n1", "n2", "n3"},
				Pending: test.incoming,
			}},
		}
		v := of(c, r)
		assert.Equal(t, test.state, v.Status, test.name)
		assert.Regexp(t, "^"+regexp.QuoteMeta(test.sentence), v.Message, test.name)
		assert.Regexp(t, "^Ring 2, "+regexp.QuoteMeta(test.phase), v.RingMessage, test.name)
	}
}

// The summary says what a change is waiting for only if it is not obviously making progress.
func TestWaitsLine(t *testing.T) {
	for _, c := range []struct {
		phase string
		rate  float64
		node  api.NodeProgress
		want  bool
	}{
		{"transferring", 9, api.NodeProgress{Health: "alive"}, false},
		{"transferring", 9, api.NodeProgress{Health: "dead", State: "lost"}, false},
		{"transferring", 9, api.NodeProgress{Health: "dead", State: "leaving"}, true},
		{"transferring", 9, api.NodeProgress{Health: "alive", Error: "full"}, true},
		{"transferring", 0, api.NodeProgress{Health: "alive"}, true},
		{"joint", 9, api.NodeProgress{Health: "alive"}, true},
		{"stable", 0, api.NodeProgress{Health: "alive"}, false},
	} {
		ring := &api.Ring{
			Phase: c.phase, Change: &api.RingProgress{
				Rate: c.rate, WaitsFor: []string{"n4"}, Nodes: []api.NodeProgress{c.node},
			},
		}
		if got := BlockersLine(ring); (got == "Waiting: n4.") != c.want {
			t.Errorf("%+v: got %q, want equal to %q: %v", c, got, "Waiting: n4.", c.want)
		}
	}
}

func TestHealthNamesNodesThatAreCatchingUp(t *testing.T) {
	cluster, ring := clusterOf("aaa")
	v := Evaluate(cluster, ring, nil, []api.NodeHistory{{ID: "id-n1"}, {ID: "id-n2", CatchingUp: true}})
	want := "Degraded: n2 is catching up on missed writes; quorum reads and writes continue; any one more node can fail."
	assert.Equal(t, Degraded, v.Status)
	assert.Equal(t, want, v.Message)
}

func TestNoAdviceToStartAMemberThatIsBeingRemoved(t *testing.T) {
	cluster, ring := clusterOf("aaadaada")
	cluster.Members[3].State = "lost"
	assert.Contains(t, Evaluate(cluster, ring, nil, nil).Message, "Start or reconnect n7;")
	cluster.Members[6].State = "lost"
	assert.NotContains(t, Evaluate(cluster, ring, nil, nil).Message, "Start")
}

func TestReportsDecideTheSummary(t *testing.T) {
	misses := func(observer, node string) api.Impairment {
		impairment := impaired(node, api.CauseUnreachable, AllQuorums()...)
		impairment.SeenBy = []string{observer}
		return impairment
	}
	recovers := func(node string, n int, partitions ...int) api.Impairment {
		impairment := impaired(node, api.CauseRecovering, api.AffectsReads, api.AffectsLinearizable)
		impairment.Partitions = map[int][]int{n: partitions}
		return impairment
	}
	full := impaired("n1", api.CauseDiskFull, api.AffectsWrites, api.AffectsLinearizable)

	for want, impairments := range map[string][]api.Impairment{
		"Healthy:": {recovers("n2", 1, 0), impaired("n3", api.CauseStarting, api.AffectsClients)},
		"Degraded: some nodes cannot reach n2 and n3;":                 {misses("n2", "n3"), misses("n3", "n2")},
		"Degraded: n2 and n3 are recovering;":                          {recovers("n2", 3, 0, 1), recovers("n3", 3, 2)},
		"Degraded: n3 is isolated;":                                    {misses("n3", "n1"), misses("n3", "n2"), impaired("n3", api.CauseIsolated, api.AffectsClients)},
		"Degraded: n2 is on fire;":                                     {impaired("n2", "on_fire", api.AffectsWrites)},
		"Unavailable: quorum writes fail for all keys":                 {misses("n2", "n3"), full},
		"Unavailable: linearizable requests fail for 25 % of the keys": {recovers("n2", 3, 0, 4, 7), full},
	} {
		cluster, ring := clusterOf("aaa")
		reports := []Report{{Node: "n1", ID: "id-n1"}, {Node: "n2", ID: "id-n2"}, {Node: "n3", ID: "id-n3"}}
		for i := range reports {
			report := &reports[i]
			for _, impairment := range impairments {
				if impairment.SeenBy == nil && impairment.Node == report.Node {
					report.Impairments = append(report.Impairments, impairment)
				}
				if slices.Contains(impairment.SeenBy, report.Node) {
					report.Observed = append(report.Observed, impairment)
				}
			}
		}
		assert.Contains(t, Evaluate(cluster, ring, Impairments(cluster, "id-n1", reports), nil).Message, want)
	}
}

func TestSilentMemberCountsInNoQuorum(t *testing.T) {
	cluster, ring := clusterOf("aad")
	summary := Evaluate(cluster, ring, Impairments(cluster, "id-n1", []Report{{ID: "id-n1"}}), nil)
	assert.Regexp(t, "^Unavailable: .* n3 is down, and n2 does not respond;", summary.Message)
}
