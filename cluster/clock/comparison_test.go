package clock

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestJumpsThatNoMajorityHasSeen(t *testing.T) {
	before := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	off := func(by time.Duration) reading { return newReading(before.Add(by), 0, 0) }
	confirmed := state{base: before, compared: true, confirmed: true}

	suspended := peerReading{wall: off(time.Hour), confirmed: new(off(0))}
	minority := comparison{own: off(time.Hour), peers: []peerReading{suspended}, members: 5, isMember: true}
	assert.Equal(t, time.Hour, minority.nextState(confirmed).maxLag, "both machines were suspended")

	minority.peers[0].wall = off(0)
	assert.Zero(t, minority.nextState(confirmed).maxLag, "only this node's clock has jumped")

	alone := comparison{own: off(-time.Hour), members: 3, isMember: true}
	assert.Zero(t, alone.nextState(confirmed).maxLag, "a confirmed time has certainly passed")
	assert.Equal(t, state{base: before.Add(-time.Hour), maxLag: time.Hour}, alone.nextState(state{base: before}), "either reading may be right")
}

func TestFirstComparison(t *testing.T) {
	right := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	off := func(by time.Duration) reading { return newReading(right.Add(by), 0, 0) }
	correct := peerReading{wall: off(0)}
	for name, test := range map[string]struct {
		votes comparison
		want  state
	}{
		"single node": {
			comparison{own: off(0), members: 1, isMember: true},
			state{base: right, compared: true, confirmed: true},
		},
		"cut off": {
			comparison{own: off(0), members: 3, isMember: true},
			state{base: right},
		},
		"peers are down": {
			comparison{own: off(0), peers: []peerReading{correct}, members: 5, isMember: true},
			state{base: right, compared: true},
		},
		"small error": {
			comparison{own: off(3 * time.Second), peers: []peerReading{correct, correct}, members: 3, isMember: true},
			state{Status: Status{Offset: 3 * time.Second}, base: right, compared: true, confirmed: true},
		},
		"not a member": {
			comparison{own: off(time.Hour), peers: []peerReading{correct}, members: 1},
			state{Status: Status{Offset: time.Hour, Outlier: true}, base: right, compared: true, confirmed: true},
		},
		"two nodes disagree": {
			comparison{own: off(time.Hour), peers: []peerReading{correct}, members: 2, isMember: true},
			state{Status: Status{Offset: time.Hour, NoMajority: true}, base: right, maxLag: time.Hour, compared: true},
		},
		"a peer has a confirmed time": {
			comparison{own: off(-time.Hour), peers: []peerReading{{wall: off(0), confirmed: new(off(0))}}, members: 2, isMember: true},
			state{Status: Status{Offset: -time.Hour, NoMajority: true}, base: right, compared: true, confirmed: true},
		},
	} {
		assert.Equal(t, test.want, test.votes.nextState(state{base: test.votes.own.earliest}), name)
	}
}
