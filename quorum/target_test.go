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
				require.Equal(t, owners, got.owners(), "partition %d", p)
				require.Equal(t, len(owners), got.ownerCount, "partition %d", p)
				require.Equal(t, slices.Index(got.replicas, self), got.self, "partition %d", p)
				require.Equal(t, slices.Contains(owners, self), got.selfIsCountedOwner(), "partition %d", p)
				same := len(pending) == 0 || len(pending) == len(owners) &&
					len(l.NewOwners(p, bucket.N)) == 0
				require.Equal(t, same, got.pending == 0, "partition %d: %+v, pending owners %v", p, got, pending)
				if same {
					require.LessOrEqual(t, len(got.replicas), got.ownerCount, "partition %d: %+v, pending owners %v", p, got, pending)
				}
				for i, id := range got.replicas {
					if !same {
						require.Equal(t, slices.Contains(pending, id), got.pending.Has(i), "partition %d, replica %d", p, i)
					}
					require.True(t, l.OwnsOrWillOwn(id, p, bucket.N), "partition %d: %s must be an owner or a pending owner", p, id)
				}
				if !same {
					require.Equal(t, len(pending), got.pending.Count(), "partition %d", p)
					require.LessOrEqual(t, len(got.replicas), tally.MaxReplicas, "partition %d", p)
				}
				q, e := got.writeQuorums(WriteOptions{})
				require.Nil(t, e, "partition %d", p)
				require.Equal(t, len(owners)/2+1, q.Owners.Need, "partition %d", p)
				require.Equal(t, q.PendingOwners.Need, q.PendingOwners.NeedDurable, "partition %d", p)
				if !same {
					need := map[ring.Phase]int{ring.Transferring: 0, ring.Joint: len(pending)/2 + 1}
					require.Equal(t, need[l.Phase()], q.PendingOwners.Need, "partition %d", p)
				}
				reads := got
				reads.restrictToReadable(self)
				joint := l.Phase() == ring.Joint
				if !same {
					require.Equal(t, joint, reads.pending != 0, "partition %d, %v", p, l.Phase())
				}
				require.Equal(t, owners, reads.owners(), "partition %d, %v", p, l.Phase())
				if !joint {
					require.LessOrEqual(t, len(reads.replicas), reads.ownerCount, "partition %d, %v", p, l.Phase())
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
