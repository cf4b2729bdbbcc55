package quorum

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

// Some clients write "no deadline" as the greatest date that they can represent.
func TestDistantDeadlineSurvivesForwarding(t *testing.T) {
	const lastEncodableYear = 2262
	for _, year := range []int{2300, 2600, 9999} {
		sent := forwardedWrite{key: ring.NewKey("b", "k"), value: text("v"), maxRole: rolePreferred}
		sent.options.StartBy = time.Date(year, time.December, 31, 0, 0, 0, 0, time.UTC)
		received, err := message.Decode(message.Encode(&sent, sent.sizeHint()), forwardedWrite{})
		require.NoError(t, err)
		if got := received.options.StartBy.Year(); got != lastEncodableYear {
			t.Errorf("a deadline in %d: got the year %d, want %d", year, got, lastEncodableYear)
		}
	}
}
