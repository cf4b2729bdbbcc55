package paxos

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
)

// Three proposers that try once, two that try twice, one that tries three times beside another:
// whatever arrives, crashes and comes back in whatever order, one value is chosen, that was
// proposed, and it stays the only one.
func TestModelAgreesInEveryRun(t *testing.T) {
	race.SkipSlow(t)
	bounds := [][]int{{1, 1}, {2, 1}, {1, 1, 1}, {3, 1}, {2, 2}}
	if !effort.AtLeast(effort.Full) {
		bounds = bounds[:3]
	}
	for _, attempts := range bounds {
		m := newModel(noBug, attempts...)
		require.NoError(t, m.run())
		assert.NotZero(t, m.acceptedValue, "states in which a value is chosen")
		assert.NotEqual(t, len(m.states), m.acceptedValue, "states in which a value is chosen")
		t.Logf("attempts %v: %d states, a value is chosen in %d", attempts, len(m.states), m.acceptedValue)
	}
}

// The mistakes that are made with this protocol are found, each of them.
func TestModelFindsMistakes(t *testing.T) {
	for b, name := range map[bug]string{
		acceptUnchecked: "a value is accepted against a promise",
		ignoreAccepted:  "accepted values are ignored",
		firstAccepted:   "not the newest accepted value",
		reuseBallots:    "ballots are used again after a restart",
		answerUnsynced:  "the promise is not on disk", countAll: "refusals count",
	} {
		var m *model
		var err error
		for _, attempts := range [][]int{{1, 1}, {2, 1}, {1, 1, 1}, {2, 2}} {
			m = newModel(b, attempts...)
			err = m.run()
			if err != nil {
				break
			}
		}
		switch {
		case err == nil:
			t.Errorf("%s: not found in %d states", name, len(m.states))
		case !strings.Contains(err.Error(), "chosen"):
			t.Errorf("%s: found %v", name, err)
		default:
			t.Logf("%s: found after %d states: %v", name, len(m.states), strings.SplitN(err.Error(), "\n", 2)[0])
		}
	}
}

// In whatever state the others have left things: a proposer that goes on alone with any two of the
// acceptors decides in two rounds at most, for what is chosen if something is.
func TestModelChoosesWithASingleProposer(t *testing.T) {
	effort.Require(t, effort.Full)
	for _, attempts := range [][]int{{2, 1}, {1, 1, 1}} {
		m := newModel(noBug, attempts...)
		require.NoError(t, m.run())
		for _, s := range m.states {
			chosen, err := m.choice(s)
			require.NoError(t, err)
			runners := []*Proposer{
				NewProposer("a", modelVoters, []byte("new")),
				NewProposer("z", modelVoters, []byte("new")),
			}
			for p := range attempts {
				runners = append(runners, m.proposers.list[s.proposers[p]].clone())
			}
			for _, p := range runners {
				for down := range acceptors {
					if err := m.goOn(s, p.clone(), down, chosen); err != nil {
						t.Fatalf("%s without %s: %v\n%s", p.node, modelVoters[down], err, m.trace(m.index[s]))
					}
				}
			}
		}
	}
}

// goOn has the proposer run rounds without the acceptor that is down.
func (m *model) goOn(s state, p *Proposer, down int, chosen vote) error {
	var hosts [acceptors]Acceptor
	for a, n := range s.acceptors {
		hosts[a] = m.acceptors.list[n].now
	}
	for round := range 2 {
		p.BeginRound(uint64(round))
		for {
			request, ok := p.Request()
			if !ok {
				break
			}
			for a := range hosts {
				if a == down {
					continue
				}
				var reply Reply
				hosts[a], reply = hosts[a].Receive(request)
				p.HandleReply(modelVoters[a], reply)
			}
			if now, _ := p.Request(); now.Kind == request.Kind {
				break // decided, or overtaken
			}
		}
		if got, ok := p.Chosen(); ok {
			if !chosen.ballot.IsZero() && string(got) != chosen.value {
				return fmt.Errorf("%q is decided, and %q was chosen", got, chosen.value)
			}
			return nil
		}
	}
	return fmt.Errorf("two rounds have not decided")
}
