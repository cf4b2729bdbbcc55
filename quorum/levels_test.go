package quorum

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

// inRegions returns members for a description such as "eu=3 us=3r", in which r marks a read replica.
// The same region always gets the same ids.
func inRegions(description string) (members []ring.Member) {
	for region := range strings.FieldsSeq(description) {
		name, size, _ := strings.Cut(region, "=")
		for i := range int(size[0] - '0') {
			members = append(members, ring.Member{
				ID: nodeID(100*int(name[0]) + i), Name: fmt.Sprint(name, i), Weight: 1,
				Region: name, ReadReplica: strings.HasSuffix(size, "r"),
			})
		}
	}
	return members
}

func targetIn(l *ring.Layout, region string, n int) target {
	bucket := request.DefaultBucket
	bucket.N = n
	t := newTarget(l, bucket, 0, "")
	t.region = region
	return t
}

func TestLevelsWithRegions(t *testing.T) {
	for _, c := range []struct {
		regions, from string
		level         request.Level
		write, read   string
	}{
		{"eu=3", "eu", request.LocalQuorum, "2 of 3 in eu", "2 of 3 in eu"},
		{"eu=3", "elsewhere", request.EachQuorum, "2 of 3 in eu", "2 of 3 in eu"},
		{"eu=3 us=4", "us", 1, "1 of 6 in eu and us", "1 of 6 in eu and us"},
		{"eu=3 us=4", "us", 3, "3 of 3 in us", "3 of 3 in us"},
		{"eu=3 us=4", "us", request.LocalQuorum, "2 of 3 in us", "2 of 3 in us"},
		{"eu=3 us=4", "us", request.Quorum, "4 of 6 in eu and us", "4 of 6 in eu and us"},
		{"eu=3 us=4", "us", request.All, "6 of 6 in eu and us", "6 of 6 in eu and us"},
		{"eu=3 us=4", "elsewhere", request.LocalQuorum, "2 of 3 in eu", "2 of 3 in eu"},
		{"ap=3 eu=3 us=3", "us", request.EachQuorum, "6 of 9 in ap, eu and us", "6 of 9 in ap, eu and us"},
		{"ap=3r eu=3", "ap", 1, "1 of 3 in eu", "1 of 6 in ap and eu"},
		{"ap=3r eu=3", "ap", 2, "2 of 3 in eu", "2 of 3 in eu"},
		{"ap=3r eu=3", "ap", request.LocalQuorum, "2 of 3 in eu", "2 of 3 in ap"},
		{"ap=3r eu=3", "ap", request.Quorum, "2 of 3 in eu", "2 of 3 in eu"},
		{"ap=3r eu=3", "ap", request.EachQuorum, "2 of 3 in eu", "2 of 3 in eu"},
		{"ap=3r eu=3", "eu", request.All, "3 of 3 in eu", "3 of 3 in eu"},
	} {
		l, err := ring.NewLayout("c", 1, inRegions(c.regions))
		require.NoError(t, err)
		target := targetIn(l, c.from, 3)
		for u, want := range map[replica.Use]string{replica.ForWrite: c.write, replica.ForRead: c.read} {
			g := target.quorumsForLevel(c.level, u).Owners
			if got := fmt.Sprintf("%d of %d in %s", g.Need, g.Replicas.Count(), target.regionNames(g.Replicas)); got != want {
				t.Errorf("%s, %v from %s, use %d: got %s, want %s", c.regions, c.level, c.from, u, got, want)
			}
		}
	}
}

// In the joint phase of a promotion, other nodes may already acknowledge local writes in the new primary
// region alone. A write that reads first what it replaces or changes must find those.
func TestReadBeforeWriteDuringPromotion(t *testing.T) {
	l, err := ring.NewLayout("c", 1, inRegions("eu=3 us=3r"))
	if err == nil {
		l, err = l.BeginChange(inRegions("eu=3r us=3"), nil)
	}
	if err == nil {
		l, err = l.AdvancePhase()
	}
	require.NoError(t, err)

	for _, from := range []string{"eu", "us"} {
		write := targetIn(l, from, 3)
		options := WriteOptions{W: request.LocalQuorum}
		write.need = write.quorumsForLevel(options.W, replica.ForWrite)

		readOptions := write.readBeforeWriteOptions(&options)
		read := targetIn(l, readOptions.region, 3)
		need, e := read.readQuorums(readOptions.R, readOptions.replicaUse())
		assert.Nil(t, e, "from %s", from)
		assert.Equal(t, write.need, need, "from %s", from)
	}
}

func TestDurabilityWithRegions(t *testing.T) {
	l, err := ring.NewLayout("c", 1, inRegions("ap=3 eu=3 us=3"))
	require.NoError(t, err)
	const refused = -1
	for _, c := range []struct {
		w, dw request.Level
		disks int
	}{
		{request.LocalQuorum, request.Unset, 2},
		{request.LocalQuorum, request.LocalQuorum, 2},
		{request.LocalQuorum, 1, 1},
		{request.LocalQuorum, request.None, 0},
		{request.LocalQuorum, request.Quorum, refused},
		{request.LocalQuorum, 3, refused},
		{request.Quorum, request.Unset, 5},
		{request.Quorum, request.LocalQuorum, refused}, // five replicas may not include two of this region
		{request.EachQuorum, request.Unset, 6},
		{request.EachQuorum, request.LocalQuorum, 6},
		{request.All, request.LocalQuorum, 9},
		{request.All, request.EachQuorum, 9},
		{request.All, request.Quorum, 5},
	} {
		target := targetIn(l, "eu", 3)
		need, e := target.writeQuorums(WriteOptions{W: c.w, DW: c.dw})
		got := need.Owners.NeedDurable
		if e != nil {
			got = refused
		}
		if got != c.disks {
			t.Errorf("w=%v dw=%v: %d on disk, want %d (%v)", c.w, c.dw, got, c.disks, e)
		}
	}
}

func TestEachNeedsEveryRegion(t *testing.T) {
	l, err := ring.NewLayout("c", 1, inRegions("eu=3 us=3"))
	require.NoError(t, err)
	target := targetIn(l, "eu", 3)
	need, e := target.writeQuorums(WriteOptions{W: request.EachQuorum})
	if e != nil {
		t.Fatal(e)
	}
	us := slices.Collect(target.replicasInRegion(tally.FirstN(6), "us").All())
	write := tally.Write{RequiredQuorums: need}
	read := tally.Read{RequiredQuorums: need}
	for i := range (target.replicasInRegion(tally.FirstN(6), "eu") | 1<<us[0]).All() {
		write.RecordAck(i, true)
		read.RecordObject(i, 1, sample("a"), 0)
	}
	assert.Equal(t, tally.Pending, write.Verdict(), "three in eu and one in us")
	assert.Equal(t, tally.Pending, read.Verdict(), "three in eu and one in us")
	write.RecordAckPendingSync(us[1])
	assert.Equal(t, tally.Pending, write.Verdict(), "the second one in us has not synced")
	write.RecordAck(us[1], true)
	read.RecordFailure(us[1])
	read.RecordFailure(us[2])
	assert.Equal(t, tally.Won, write.Verdict())
	assert.Equal(t, tally.Lost, read.Verdict())
}

// After any change of regions and roles, a read finds a write that was acknowledged before the change
// or in its joint phase, if their levels promise that. The write is on a minimal quorum. If it came
// before the joint phase, it is also on the nodes that have synced.
func TestQuorumsOverlapAcrossChangesOfRegions(t *testing.T) {
	seenBy := map[request.Level][]request.Level{
		request.LocalQuorum: {request.LocalQuorum, request.EachQuorum},
		request.Quorum:      {request.Quorum, request.EachQuorum},
		request.EachQuorum:  {request.LocalQuorum, request.Quorum, request.EachQuorum},
	}
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(1, 3).Draw(t, "n")
		names := []string{"ap", "eu", "us"}
		draw := func() []ring.Member {
			description := ""
			primary := rapid.SampledFrom(names).Draw(t, "primary")
			for _, name := range names {
				role := rapid.SampledFrom([]string{"", "r", "absent"}).Draw(t, name)
				if name == primary {
					role = ""
				}
				if role != "absent" {
					description += fmt.Sprintf(" %s=%d%s", name, rapid.IntRange(n, 4).Draw(t, "size"), role)
				}
			}
			return inRegions(description)
		}
		before, err := ring.NewLayout("c", 1, draw())
		require.NoError(t, err)
		filling, err := before.BeginChange(draw(), nil)
		require.NoError(t, err)
		joint, err := filling.AdvancePhase()
		require.NoError(t, err)
		after := joint.TargetLayout()

		from := rapid.SampledFrom(names).Draw(t, "region of the client")
		for _, under := range []*ring.Layout{filling, joint} {
			for _, w := range []request.Level{request.LocalQuorum, request.Quorum, request.EachQuorum} {
				holders := minimalQuorum(t, targetIn(under, from, n), w)
				if under == filling {
					holders = append(holders, filling.NewOwners(0, n)...)
				}
				if under == filling && filling.StayingOwnersMustSync() {
					holders = append(holders, after.Owners(0, n)...)
				}
				for _, r := range seenBy[w] {
					reader := ring.WriteRegion(after.Regions(), from) // read replicas promise nothing
					if canMiss(targetIn(after, reader, n), r, holders) {
						t.Fatalf("r=%v can miss w=%v from %s in phase %v: %v to %v", r, w, from, under.Phase(), before.Regions(), after.Regions())
					}
				}
			}
		}
	})
}

// minimalQuorum returns random nodes that are enough for a write, and none of which can be left out.
func minimalQuorum(t *rapid.T, target target, w request.Level) (nodes []ring.NodeID) {
	need := target.quorumsForLevel(w, replica.ForWrite)
	have := tally.FirstN(len(target.replicas))
	for _, i := range rapid.Permutation(slices.Collect(have.All())).Draw(t, "order") {
		if need.Shortfall(have&^(1<<i)) == 0 {
			have &^= 1 << i
		}
	}
	for i := range have.All() {
		nodes = append(nodes, target.replicas[i])
	}
	return nodes
}

// canMiss reports whether a read can reach its quorum without any replica that holds the write.
func canMiss(target target, r request.Level, holders []ring.NodeID) bool {
	need := target.quorumsForLevel(r, replica.ForRead)
	var others tally.Set
	for i, id := range target.replicas {
		if !slices.Contains(holders, id) {
			others |= 1 << i
		}
	}
	return need.Shortfall(others) == 0
}

func TestWeakWritesConfirmInTheirRegion(t *testing.T) {
	l, err := ring.NewLayout("c", 1, inRegions("eu=3 us=3"))
	require.NoError(t, err)
	target := targetIn(l, "eu", 3)
	for w, want := range map[request.Level]request.Level{1: request.LocalQuorum, 2: request.LocalQuorum, request.LocalQuorum: request.LocalQuorum, request.Quorum: request.Quorum, request.All: request.EachQuorum} {
		if got := target.majorityLevel(&WriteOptions{W: w}); got != want {
			t.Errorf("w=%v reads with r=%v, want %v", w, got, want)
		}
	}
}
