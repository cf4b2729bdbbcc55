package peer

import (
	"bytes"
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

const idC = ring.NodeID("cccccccccccccccccccccccccccccccc")

// multipartTest has the caller A and two servers. B copies parts to C, but has another ring version and
// refuses its own requests. C responds with the payload that its handler has received.
type multipartTest struct {
	t        *testing.T
	caller   *Client
	receiver *Server
}

func withMultipart(t *testing.T, test func(t *testing.T, m multipartTest)) {
	synctest.Test(t, func(t *testing.T) {
		listeners := map[ring.NodeID]*pipes{idB: newPipes(), idC: newPipes()}
		clientOf := func(self ring.NodeID) *Client {
			return openClient(t, "", func(c *Config) {
				c.Self = self
				c.Addr = func(id ring.NodeID) (string, bool) { return string(id), true }
				c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
					return listeners[ring.NodeID(addr)].dial(ctx, addr)
				}
			})
		}
		refuse := func(context.Context, ring.NodeID, uint64, Op, []byte) ([]byte, error) {
			return nil, message.StaleRingError("another ring")
		}
		echo := func(_ context.Context, from ring.NodeID, ringVersion uint64, _ Op, payload []byte) ([]byte, error) {
			assert.Equal(t, idA, from)
			assert.EqualValues(t, 7, ringVersion)
			return payload, nil
		}
		openServer(t, &handler{call: refuse}, func(c *Config) {
			c.Listener = listeners[idB]
			c.Client = clientOf(idB)
		})
		receiver := openServer(t, &handler{call: echo}, func(c *Config) {
			c.Self = idC
			c.Listener = listeners[idC]
			c.Memory = budget.NewStage("replica_memory", 1<<20)
		})
		test(t, multipartTest{t: t, caller: clientOf(idA), receiver: receiver})

		time.Sleep(2 * MaxPartWait)
		receiver.assembly.mu.Lock()
		defer receiver.assembly.mu.Unlock()
		assert.Zero(t, receiver.assembly.used)
		assert.Empty(t, receiver.assembly.slots)
	})
}

// distribute sends a part to B.
func (m multipartTest) distribute(id PartID, data []byte) {
	_, err := m.caller.WriteBatchMultipart(m.t.Context(), idB, 7, Multipart{Parts: []Part{{ID: id, Data: data, CopyTo: []ring.NodeID{idC}}}})
	assert.Equal(m.t, OutcomeStale, message.OutcomeOf(err))
}

// await sends C a request with an awaited part in angle brackets.
func (m multipartTest) await(id PartID) (string, error) {
	parts := []Part{{Data: []byte("<")}, {ID: id, Awaited: true}, {Data: []byte(">")}}
	response, err := m.caller.WriteBatchMultipart(m.t.Context(), idC, 7, Multipart{Parts: parts, Wait: time.Second})
	return string(response), err
}

func TestPartsArriveBeforeTheirRequests(t *testing.T) {
	withMultipart(t, func(t *testing.T, m multipartTest) {
		values := [][]byte{[]byte("first"), []byte("second"), bytes.Repeat([]byte("l"), 2*readBuffer)}
		for i, value := range values {
			m.distribute(PartID{uint64(i)}, value)
			synctest.Wait()
		}
		for i, value := range values {
			got, err := m.await(PartID{uint64(i)})
			require.NoError(t, err)
			assert.Equal(t, "<"+string(value)+">", got)
		}
	})
}

func TestRequestWaitsForItsPart(t *testing.T) {
	withMultipart(t, func(t *testing.T, m multipartTest) {
		id := NewPartID()
		time.AfterFunc(time.Second/2, func() {
			_, err := m.caller.Call(t.Context(), idC, 7, OpWriteBatch, make([]byte, 100))
			assert.NoError(t, err, "a later request, which overwrites the read buffer")
			m.distribute(id, []byte("part"))
		})
		got, err := m.await(id)
		require.NoError(t, err)
		assert.Equal(t, "<part>", got)
	})
}

func TestPartArrivesTooLate(t *testing.T) {
	withMultipart(t, func(t *testing.T, m multipartTest) {
		id := NewPartID()
		began := time.Now()
		_, err := m.await(id)
		failed(t, err, OutcomeIncomplete, true)
		assert.Equal(t, time.Second, time.Since(began))
		m.distribute(id, []byte("part"))
	})
}

func TestAssemblyMemoryIsBounded(t *testing.T) {
	withMultipart(t, func(t *testing.T, m multipartTest) {
		m.distribute(PartID{1}, make([]byte, m.receiver.assembly.limit))
		_, err := m.await(PartID{1})
		failed(t, err, OutcomeIncomplete, true)

		m.distribute(PartID{2}, make([]byte, m.receiver.assembly.limit-partOverhead))
		synctest.Wait()
		_, err = m.await(PartID{2})
		failed(t, err, OutcomeIncomplete, true)
	})
}
