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
			if err != nil || got.reply.Granted != step.granted || a.disk.puts-before != step.puts {
				t.Errorf("%s: %+v, %v, %d writes; want granted %v, %d writes", step.name, got, err, a.disk.puts-before, step.granted, step.puts)
			}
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
		if err != nil || string(got.reply.Value) != "x" {
			t.Errorf("after the power was lost: %+v, %v: want x accepted", got, err)
		}
	})
}

// Where the disk fails there is no answer, and nothing that a later answer could rest on.
func TestFailedWriteIsNoPromise(t *testing.T) {
	inBubble(t, 1, 1, func(c *cluster) {
		a := c.nodes["a"]
		_, err := a.given(t, prepare(1, 1))
		require.NoError(t, err)
		a.disk.failing(errors.New("disk full"))
		if got, err := a.given(t, accept(1, 5, "x")); err == nil ||
			!strings.Contains(err.Error(), "handle Paxos request for ring 1: persist the acceptor state: disk full") {
			t.Fatalf("got %+v, %v", got, err)
		}
		agent, _, _ := a.now()
		if _, value, _, ok := agent.UndecidedValue("ring"); ok {
			t.Errorf("%q is pending", value)
		}
		if got, err := a.given(t, prepare(1, 1)); err == nil ||
			!strings.Contains(err.Error(), "disk full") {
			t.Errorf("with a record that may be on disk or not: %+v", got)
		}
		a.disk.failing(nil)
		if got, err := a.given(t, prepare(1, 2)); err != nil || !got.reply.Granted ||
			!got.reply.Accepted.IsZero() {
			t.Errorf("a round that the failed one would have kept out: %+v, %v", got, err)
		}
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
				t.Errorf("got %+v, %v", got, err)
			}
			if _, value, _, ok := agent.UndecidedValue("ring"); ok {
				t.Errorf("%q is pending", value)
			}
		}
		require.NoError(t, agent.Abstain("ring", 3))
		if got, err := a.given(t, prepare(3, 9)); err != nil || got.refused == "" {
			t.Errorf("instance 3: %+v, %v", got, err)
		}
		a.adopt(3, "three")
		if got, err := a.given(t, prepare(4, 9)); err != nil || !got.reply.Granted {
			t.Errorf("instance 4: %+v, %v", got, err)
		}
		a.crash(true)
		agent.registers = map[string]*register{}
		if err := agent.Abstain("ring", 9); !errors.Is(err, errGone) {
			t.Errorf("a store that is gone: %v", err)
		}
		if _, err := agent.Handle(context.Background(), "b", prepare(4, 9)); !errors.Is(err, errGone) {
			t.Errorf("a store that is gone: %v", err)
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
			t.Errorf("the second message: %v", err)
		}
		if _, value, _, ok := agent.UndecidedValue("ring"); !ok || string(value) != "x" {
			t.Errorf("pending: %q, %v", value, ok)
		}
		agent.MarkChosenBelow("ring", 1)
		if got, err := c.nodes["b"].propose(time.Minute, 1, "z"); err != nil || got != "z" {
			t.Errorf("the others: %q, %v", got, err)
		}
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
		if got, err := propose(); err == nil || errors.Is(err, ErrNoMajority) {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
	for name, c := range map[string]Config{
		"nothing":   {},
		"a long id": {Self: strings.Repeat("n", 256), Peers: link{}, Store: session{}, Admit: agent.config.Admit},
		"no store":  {Self: "a", Peers: link{}, Admit: agent.config.Admit},
	} {
		if _, err := New(c); err == nil || !strings.HasPrefix(err.Error(), "create Paxos agent: ") {
			t.Errorf("%s: %v", name, err)
		}
	}
	ended, stop := context.WithCancel(t.Context())
	stop()
	if got, err := agent.Propose(ended, "r", 1, []string{"a"}, nil, []byte("x")); !errors.Is(err, ErrNoMajority) || errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled before: %q, %v", got, err)
	}
	if _, err := agent.Handle(t.Context(), "b", []byte("what?")); !errors.Is(err, ErrEncoding) {
		t.Errorf("no message: %v", err)
	}
}
