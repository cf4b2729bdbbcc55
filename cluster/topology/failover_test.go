package topology

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// afterLosingEU runs a test in a cluster whose only primary region, eu, has just been lost. n1 is
// the member of eu, and n2 and later are members of the given regions, which are read replicas.
func afterLosingEU(t *testing.T, regions []string, test func(t *testing.T, w *world)) {
	t.Helper()
	regions = append([]string{"eu"}, regions...)
	var members []ring.Member
	for i, region := range regions {
		member := memberOf(testNode(i + 1))
		member.Region = region
		member.ReadReplica = region != "eu"
		members = append(members, member)
	}
	noFaults(t, inWorldOf(t, 1, members, len(members), func(t *testing.T, w *world) {
		w.settle()
		w.host(1).kill()
		w.settle()
		test(t, w)
	}))
}

// force asks a host for a forced failover.
func (w *world) force(i int, promote string) error {
	return w.change(i, api.RingChange{Promote: promote, Force: true})
}

// abandonFailover leaves the state of a failover whose Accept request reached only one voter.
func (w *world) abandonFailover(voter int, promote string, survivors ...int) {
	w.t.Helper()
	f := &failover{from: w.layout(voter)}
	for _, i := range survivors {
		member, _ := f.from.Member(testID(i))
		member.ReadReplica = member.Region != promote
		f.survivors = append(f.survivors, member)
	}
	next, err := f.firstLayout(time.Now())
	require.NoError(w.t, err)
	w.voteForFailover(voter, next)
}

// voteForFailover has one voter accept the first layout of a failover.
func (w *world) voteForFailover(voter int, next *ring.Layout) {
	w.t.Helper()
	from := w.layout(voter)
	voters := []string{string(testID(voter))}
	_, err := w.manager(voter).paxosAgent.Propose(w.t.Context(), failoverRegister, from.Revision()+1, voters, layoutStamp(from), next.Encode())
	require.NoError(w.t, err)
}

func wantError(t *testing.T, err error, code Code, fragments ...string) {
	t.Helper()
	var e *Error
	require.ErrorAs(t, err, &e)
	require.Equal(t, code, e.Code)
	isMissing := func(fragment string) bool { return !strings.Contains(err.Error(), fragment) }
	if slices.ContainsFunc(fragments, isMissing) {
		t.Fatalf("got %v, want %q in it", err, fragments)
	}
}

// Paxos completes an abandoned failover in place of a later one. The plan warns of that, and the
// error says what has begun.
func TestAbandonedFailoverIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		regions []string
		promote string // by the abandoned failover, which keeps n2 and n3
		effect  string
	}{
		"it fences a returned member": {[]string{"us", "us", "us"}, "us", "removes n1 and n4"},
		"it promotes another region":  {[]string{"ap", "us"}, "ap", "makes region ap a primary"},
	} {
		t.Run(name, func(t *testing.T) {
			afterLosingEU(t, c.regions, func(t *testing.T, w *world) {
				w.abandonFailover(2, c.promote, 2, 3)
				risk := w.failoverRisk(3, "us")
				assert.Contains(t, risk, "n2 has voted for an interrupted failover")
				assert.Contains(t, risk, c.effect)

				// n4 responds to the plan but not to Paxos, so the majority includes n2.
				w.with(func() {
					w.hook = func(_ *host, at string, _ uint64) {
						if n4 := w.host(4); n4 != nil && at == "promise" {
							n4.shut = map[ring.NodeID]bool{testID(3): true}
						}
					}
				})
				wantError(t, w.force(3, "us"), Conflict, "another forced failover has begun", c.effect)
			})
		})
	}
}

// The advice in the warning works.
func TestAbandonedFailoverIsAvoidedByStoppingItsVoter(t *testing.T) {
	afterLosingEU(t, []string{"us", "us", "us"}, func(t *testing.T, w *world) {
		w.abandonFailover(2, "us", 2, 3)
		w.host(2).kill()
		w.settle()
		require.NoError(t, w.force(3, "us"))
		w.ends("n3 n4")
	})
}

func TestRepeatingAnAbandonedFailoverNeedsNoWarning(t *testing.T) {
	afterLosingEU(t, []string{"us", "us", "us"}, func(t *testing.T, w *world) {
		w.abandonFailover(2, "us", 2, 3, 4)
		assert.NotContains(t, w.failoverRisk(3, "us"), "interrupted")
		require.NoError(t, w.force(2, "us"))
	})
}

// describeFailoverRisk returns the risk that a dry run of a forced failover reports.
func (w *world) failoverRisk(i int, promote string) string {
	w.t.Helper()
	p, _, err := w.manager(i).planFailover(w.t.Context(), api.RingChange{Promote: promote, Force: true})
	require.NoError(w.t, err)
	return riskText(p)
}

// A majority of ap accepts a failover, but the proposer receives only the response of n4, which has
// a newer revision from the old voters. The others still complete the failover.
func TestFailoverOutcomeIsUnknownAfterANewerRevision(t *testing.T) {
	afterLosingEU(t, []string{"ap", "ap", "ap", "us"}, func(t *testing.T, w *world) {
		const proposer = 5
		newer, err := w.newest().WithTransferLimit(1000)
		require.NoError(t, err)
		fromProposer := map[ring.NodeID]bool{testID(proposer): true}
		writes := map[*host]int{} // of the acceptor's state: first the promise, then the vote
		w.with(func() {
			w.hook = func(h *host, at string, _ uint64) {
				if at != "promise" {
					return
				}
				if len(writes) == 0 {
					w.host(4).layout = newer
					w.host(4).shut = fromProposer
					w.host(4).unheard = true
					w.host(proposer).unheard = true
				}
				writes[h]++
				if writes[h] == 2 {
					h.shut = fromProposer
				}
				if writes[w.host(2)] == 2 && writes[w.host(3)] == 2 {
					w.host(4).shut = nil
					w.hook = nil
				}
			}
		})
		err = w.force(proposer, "us")

		w.host(4).kill()
		w.host(proposer).kill()
		w.until(time.Minute, "the failover begins", func() bool { return w.newest().Epoch() != 0 })
		wantError(t, err, Unknown, "may still begin")
	})
}

// Two attempts each reached one voter. Neither was chosen, so neither begins without an operator.
func TestVotesForDifferentFailoversDoNotAddUp(t *testing.T) {
	afterLosingEU(t, []string{"us", "us", "us"}, func(t *testing.T, w *world) {
		w.abandonFailover(2, "us", 2, 3, 4)
		w.abandonFailover(3, "us", 2, 3, 4) // later, so with another epoch
		time.Sleep(30 * time.Second)
		require.Zero(t, w.newest().Epoch(), "a failover has begun")

		next, _ := w.manager(2).undecidedFailover(w.newest())
		w.voteForFailover(4, next)
		w.ends("n2 n3 n4")
	})
}

// The failover needs the vote of n2, whose store has lost data and holds a corrupt acceptor record.
func TestFailoverAfterItsRecordWasCorrupted(t *testing.T) {
	afterLosingEU(t, []string{"us", "us"}, func(t *testing.T, w *world) {
		w.host(2).kill()
		w.with(func() { w.host(2).meta["paxos/"+failoverRegister] = []byte("corrupt") })
		w.host(2).start(true)
		w.settle()
		require.NoError(t, w.force(3, "us"))
	})
}

// Recovering from a data loss does not discard a vote that is still readable.
func TestFailoverVoteIsKeptAfterDataLoss(t *testing.T) {
	afterLosingEU(t, []string{"us", "us", "us"}, func(t *testing.T, w *world) {
		w.abandonFailover(2, "us", 2, 3, 4)
		w.host(2).kill()
		w.host(2).start(true)
		if next, _ := w.manager(2).undecidedFailover(w.newest()); next == nil {
			t.Error("got no undecided failover on n2, want the one that it voted for")
		}
	})
}

// A documented limit: a failover replaces a newer revision that only a minority of the survivors has.
func TestFailoverDropsSettingsAgreedWhileItStarts(t *testing.T) {
	afterLosingEU(t, []string{"us", "us", "us"}, func(t *testing.T, w *world) {
		from := w.newest()
		newer, err := from.WithBucketSettings([]byte("newer"))
		require.NoError(t, err)
		w.with(func() {
			w.host(4).layout = newer
			w.host(4).unheard = true
		})
		wantError(t, w.force(2, "us"), Conflict, "n4 has a different ring revision")

		// Had n4 received the revision just after the plan, the others could have voted without it.
		w.split([]int{4})
		w.abandonFailover(2, "us", 2, 3, 4)
		next, _ := w.manager(2).undecidedFailover(from)
		w.voteForFailover(3, next)
		w.until(time.Minute, "the failover begins", func() bool { return w.newest().Epoch() != 0 })
		const outdated = "n4 keeps its newer settings: update the limitations in docs/design/regions.md"
		assert.Equal(t, ring.Adopt, newer.DecideSuccession(next, testID(4)), outdated)
		assert.True(t, next.WithSettingsOf(from).Equal(next), outdated)
	})
}
