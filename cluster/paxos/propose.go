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

// requestTimeout limits one request to one acceptor.
const requestTimeout = 2 * time.Second

// Exponential backoffs. The actual delay is chosen at random between half the value and the whole.
const (
	// Before a request is sent again, after a failure or a refusal.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 2 * time.Second

	// Before a new round, after another proposer's ballot has preempted this one.
	minPreemptedDelay = 100 * time.Millisecond
	maxPreemptedDelay = 3 * time.Second
)

// Propose runs Paxos for the instance and returns the chosen value. That may be another proposer's
// value, so the caller must compare. Propose continues until a value is chosen or ctx ends: it
// retries requests, and starts a new round after a random delay when it is preempted.
//
// voters are distinct ids, the same for every proposer of the instance; this node need not be one
// of them. Instances count from 1. basis is sent with each request, for the acceptors' Config.Admit.
// The caller must not modify basis or value during the call, nor while it uses the result.
//
// If an acceptor knows that a value has already been chosen, the error is an *AlreadyChosenError.
// Otherwise it wraps ErrNoMajority and the cause of ctx's end, and lists the reason for each voter
// that did not grant the request. It also wraps ErrOutcomeUnknown if an Accept request with value
// may have been sent: another proposer may then find value accepted and get it chosen. Without
// ErrOutcomeUnknown, value is not chosen, and never will be because of this call. Invalid arguments
// fail at once, with none of these errors.
//
// Propose returns only after all its goroutines have ended, so it hangs if Peers or Store does.
func (a *Agent) Propose(ctx context.Context, register string, instance uint64, voters []string, basis, value []byte) (chosen []byte, err error) {
	if err := checkProposal(register, instance, voters, basis, value); err != nil {
		return nil, fmt.Errorf("propose %s %d: %w", register, instance, err)
	}

	voters = slices.Clone(voters)
	p := &proposal{
		agent:     a,
		register:  register,
		instance:  instance,
		voters:    voters,
		basis:     basis,
		proposer:  NewProposer(a.config.Self, voters, value),
		responses: make(chan voterResponse),
		reasons:   map[string]string{},
	}
	defer p.senders.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	chosen, err = p.runUntilChosen(ctx)
	if err != nil {
		return nil, fmt.Errorf("propose %s %d: %w", register, instance, err)
	}
	return chosen, nil
}

// checkProposal validates the arguments of Propose.
func checkProposal(register string, instance uint64, voters []string, basis, value []byte) error {
	switch {
	case register == "" || len(register) > MaxName:
		return fmt.Errorf("register of %d bytes: want 1 to %d", len(register), MaxName)
	case instance == 0:
		return errors.New("instances count from 1")
	case len(voters) == 0:
		return errors.New("no voters")
	case len(basis) > MaxValue || len(value) > MaxValue:
		return fmt.Errorf("basis of %d bytes and value of %d bytes: the limit is %d", len(basis), len(value), MaxValue)
	}

	seen := make(map[string]bool, len(voters))
	for _, voter := range voters {
		if seen[voter] {
			return fmt.Errorf("duplicate voter %s", voter)
		}
		seen[voter] = true
	}
	return nil
}

// proposal is the state of one call of Propose. The calling goroutine runs the proposer. In each
// phase, one goroutine per voter sends the request, and reports back through responses.
type proposal struct {
	// The arguments of Propose; read-only.
	agent    *Agent
	register string
	instance uint64
	voters   []string
	basis    []byte

	// Used only by the calling goroutine.
	proposer   *Proposer
	acceptSent bool              // an Accept request with this call's own value may have been sent
	reasons    map[string]string // by voter: why its last response was not a grant

	responses chan voterResponse
	senders   sync.WaitGroup
}

// voterResponse is the result of one request to a voter.
type voterResponse struct {
	voter string
	response
	err error
}

// runUntilChosen starts new rounds until a value is chosen.
func (p *proposal) runUntilChosen(ctx context.Context) ([]byte, error) {
	backoff := pacing.Backoff{Initial: minPreemptedDelay, Max: maxPreemptedDelay}
	for ctx.Err() == nil {
		p.proposer.BeginRound(nonce())
		if err := p.runRound(ctx, backoff.Next()); err != nil {
			return nil, err
		}
		if chosen, ok := p.proposer.Chosen(); ok {
			return chosen, nil
		}
	}
	return nil, p.noMajorityError(ctx)
}

// runRound runs both phases with the current ballot. It returns nil when a value is chosen, or when
// the round was preempted and has backed off for up to delay.
func (p *proposal) runRound(ctx context.Context, delay time.Duration) error {
	for {
		request, ok := p.proposer.Request()
		if !ok {
			return nil
		}
		preempted, err := p.runPhase(ctx, request, delay)
		if preempted || err != nil {
			return err
		}
	}
}

// runPhase sends the request to all voters, until a majority has granted it or it is preempted.
// After the first rejection the other voters may still form a majority, so it keeps waiting for up
// to delay. That wait is also the backoff before the next round.
func (p *proposal) runPhase(ctx context.Context, request Request, delay time.Duration) (preempted bool, err error) {
	phaseCtx, stop := context.WithCancel(ctx)
	defer stop()

	if request.Kind == Accept && bytes.Equal(request.Value, p.proposer.value) {
		p.acceptSent = true
	}
	m := message{register: p.register, instance: p.instance, basis: p.basis, Request: request}
	payload := m.encode()
	for _, voter := range p.voters {
		p.senders.Go(func() { p.sendWithRetries(phaseCtx, voter, m, payload) })
	}

	var backoffOver <-chan time.Time // nil until the ballot is preempted
	for {
		select {
		case resp := <-p.responses:
			if err := p.recordResponse(resp); err != nil {
				return false, err
			}
			next, ok := p.proposer.Request()
			if !ok || next.Kind != request.Kind {
				return false, nil
			}
			higher, rejected := p.proposer.PreemptedBy()
			if rejected && backoffOver == nil {
				wait := p.agent.jitter(delay)
				p.agent.log.Debug("preempted by another proposer", "register", p.register, "instance", p.instance, "ballot", higher, "backoff", wait)
				backoffOver = time.After(wait)
			}
		case <-backoffOver:
			return true, nil
		case <-ctx.Done():
			return false, p.noMajorityError(ctx)
		}
	}
}

// recordResponse passes a voter's reply to the proposer, or records why there is none. It returns an
// *AlreadyChosenError if the voter knows the outcome of the instance.
func (p *proposal) recordResponse(resp voterResponse) error {
	switch {
	case resp.err != nil:
		p.reasons[resp.voter] = resp.err.Error()
		return nil
	case resp.chosen != nil:
		return &AlreadyChosenError{Chosen: resp.chosen, AcceptSent: p.acceptSent}
	case resp.refused != "":
		p.reasons[resp.voter] = "does not participate: " + resp.refused
		return nil
	}

	delete(p.reasons, resp.voter)
	if !resp.reply.Granted {
		p.reasons[resp.voter] = "has promised ballot " + resp.reply.Promised.String()
	}
	p.proposer.HandleReply(resp.voter, resp.reply)
	return nil
}

// sendWithRetries sends the request to one voter until the voter replies or ctx ends. It reports the
// result of each attempt.
func (p *proposal) sendWithRetries(ctx context.Context, voter string, m message, payload []byte) {
	backoff := pacing.Backoff{Initial: minRetryDelay, Max: maxRetryDelay}
	for {
		resp := voterResponse{voter: voter}
		resp.response, resp.err = p.sendToVoter(ctx, voter, m, payload)
		select {
		case p.responses <- resp:
		case <-ctx.Done():
			return
		}
		if resp.err == nil && resp.refused == "" {
			return
		}
		if pacing.Sleep(ctx, p.agent.jitter(backoff.Next())) != nil {
			return
		}
	}
}

// sendToVoter sends the request to one voter once. payload is the encoding of m.
func (p *proposal) sendToVoter(ctx context.Context, voter string, m message, payload []byte) (response, error) {
	ctx, stop := context.WithTimeout(ctx, requestTimeout)
	defer stop()
	if voter == p.agent.config.Self {
		return p.agent.respond(ctx, voter, m)
	}

	encoded, err := p.agent.config.Peers.Call(ctx, voter, payload)
	if err != nil {
		return response{}, err
	}
	resp, err := decodeResponse(encoded)
	if err != nil {
		return resp, err
	}
	isReply := resp.chosen == nil && resp.refused == ""
	matches := resp.reply.Kind == m.Kind && resp.reply.Ballot == m.Ballot
	if isReply && !matches {
		return response{}, errors.New("the reply belongs to another request")
	}
	return resp, nil
}

// noMajorityError returns the error for a ctx that ended before a value was chosen.
func (p *proposal) noMajorityError(ctx context.Context) error {
	var reasons []string
	for _, voter := range p.voters {
		reason := p.reasons[voter]
		if reason == "" && !p.proposer.hasGranted(voter) {
			reason = "no response yet"
		}
		if reason != "" {
			reasons = append(reasons, voter+": "+reason)
		}
	}

	detail := strings.Join(reasons, "; ")
	if p.acceptSent {
		return fmt.Errorf("%w (of %d); %w: %w; %s", ErrNoMajority, len(p.voters), ErrOutcomeUnknown, context.Cause(ctx), detail)
	}
	return fmt.Errorf("%w (of %d): %w; %s", ErrNoMajority, len(p.voters), context.Cause(ctx), detail)
}

// nonce returns a random number for a ballot. It ignores Config.Rand: a source with the same seed
// after a restart would repeat ballots.
func nonce() uint64 {
	var b [8]byte
	rand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:])
}
