package paxos

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// prepare and accept are messages of an instance, as b sends them.
func prepare(instance, round uint64) []byte {
	return message{
		register: "ring", instance: instance, basis: []byte("about it"),
		Request: Request{Kind: Prepare, Ballot: Ballot{round, "b", 7}},
	}.encode()
}

func accept(instance, round uint64, value string) []byte {
	return message{
		register: "ring", instance: instance, basis: []byte("about it"),
		Request: Request{Kind: Accept, Ballot: Ballot{round, "b", 7}, Value: []byte(value)},
	}.encode()
}

// given is what the node answers.
func (n *node) given(t *testing.T, payload []byte) (response, error) {
	t.Helper()
	agent, ctx, _ := n.now()
	b, err := agent.Handle(ctx, "b", bytes.Clone(payload))
	if err != nil {
		return response{}, err
	}
	a, err := decodeResponse(b)
	require.NoError(t, err)
	return a, nil
}

// A record is written before an answer that rests on it, and for no other.
func TestRepliesAreDurable(t *testing.T) {
	inBubble(t, 1, 1, func(c *cluster) {
		a := c.nodes["a"]
		for _, step := range []struct {
			name    string
			payload []byte
			granted bool
			puts    int
		}{
			{"a promise", prepare(1, 5), true, 1},
			{"the same again", prepare(1, 5), true, 0},
			{"a lower ballot", prepare(1, 4), false, 0},
			{"a value", accept(1, 5, "x"), true, 1},
			{"the same again", accept(1, 5, "x"), true, 0},
			{"a value under a lower ballot", accept(1, 4, "y"), false, 0},
			{"a value under a higher one", accept(1, 6, "x"), true, 1},
			{"the next instance", prepare(2, 1), true, 1},
		} {
			if step.name == "the next instance" {
				a.adopt(1, "x")
			}
			before := a.disk.puts
			got, err := a.given(t, step.payload)
			require.NoError(t, err, step.name)
			assert.Equal(t, step.granted, got.reply.Granted, "%s: granted", step.name)
			assert.Equal(t, step.puts, a.disk.puts-before, "%s: writes", step.name)
		}
	})
}

// What a killed process has written may be read by the next one and still not be on disk. It is put
// there before it is answered for.
func TestLoadedRecordIsSyncedBeforeReplying(t *testing.T) {
	inBubble(t, 1, 1, func(c *cluster) {
		a := c.nodes["a"]
		steps := 0
		c.set(func() {
			c.step = func(string) {
				steps++
				if steps == 2 { // written, not synced
					a.crash(false)
				}
			}
		})
		if _, err := a.given(t, accept(1, 5, "x")); err == nil {
			t.Fatal("a dead process has answered")
		}
		a.start()
		got, err := a.given(t, accept(1, 5, "x"))
		require.NoError(t, err, "after the restart")
		require.True(t, got.reply.Granted, "after the restart")
		a.crash(true)
		a.start()
		got, err = a.given(t, prepare(1, 6))
		require.NoError(t, err)
		assert.Equal(t, "x", string(got.reply.Value), "after a power loss")
	})
}

// Where the disk fails there is no answer, and nothing that a later answer could rest on.
func TestFailedWriteIsNoPromise(t *testing.T) {
	inBubble(t, 1, 1, func(c *cluster) {
		a := c.nodes["a"]
		_, err := a.given(t, prepare(1, 1))
		require.NoError(t, err)
		a.disk.failing(errors.New("disk full"))
		_, err = a.given(t, accept(1, 5, "x"))
		require.ErrorContains(t, err, "handle Paxos request for ring 1: persist the acceptor state: disk full")
		agent, _, _ := a.now()
		if _, value, _, ok := agent.UndecidedValue("ring"); ok {
			t.Errorf("%q is pending", value)
		}
		_, err = a.given(t, prepare(1, 1))
		assert.ErrorContains(t, err, "disk full", "the record may or may not be on disk")
		a.disk.failing(nil)
		got, err := a.given(t, prepare(1, 2))
		require.NoError(t, err)
		assert.True(t, got.reply.Granted, "the failed round must not block this one")
		assert.True(t, got.reply.Accepted.IsZero(), "accepted %v, want nothing", got.reply.Accepted)
	})
}

// A record that is damaged is no empty one. Only a promise to abstain replaces it.
func TestDamagedRecord(t *testing.T) {
	inBubble(t, 1, 1, func(c *cluster) {
		a := c.nodes["a"]
		a.adopt(2, "two")
		got, err := a.given(t, accept(3, 5, "x"))
		require.NoError(t, err)
		require.True(t, got.reply.Granted, "got.reply.Granted")
		a.crash(true)
		a.disk.written["paxos/ring"][20] ^= 1
		a.start()
		agent, _, _ := a.now()
		for range 2 {
			if got, err := a.given(t, prepare(3, 9)); !errors.Is(err, ErrEncoding) {
				t.Errorf("prepare: got %+v, %v, want ErrEncoding", got, err)
			}
			if _, value, _, ok := agent.UndecidedValue("ring"); ok {
				t.Errorf("%q is pending", value)
			}
		}
		require.NoError(t, agent.Abstain("ring", 3))
		got, err = a.given(t, prepare(3, 9))
		require.NoError(t, err)
		assert.NotEmpty(t, got.refused, "instance 3: %+v", got)
		a.adopt(3, "three")
		got, err = a.given(t, prepare(4, 9))
		require.NoError(t, err)
		assert.True(t, got.reply.Granted, "instance 4: %+v", got)
		a.crash(true)
		agent.registers = map[string]*register{}
		assert.ErrorIs(t, agent.Abstain("ring", 9), errGone, "a store that is gone")
		if _, err := agent.Handle(context.Background(), "b", prepare(4, 9)); !errors.Is(err, errGone) {
			t.Errorf("a store that is gone: got %v, want %v", err, errGone)
		}
	})
}

// While the disk stalls, requests wait until their context ends, in virtual time too, and calls
// that do not need the disk do not wait.
func TestStalledDisk(t *testing.T) {
	inBubble(t, 3, 1, func(c *cluster) {
		a := c.nodes["a"]
		_, err := a.given(t, accept(1, 1, "x"))
		require.NoError(t, err)
		hang := make(chan struct{})
		a.disk.mu.Lock()
		a.disk.hang = hang
		a.disk.mu.Unlock()
		first := make(chan error, 1)
		go func() {
			_, err := a.given(t, accept(1, 5, "y"))
			first <- err
		}()
		synctest.Wait()
		agent, ctx, _ := a.now()
		second, stop := context.WithTimeout(ctx, time.Hour)
		defer stop()
		if _, err := agent.Handle(second, "b", prepare(1, 6)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the second message: got %v, want DeadlineExceeded", err)
		}
		_, value, _, ok := agent.UndecidedValue("ring")
		assert.True(t, ok, "no value is undecided")
		assert.Equal(t, "x", string(value))
		agent.MarkChosenBelow("ring", 1)
		chosen, err := c.nodes["b"].propose(time.Minute, 1, "z")
		assert.NoError(t, err)
		assert.Equal(t, "z", chosen)
		a.disk.mu.Lock()
		a.disk.hang = nil
		a.disk.mu.Unlock()
		close(hang)
		assert.NoError(t, <-first, "the first message")
	})
}

// A look at what is pending does not wait for a message that has the record read.
func TestPendingDoesNotWait(t *testing.T) {
	agent := silent(t)
	r := agent.getOrCreateRegister("ring")
	if !r.ioLock.tryLock() {
		t.Fatal("somebody is in")
	}
	defer r.ioLock.unlock()
	if _, _, _, ok := agent.UndecidedValue("ring"); ok {
		t.Error("something is pending")
	}
}

// silent is an agent that is alone.
func silent(t testing.TB) *Agent {
	t.Helper()
	c := &cluster{t: t}
	d := &disk{c: c, written: map[string][]byte{}, durable: map[string][]byte{}}
	agent, err := New(Config{
		Self: "a", Peers: link{}, Store: session{d, 0},
		Admit: func(string, uint64, string, []byte) Admission { return Admission{} },
	})
	require.NoError(t, err)
	return agent
}

// confused answers every request as if it had been another one.
type confused struct{}

func (confused) Call(context.Context, string, []byte) ([]byte, error) {
	return response{
		reply: Reply{Kind: Accept, Ballot: lowBallot, Granted: true, Promised: lowBallot},
	}.encode(), nil
}

// An answer to something else is none.
func TestReplyToAnotherRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := silent(t)
		agent.config.Peers = confused{}
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		_, err := agent.Propose(ctx, "ring", 1, []string{"b", "c"}, nil, []byte("x"))
		require.ErrorIs(t, err, ErrNoMajority)
		require.NotErrorIs(t, err, ErrOutcomeUnknown)
		assert.ErrorContains(t, err, "c: the reply belongs to another request")
	})
}

func TestArguments(t *testing.T) {
	agent := silent(t)
	big := make([]byte, MaxValue+1)
	for name, propose := range map[string]func() ([]byte, error){
		"no register": func() ([]byte, error) {
			return agent.Propose(t.Context(), "", 1, []string{"a"}, nil, nil)
		},
		"a long register": func() ([]byte, error) {
			return agent.Propose(t.Context(), strings.Repeat("r", 256), 1, []string{"a"}, nil, nil)
		},
		"instance 0": func() ([]byte, error) {
			return agent.Propose(t.Context(), "r", 0, []string{"a"}, nil, nil)
		},
		"no voters": func() ([]byte,
			error,
		) {
			return agent.Propose(t.Context(), "r", 1, nil, nil, nil)
		},
		"a voter twice": func() ([]byte, error) {
			return agent.Propose(t.Context(), "r", 1, []string{"a", "b", "a"}, nil, nil)
		},
		"too large": func() ([]byte, error) {
			return agent.Propose(t.Context(), "r", 1, []string{"a"}, nil, big)
		},
		"too much with it": func() ([]byte, error) {
			return agent.Propose(t.Context(), "r", 1, []string{"a"}, big, nil)
		},
	} {
		_, err := propose()
		assert.Error(t, err, name)
		assert.NotErrorIs(t, err, ErrNoMajority, name)
	}
	for name, c := range map[string]Config{
		"nothing":   {},
		"a long id": {Self: strings.Repeat("n", 256), Peers: link{}, Store: session{}, Admit: agent.config.Admit},
		"no store":  {Self: "a", Peers: link{}, Admit: agent.config.Admit},
	} {
		_, err := New(c)
		require.Error(t, err, name)
		assert.Regexp(t, "^create Paxos agent: ", err.Error(), name)
	}
	ended, stop := context.WithCancel(t.Context())
	stop()
	_, err := agent.Propose(ended, "r", 1, []string{"a"}, nil, []byte("x"))
	assert.ErrorIs(t, err, ErrNoMajority)
	assert.NotErrorIs(t, err, ErrOutcomeUnknown)
	assert.ErrorIs(t, err, context.Canceled)
	if _, err := agent.Handle(t.Context(), "b", []byte("what?")); !errors.Is(err, ErrEncoding) {
		t.Errorf("malformed message: got %v, want ErrEncoding", err)
	}
}
