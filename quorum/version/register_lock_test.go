package version

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// A write is preempted, but the next leader adopts its proposal and locks the key.
func TestChosenWriteKeepsALaterLock(t *testing.T) {
	proposals := &Proposals{Promise: register.Promise{Ballot: register.FirstBallot(1)}}
	write := Write{Type: request.Linearizable, Now: time.Now, Value: request.Value{Bytes: []byte("v")}, Proposals: proposals}
	proposed, err := write.Apply(vclock.Object{}, 0)
	require.NoError(t, err)
	proposals.Sent = append(proposals.Sent, proposals.Result)

	step := register.Step{Lock: register.Lock{Txn: register.TxnID{N: 3, Slot: "s", Revision: 1}}}
	locked, err := register.ApplyStep(proposed, register.FirstBallot(2), 0, 0, step)
	require.NoError(t, err)

	proposals.Promise.Ballot = register.FirstBallot(3)
	again, err := write.Apply(locked, 0)
	require.NoError(t, err)
	assert.Equal(t, locked.Siblings[0].Lock, again.Siblings[0].Lock)
	assert.Equal(t, proposed.MaxTime(), proposals.Result.Revision)
}
