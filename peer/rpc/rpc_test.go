package rpc

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

var (
	clientID  = ring.NodeID(strings.Repeat("a", 32))
	serverID  = ring.NodeID(strings.Repeat("b", 32))
	stalledID = ring.NodeID(strings.Repeat("c", 32))
)

// link is a Transport from a client to a server. No other node responds.
type link struct {
	client, server *Mux
	lastOp         peer.Op
	lastRequest    []byte
}

func newLink() *link {
	l := &link{server: NewMux(serverID, nil)}
	l.client = NewMux(clientID, l)
	return l
}

func (l *link) Call(ctx context.Context, to ring.NodeID, ringVersion uint64, op peer.Op, request []byte) ([]byte, error) {
	if to != serverID {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	l.lastOp = op
	l.lastRequest = request
	return l.server.Serve(ctx, clientID, ringVersion, request)
}

// blob is a binary message.
type blob struct{ data []byte }

func (b *blob) Wire(c *wire.Codec) { c.Bytes(&b.data) }

// sizedBlob is a binary message that does not encode its length.
type sizedBlob struct{ data []byte }

func (b *sizedBlob) Wire(c *wire.Codec) { c.Raw(&b.data, len(b.data)) }

func handleEcho[T any](_ context.Context, _ ring.NodeID, request T) (T, error) { return request, nil }

// echo checks that a value survives a round trip, and returns the encoded request.
func echo[T any](t *testing.T, value T) []byte {
	t.Helper()
	l := newLink()
	method := Method[T, T]{ID: RepairRoots}
	method.Handle(l.server, handleEcho[T])
	got, err := method.Call(t.Context(), l.client, serverID, value)
	require.NoError(t, err)
	assert.Equal(t, value, got)
	return l.lastRequest
}

func TestTypeSelectsEncoding(t *testing.T) {
	assert.Equal(t, "\x01\x02hi", string(echo(t, blob{data: []byte("hi")})))
	assert.Equal(t, "\x01hi", string(echo(t, []byte("hi"))))
	assert.Equal(t, "\x01\"hi\"", string(echo(t, "hi")))
}

func TestHandlerGetsCallerAndReturnsError(t *testing.T) {
	l := newLink()
	refusal := errors.New("refused")
	method := Method[int, int]{ID: StopRisks}
	for _, mux := range []*Mux{l.client, l.server} {
		method.Handle(mux, func(_ context.Context, from ring.NodeID, _ int) (int, error) {
			assert.Equal(t, clientID, from)
			return 0, refusal
		})
		_, err := method.Call(t.Context(), l.client, mux.self, 1)
		assert.ErrorIs(t, err, refusal, "call to %s", mux.self)
	}
	assert.Equal(t, peer.OpControl, l.lastOp)
}

func TestInvalidRequestsAreRefused(t *testing.T) {
	mux := NewMux(serverID, nil)
	Method[int, int]{ID: StopRisks, MaxRequestBytes: 2}.Handle(mux, handleEcho[int])
	Method[blob, blob]{ID: GroupSizes}.Handle(mux, handleEcho[blob])
	for want, request := range map[string][]byte{
		"method 0 is unknown":            nil,
		"method 255 is unknown":          {255},
		"decode stop_risks request":      {byte(StopRisks), '{'},
		"decode group_sizes request":     {byte(GroupSizes), 0, 0},
		"3 bytes exceeds the limit of 2": {byte(StopRisks), '1', '2', '3'},
	} {
		_, err := mux.Serve(t.Context(), clientID, 0, request)
		assert.ErrorContains(t, err, want)
	}
}

func TestMalformedResponseIsAnError(t *testing.T) {
	l := newLink()
	Method[string, string]{ID: StopRisks}.Handle(l.server, handleEcho[string])
	_, err := Method[string, int]{ID: StopRisks}.Call(t.Context(), l.client, serverID, "text")
	assert.ErrorIs(t, err, message.ErrMalformed)
}

func TestWiringMistakesAreReported(t *testing.T) {
	mux := NewMux(serverID, nil)
	method := Method[int, int]{ID: StopRisks}
	_, err := method.Call(t.Context(), mux, serverID, 1)
	assert.EqualError(t, err, "this node has no handler for stop_risks")

	method.Handle(mux, handleEcho[int])
	assert.PanicsWithValue(t, "rpc: stop_risks is registered twice", func() { method.Handle(mux, handleEcho[int]) })
	method.ID = 255
	assert.PanicsWithValue(t, "rpc: method 255 is not in the table of methods", func() { method.Handle(mux, handleEcho[int]) })
}

func TestFanOutWaitsForOneTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLink()
		method := Method[int, int]{ID: StopRisks, Timeout: time.Second}
		method.Handle(l.client, handleEcho[int])
		method.Handle(l.server, handleEcho[int])

		start := time.Now()
		responses := method.CallAll(t.Context(), l.client, []ring.NodeID{stalledID, "stalled too", clientID, serverID}, 7)
		assert.Equal(t, map[ring.NodeID]int{clientID: 7, serverID: 7}, responses)
		assert.Equal(t, time.Second, time.Since(start))

		self := Node{ID: clientID, Name: "a", Alive: true}
		down := Node{ID: serverID, Name: "b"}
		stalled := Node{ID: stalledID, Name: "c", Alive: true}
		want := []Result[int]{
			{Node: self, Response: 7},
			{Node: down, Err: errDown},
			{Node: stalled, Err: context.DeadlineExceeded},
		}
		assert.Equal(t, want, method.Survey(t.Context(), l.client, []Node{stalled, down, self}, 7))
	})
}

func TestRingMethodChecksVersionAndMembership(t *testing.T) {
	members := []ring.Member{{ID: serverID, Name: "b", Weight: 1}, {ID: clientID, Name: "a", Weight: 1}}
	both, err := ring.NewLayout("test", 16, members)
	require.NoError(t, err)
	serverOnly, err := both.WithMembers(members[:1])
	require.NoError(t, err)

	for name, test := range map[string]struct {
		client, server  *ring.Layout
		allowNonMembers bool
		wantErr         string
	}{
		"member":             {client: both, server: both},
		"no ring":            {client: both, wantErr: "knows no ring yet"},
		"older caller":       {client: both, server: serverOnly, allowNonMembers: true, wantErr: "this node has ring 2"},
		"newer caller":       {client: serverOnly, server: both, wantErr: "this node still has ring 1"},
		"non-member":         {client: serverOnly, server: serverOnly, wantErr: "not a member of ring 2"},
		"allowed non-member": {client: serverOnly, server: serverOnly, allowNonMembers: true},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLink()
			method := RingMethod[blob, sizedBlob]{
				ID:              RepairPush,
				AllowNonMembers: test.allowNonMembers,
				NewResponse:     func(request *blob) sizedBlob { return sizedBlob{data: make([]byte, len(request.data))} },
			}
			currentLayout := func() *ring.Layout { return test.server }
			method.Handle(l.server, currentLayout, func(_ context.Context, _ ring.NodeID, layout *ring.Layout, request blob) (sizedBlob, error) {
				assert.Same(t, test.server, layout)
				return sizedBlob(request), nil
			})

			got, size, err := method.CallWithSize(t.Context(), l.client, serverID, test.client, blob{data: []byte("hi")})
			if test.wantErr != "" {
				assert.ErrorContains(t, err, test.wantErr)
				return
			}
			require.NoError(t, err)
			assert.Equal(t, "hi", string(got.data))
			assert.Equal(t, len(l.lastRequest)+len("hi"), size)
			assert.Equal(t, peer.OpRepair, l.lastOp)
		})
	}
}
