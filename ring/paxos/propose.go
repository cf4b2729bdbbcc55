package paxos

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
)

const callTime = 2 * time.Second // for one message

// Pauses. Each is chosen at random between half of the value and the whole.
const (
	// before a message is sent again after a failure or a refusal; doubles each time
	firstRepeat = 100 * time.Millisecond
	lastRepeat  = 2 * time.Second
	// before a new round after another proposer's ballot took precedence; doubles each time
	firstBackOff = 100 * time.Millisecond
	lastBackOff  = 3 * time.Second
)

// Propose gets a value decided for the instance and returns it. The result may be another
// proposer's value, so the caller must compare. Propose continues until a value is decided or ctx
// ends: it repeats messages, and after another proposer interferes it starts a new round following
// a random pause.
//
// Voters are distinct ids, the same for every proposer of the instance; this node need not be one
// of them. Instances count from 1. About is sent with each message for the voters' Admit. The
// caller must not modify about or value during the call, nor while it uses the result.
//
// If a voter knows that the instance is already decided, the error is a *DecidedError. Otherwise it
// wraps ErrNoMajority and the cause of ctx's end, and lists the reason for each voter that did not
// help. It also wraps ErrUndecided if any voter may have been asked to accept value: another
// proposer may then find value accepted and get it decided. Without ErrUndecided, value is not
// decided, and never will be because of this call. Invalid arguments fail at once, with none of
// these errors.
//
// Propose returns only after all its goroutines have ended, so it hangs if Peers or Store does.
func (a *Agent) Propose(
	ctx context.Context, register string, instance uint64, voters []string, about, value []byte,
) (decided []byte, err error) {
	if err := check(register, instance, voters, about, value); err != nil {
		return nil, fmt.Errorf("propose %s %d: %w", register, instance, err)
	}
	voters = slices.Clone(voters)
	c := &proposal{
		agent: a, register: register, instance: instance, voters: voters, about: about,
		proposer: NewProposer(a.config.Self, voters, value),
		answers:  make(chan voterAnswer), reasons: map[string]string{},
	}
	defer c.asking.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	decided, err = c.run(ctx)
	if err != nil {
		return nil, fmt.Errorf("propose %s %d: %w", register, instance, err)
	}
	return decided, nil
}

func check(register string, instance uint64, voters []string, about, value []byte) error {
	switch {
	case register == "" || len(register) > MaxName:
		return fmt.Errorf("register of %d bytes: want 1 to %d", len(register), MaxName)
	case instance == 0:
		return errors.New("instances count from 1")
	case len(voters) == 0:
		return errors.New("no voters")
	case len(about) > MaxValue || len(value) > MaxValue:
		return fmt.Errorf("%d bytes about a value of %d bytes: the limit is %d", len(about),
			len(value), MaxValue)
	}
	seen := make(map[string]bool, len(voters))
	for _, v := range voters {
		if seen[v] {
			return fmt.Errorf("%s votes twice", v)
		}
		seen[v] = true
	}
	return nil
}

// proposal is one call of Propose. One goroutine runs the proposer; another one for each voter
// sends the requests.
type proposal struct {
	agent    *Agent
	register string
	instance uint64
	voters   []string
	about    []byte

	proposer *Proposer
	// a voter may have been asked to accept this call's value, not just another proposer's
	asked   bool
	reasons map[string]string // by voter: why its last answer did not help
	answers chan voterAnswer
	asking  sync.WaitGroup
}

// voterAnswer is the result of one message to a voter.
type voterAnswer struct {
	voter string
	answer
	err error
}

// run starts new rounds until one decides.
func (c *proposal) run(ctx context.Context) ([]byte, error) {
	for pause := firstBackOff; ; pause = min(2*pause, lastBackOff) {
		if err := ctx.Err(); err != nil {
			return nil, c.failed(ctx)
		}
		c.proposer.Begin(nonce())
		over, err := c.round(ctx, pause)
		if err != nil {
			return nil, err
		}
		if over {
			decided, _ := c.proposer.Decided()
			return decided, nil
		}
	}
}

// round runs one round. It returns false without an error if another proposer interfered, after
// pausing.
func (c *proposal) round(ctx context.Context, pause time.Duration) (over bool, err error) {
	for {
		request, ok := c.proposer.Request()
		if !ok {
			return true, nil
		}
		again, err := c.phase(ctx, request, pause)
		if again || err != nil {
			return false, err
		}
	}
}

// phase sends the request to all voters until the proposer moves on to another request. It returns
// true if another proposer interfered and a new round should start.
func (c *proposal) phase(
	ctx context.Context, request Request, pause time.Duration,
) (again bool, err error) {
	phase, stop := context.WithCancel(ctx)
	defer stop()
	c.asked = c.asked || request.Kind == Accept && bytes.Equal(request.Value, c.proposer.value)
	m := message{register: c.register, instance: c.instance, about: c.about, Request: request}
	payload := m.encode()
	for _, voter := range c.voters {
		c.asking.Go(func() { c.ask(phase, voter, m, payload) })
	}
	var preempted <-chan time.Time
	for {
		select {
		case h := <-c.answers:
			switch {
			case h.err != nil:
				c.reasons[h.voter] = h.err.Error()
				continue
			case h.decided != nil:
				return false, &DecidedError{Decided: h.decided, Asked: c.asked}
			case h.refused != "":
				c.reasons[h.voter] = "does not take part: " + h.refused
				continue
			}
			delete(c.reasons, h.voter)
			if !h.reply.Granted {
				c.reasons[h.voter] = "has promised itself to ballot " + h.reply.Promised.String()
			}
			c.proposer.HandleReply(h.voter, h.reply)
			if now, ok := c.proposer.Request(); !ok || now.Kind != request.Kind {
				return false, nil
			}
			// The other voters may still be a majority. They have until the pause ends.
			if ballot, yes := c.proposer.Preempted(); yes && preempted == nil {
				wait := c.agent.between(pause)
				c.agent.log.Debug("another proposer is ahead", "register", c.register, "instance",
					c.instance, "ballot", ballot, "pause", wait)
				timer := time.NewTimer(wait)
				defer timer.Stop()
				preempted = timer.C
			}
		case <-preempted:
			return true, nil
		case <-ctx.Done():
			return false, c.failed(ctx)
		}
	}
}

// ask sends the request to one voter until the voter answers or ctx ends, and reports each attempt.
func (c *proposal) ask(ctx context.Context, voter string, m message, payload []byte) {
	for pause := firstRepeat; ; pause = min(2*pause, lastRepeat) {
		h := voterAnswer{voter: voter}
		h.answer, h.err = c.call(ctx, voter, m, payload)
		select {
		case c.answers <- h:
		case <-ctx.Done():
			return
		}
		if h.err == nil && h.refused == "" {
			return
		}
		if pacing.Sleep(ctx, c.agent.between(pause)) != nil {
			return
		}
	}
}

// call sends the request to one voter once.
func (c *proposal) call(ctx context.Context, voter string, m message, body []byte) (answer, error) {
	ctx, stop := context.WithTimeout(ctx, callTime)
	defer stop()
	if voter == c.agent.config.Self {
		return c.agent.answer(ctx, voter, m)
	}
	b, err := c.agent.config.Peers.Call(ctx, voter, body)
	if err != nil {
		return answer{}, err
	}
	ans, err := decodeAnswer(b)
	if err == nil && ans.decided == nil && ans.refused == "" && (ans.reply.Kind != m.Kind ||
		ans.reply.Ballot != m.Ballot) {
		return answer{}, errors.New("it has answered another request")
	}
	return ans, err
}

// failed returns the error for a ctx that ended before a decision.
func (c *proposal) failed(ctx context.Context) error {
	var why []string
	for _, v := range c.voters {
		reason := c.reasons[v]
		if reason == "" && !c.proposer.hasGranted(v) {
			reason = "has not answered yet"
		}
		if reason != "" {
			why = append(why, v+": "+reason)
		}
	}
	if c.asked {
		return fmt.Errorf("%w (of %d); %w: %w; %s", ErrNoMajority, len(c.voters), ErrUndecided,
			context.Cause(ctx), strings.Join(why, "; "))
	}
	return fmt.Errorf("%w (of %d): %w; %s", ErrNoMajority, len(c.voters), context.Cause(ctx),
		strings.Join(why, "; "))
}

// nonce ignores Config.Rand: a source with the same seed after a restart would repeat ballots.
func nonce() uint64 {
	var b [8]byte
	rand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:])
}
