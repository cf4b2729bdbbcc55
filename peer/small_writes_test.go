package peer

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/ring"
)

// A small write cannot wait, so writes that can must not take its memory.
func TestSmallWriteBesideLargerOnes(t *testing.T) {
	slowDisk := &handler{write: func(_ ring.NodeID, _ uint64, _ ring.Key, _ []byte, _, _ bool, done func(error)) {
		time.AfterFunc(100*time.Millisecond, func() { done(nil) })
	}}
	bubble(t, slowDisk, nil, func(t *testing.T, _ *pipes, _ *Server, client *Client) {
		large := make([]byte, 900<<10)
		for range 80 {
			client.Write(within(t, time.Minute), idB, 1, someKey, large, false, false, func(bool, error) {})
			synctest.Wait()
		}
		assert.NoError(t, write(within(t, time.Minute), client, someKey, make([]byte, 20<<10)))
		time.Sleep(time.Second)
	})
}
