package quorum

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

// In every phase of random ring changes, a target lists the owners and then the pending owners.
// Reads never ask a node that is still receiving data.
func TestTargets(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		set := func(name string) (out []ring.Member) {
			for _, i := range rapid.SliceOfNDistinct(rapid.IntRange(1, 18), 1, 12, rapid.ID[int]).Draw(t, name) {
				out = append(out, ring.Member{ID: nodeID(i), Name: fmt.Sprint("n", i), Weight: 1})
			}
			return out
		}
		l, err := ring.NewLayout("test", 8, set("members"))
		require.NoError(t, err)
		l, err = l.BeginChange(set("later"), nil)
		require.NoError(t, err)
		bucket := request.DefaultBucket
		bucket.N = rapid.IntRange(1, ring.MaxReplicas).Draw(t, "n")
		self := nodeID(rapid.IntRange(1, 18).Draw(t, "self"))
		for range 3 {
			for p := range l.Partitions() {
				owners, pending := l.Owners(p, bucket.N), l.OwnersAfterChange(p, bucket.N)
				got := newTarget(l, bucket, p, self)
				if !slices.Equal(got.owners(), owners) || got.ownerCount != len(owners) ||
					got.self != slices.Index(got.replicas, self) ||
					got.selfIsCountedOwner() != slices.Contains(owners, self) {
					t.Fatalf("partition %d: %+v", p, got)
				}
				same := len(pending) == 0 || len(pending) == len(owners) &&
					len(l.NewOwners(p, bucket.N)) == 0
				if same != (got.pending == 0) || same && len(got.replicas) > got.ownerCount {
					t.Fatalf("partition %d: %+v, incoming %v", p, got, pending)
				}
				for i, id := range got.replicas {
					if !same && got.pending.Has(i) != slices.Contains(pending, id) ||
						!l.OwnsOrWillOwn(id, p, bucket.N) {
						t.Fatalf("partition %d, place %d: %+v, incoming %v", p, i, got, pending)
					}
				}
				if !same &&
					(got.pending.Count() != len(pending) || len(got.replicas) > tally.MaxReplicas) {
					t.Fatalf("partition %d: %+v, incoming %v", p, got, pending)
				}
				if q, e := got.writeQuorums(WriteOptions{}); e != nil ||
					q.Owners.Need != len(owners)/2+1 ||
					q.PendingOwners.NeedDurable != q.PendingOwners.Need || !same &&
					q.PendingOwners.Need != map[ring.Phase]int{
						ring.Transferring: 0, ring.Joint: len(pending)/2 + 1,
					}[l.Phase()] {
					t.Fatalf("partition %d: %+v, %v", p, q, e)
				}
				reads := got
				reads.restrictToReadable(self)
				if joint := l.Phase() == ring.Joint; joint != (reads.pending != 0) && !same ||
					!slices.Equal(reads.owners(), owners) || !joint &&
					len(reads.replicas) > reads.ownerCount {
					t.Fatalf("partition %d, %v: reads go to %+v", p, l.Phase(), reads)
				}
			}
			if l.Phase() == ring.Stable {
				break
			}
			l, err = l.AdvancePhase()
			require.NoError(t, err)
		}
	})
}
