package ring

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/test/golden"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	var members []Member
	for i, region := range []string{"eu", "eu", "us", "us"} {
		id := NodeID(fmt.Sprintf("%032x", i+1))
		members = append(members, Member{ID: id, Name: fmt.Sprint("n", i+1), Region: region, Zone: "z", Weight: 1, ReadReplica: region == "us"})
	}
	regions := mustFirst(t, 4, members)
	removing := must(t)(regions.BeginChange(members[:3], []NodeID{members[3].ID}))
	removing = must(t)(removing.WithAutoRemoved([]AutoRemoved{{Member: members[3], Vacant: true}}))
	joint := must(t)(removing.AdvancePhase())
	removed := must(t)(joint.AdvancePhase())
	survivor := members[2]
	survivor.ReadReplica = false
	failover := must(t)(removed.ForceFailover([]Member{survivor}, 7))
	rebuild := must(t)(regions.Rebuild([]Member{members[0], {ID: NodeID(fmt.Sprintf("%032x", 5)), Name: "n2", Region: "eu", Weight: 1}}, 0, 8))
	founded := must(t)(NewFoundingLayout("cluster", 4, members[:2], time.UnixMilli(1_800_000_000_000)))

	// Decode accepts a layout only if encoding it again gives the same bytes.
	layout := func(name string, l *Layout) golden.Sample {
		return golden.Exact(name, l.Hash(), l.Encode(), func(b []byte) (uint64, error) {
			decoded, err := Decode(b)
			if err != nil {
				return 0, err
			}
			return decoded.Hash(), nil
		})
	}
	golden.Check(t,
		layout("regions", regions),
		layout("automatic removal", removing),
		layout("joint phase", joint),
		layout("after an automatic removal", removed),
		layout("departures", removed.WithDeparturesSince(joint)),
		layout("forced failover", failover),
		layout("rebuild", rebuild),
		layout("founding", founded),
		golden.Bytes("founding record", founded.Part(founding)),
		golden.Constant("part users", Users),
		golden.Constant("part last-backup", LastBackup),
		golden.Constant("part proposal-id", proposalID),
		golden.Constant("part founding", founding),
		golden.Constant("part read-only", ReadOnly),
		golden.Constant("part jobs", Jobs),
		golden.Constant("part provisioned", Provisioned),
		golden.Constant("part backup secret", BackupSecret),
		golden.Constant("part lineage", Lineage),
		golden.Constant("part file edits", FileEdits),
		golden.Constant("part removed users", RemovedUsers),
		golden.Constant("token", NewKey("bücket", "name").Token),
		golden.Constant("digest", Digest([]byte("object"))),
		golden.Constant("leaves", Leaves),
		golden.Constant("bucket ID", BucketID("b", 2)),
	)
}

// A part that only a later release knows survives the changes that this one makes to the layout.
func TestUnknownPartIsKept(t *testing.T) {
	const unknown Part = 200
	members := regionMembers("eu", 1, 3, false)
	l := must(t)(mustFirst(t, 4, members).WithPart(unknown, []byte("later")))
	l = must(t)(Decode(l.Encode()))
	l = must(t)(l.WithPart(ReadOnly, []byte("why")))
	l = must(t)(l.WithBucketSettings([]byte("settings")))
	l = must(t)(l.BeginChange(members[:2], nil))
	l = must(t)(must(t)(l.AdvancePhase()).AdvancePhase())
	assert.Equal(t, "later", string(must(t)(Decode(l.Encode())).Part(unknown)))
}
