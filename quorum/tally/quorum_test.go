package tally

import (
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// Compares the verdict for two quorums with a direct count of the responses so far, and of the best
// possible outstanding ones.
func TestWriteInTwoGroups(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(1, ring.MaxReplicas).Draw(t, "owners")
		gains := rapid.IntRange(0, ring.MaxReplicas).Draw(t, "gains")
		var in Set
		for i := range n + gains {
			if i >= n || rapid.Bool().Draw(t, "stays") && in.Count()+gains < ring.MaxReplicas {
				in |= 1 << i
			}
		}
		if in == 0 {
			in = 1
		}
		w, next := rapid.IntRange(1, n).Draw(t, "w"),
			rapid.IntRange(1, in.Count()).Draw(t, "next w")
		tally := Write{
			RequiredQuorums: RequiredQuorums{
				Owners:        Quorum{Replicas: FirstN(n), Need: w, NeedDurable: rapid.IntRange(0, w).Draw(t, "dw")},
				PendingOwners: Quorum{Replicas: in, Need: next, NeedDurable: rapid.IntRange(0, next).Draw(t, "next dw")},
			},
			Sloppy: rapid.Bool().Draw(t, "sloppy"),
		}
		type said struct {
			holds, disk, fallback bool
		}
		replies := map[int]said{}
		for _, i := range rapid.Permutation(list(FirstN(n+gains))).Draw(t, "order") {
			r := said{holds: rapid.IntRange(0, 2).Draw(t, "holds") > 0}
			r.disk = r.holds && rapid.Bool().Draw(t, "disk")
			r.fallback = tally.Sloppy && i < n && rapid.IntRange(0, 3).Draw(t, "fallback") == 0
			replies[i] = r
			if r.holds {
				tally.RecordAck(i, r.disk)
			} else {
				tally.RecordFailure(i)
			}
			if r.holds && r.fallback {
				tally.Fallbacks |= 1 << i
			}
			fallbacks := 0
			met := func(g Quorum, fallbacksCount bool) (now, ever bool) {
				acked, durable, open := 0, 0, 0
				for k := range n + gains {
					r, ok := replies[k]
					switch {
					case !g.Replicas.Has(k):
					case !ok:
						open++
					case r.fallback && !fallbacksCount, !r.holds:
					default:
						acked++
						if r.disk {
							durable++
						}
					}
				}
				return acked >= g.Need && durable >= g.NeedDurable, acked+open >= g.Need && durable+
					open >= g.NeedDurable
			}
			silent := false
			for k := range n {
				r, ok := replies[k]
				silent = silent || !ok
				if ok && r.fallback && r.holds {
					fallbacks++
				}
			}
			now, ever := met(tally.Owners, true)
			nextNow, nextEver := met(tally.PendingOwners, false)
			want := Pending
			switch {
			case now && (nextNow || fallbacks > 0):
				want = Won
			case !ever, !nextEver && fallbacks == 0 && !(tally.Sloppy && silent):
				want = Lost
			}
			if got := tally.Verdict(); got != want {
				t.Fatalf("n=%d %+v: got %v, want %v", n, tally, got, want)
			}
		}
	})
}

// list returns the indexes in a set.
func list(s Set) (out []int) {
	for i := range s.All() {
		out = append(out, i)
	}
	return out
}

// A read with two quorums ends exactly when both have r covered replicas, or one can no longer get
// them. Its result merges all covered objects.
func TestReadInTwoGroups(t *testing.T) {
	objects := []string{"-", "a", "ab", "b"}
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(1, ring.MaxReplicas).Draw(t, "owners")
		gains := rapid.IntRange(0, ring.MaxReplicas).Draw(t, "gains")
		in := FirstN(n+gains) &^ FirstN(rapid.IntRange(max(0, n+gains-ring.MaxReplicas), n).Draw(t, "leave"))
		if in == 0 {
			in = 1
		}
		needs := RequiredQuorums{
			Owners:        Quorum{Replicas: FirstN(n), Need: rapid.IntRange(1, n).Draw(t, "r")},
			PendingOwners: Quorum{Replicas: in, Need: rapid.IntRange(1, in.Count()).Draw(t, "next r")},
		}
		tally := Read{RequiredQuorums: needs}
		holds := map[int]string{} // "" = fails
		for i := range n + gains {
			holds[i] = rapid.SampledFrom(append(objects, "")).Draw(t, "holds")
		}
		covered, failed := Set(0), Set(0)
		known := map[string]bool{}
		object := func(i int) {
			if holds[i] == "" {
				failed |= 1 << i
				tally.RecordFailure(i)
				return
			}
			known[holds[i]] = true
			tally.RecordObject(i, digestOf(sample(holds[i])), sample(holds[i]), 0)
		}
		answered := Set(0)
		for _, i := range rapid.Permutation(list(FirstN(n+gains))).Draw(t, "order") {
			if rapid.Bool().Draw(t, "object") || holds[i] == "" {
				object(i)
			} else {
				tally.RecordDigest(i, digestOf(sample(holds[i])), 0)
			}
			if !failed.Has(i) {
				answered |= 1 << i
			}
			for {
				covered = 0
				for k := range n + gains {
					if answered.Has(k) && known[holds[k]] {
						covered |= 1 << k
					}
				}
				met := (covered&FirstN(n)).Count() >= needs.Owners.Need && (covered&in).Count() >= needs.PendingOwners.Need
				over := (FirstN(n)&^failed).Count() < needs.Owners.Need ||
					(in&^failed).Count() < needs.PendingOwners.Need
				v := tally.Verdict()
				require.Equal(t, met, v == Won, "verdict %v of %+v", v, tally)
				require.Equal(t, over, v == Lost, "verdict %v of %+v", v, tally)
				if v != NeedsFetch {
					break
				}
				asked := 0
				for k := range tally.ReplicasToFetch().All() {
					asked++
					object(k)
				}
				if asked == 0 {
					t.Fatal("fetch without anything to fetch")
				}
			}
			if tally.Verdict() == Won {
				break
			}
		}
		if tally.Verdict() != Won {
			return
		}
		want := sample("-")
		for i := range n + gains {
			if covered.Has(i) {
				want = vclock.MergeObjects(want, sample(holds[i]))
			}
		}
		if digestOf(tally.Merged()) != digestOf(want) {
			t.Fatalf("merged %v, want %v", values(tally.Merged()), values(want))
		}
		if got := tally.CoveredOwnerCount(); got != (covered & FirstN(n)).Count() {
			t.Fatalf("covered owners of %b: got %d, want %d", covered, got, (covered & FirstN(n)).Count())
		}
	})
}
