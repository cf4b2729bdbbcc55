package peer

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer/message"
)

func TestReadModesSurviveEncoding(t *testing.T) {
	for _, digestOnly := range []bool{false, true} {
		for _, limit := range []int{0, message.SmallObject, message.SmallObject + 1, MaxFrame} {
			want := message.ReadMode{DigestOnly: digestOnly, Limit: limit}
			flags, rest := encodeReadMode(want)
			assert.Zero(t, flags&^allowedFlags(OpRead), "unknown flags of %+v", want)
			got, err := parseReadMode(flags, rest)
			require.NoError(t, err)
			assert.Equal(t, want, got)
		}
	}
}

func TestMalformedReadModes(t *testing.T) {
	_, err := parseReadMode(0, make([]byte, 4))
	assert.ErrorIs(t, err, errMessage, "a limit without its flag")
	_, err = parseReadMode(flagLimit, make([]byte, 3))
	assert.ErrorIs(t, err, errMessage, "a truncated limit")
}
