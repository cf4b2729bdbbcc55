package watch

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

// Clients store tokens, so these must never change.
func TestTokensOfAllCursorStates(t *testing.T) {
	const prefix = "AQAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAQAAAAAAAAAB"
	for suffix, c := range map[string]cursor{
		"AAAAAKJib5EDMPJm": {state: stateJoining},
		"AQAAAMZ1gQGMal7P": {state: stateMember},
		"AwAAAJDw7IZakUzB": {state: stateFormer},
		"BAAAABxovzp04kFi": {state: stateRemoteJoining},
		"BQAAAItYTMzKkc_n": {state: stateRemoteMember},
		"CQAAAFauEo241Fig": {state: stateMember, isLost: true},
		"EQAAAMKHwJH7S7aN": {state: stateMember, isStalled: true},
		"GwAAAMbpWIoWKei8": {state: stateFormer, isLost: true, isStalled: true},
	} {
		c.node = 1
		p := position{cursors: []cursor{c}}
		assert.Equal(t, prefix+suffix, p.token(), "%+v", c)
		assert.Equal(t, p, parseToken(prefix+suffix))
	}
}
