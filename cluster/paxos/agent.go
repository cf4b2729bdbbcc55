package paxos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
)

// Store keeps small records durably. It is safe for concurrent use.
type Store interface {
	// GetMeta returns nil without an error if there is no such record.
	GetMeta(name string) ([]byte, error)
	// PutMeta returns once the record is on disk. It does not retain value.
	PutMeta(name string, value []byte) error
}

// Peers sends this package's messages to other nodes, where Agent.Handle processes them. Call blocks
// until it has a response or ctx ends. It must not modify payload, which other calls may share.
type Peers interface {
	Call(ctx context.Context, to string, payload []byte) ([]byte, error)
}

// Admission says whether this node's acceptor participates in an instance. The zero value means that
// it does.
type Admission struct {
	// Chosen is not nil if a value has been chosen for this instance or a later one. It holds what
	// the proposer needs to catch up (the newest layout), at most MaxValue bytes.
	Chosen []byte

	// Refused, if not empty, is the reason why this node cannot participate now.
	Refused string
}

// Config configures an Agent.
type Config struct {
	Self  string // this node's id, 1 to MaxName bytes
	Peers Peers
	Store Store

	// Admit is called before this node's acceptor processes a request for an instance. basis comes
	// from the proposer, and describes the state of the register that its proposal is based on. Admit
	// must not block. It must refuse unknown registers, because the Agent keeps a record for each
	// register that it admits.
	Admit func(register string, instance uint64, from string, basis []byte) Admission

	Logger *slog.Logger // nil discards the logs
	Rand   *rand.Rand   // for backoff jitter; owned by the Agent; nil seeds one at random
}

// Errors of Propose, for use with errors.Is.
var (
	// ErrNoMajority means that the context ended before a majority of the acceptors had accepted.
	ErrNoMajority = errors.New("no response from a majority of the voters")

	// ErrOutcomeUnknown accompanies ErrNoMajority if an acceptor may have accepted the proposed value.
	ErrOutcomeUnknown = errors.New("the value may still be chosen")
)

// AlreadyChosenError is returned by Propose if an acceptor knows that a value has already been
// chosen.
type AlreadyChosenError struct {
	Chosen []byte // from the acceptor's Admission.Chosen

	// AcceptSent reports whether an Accept request with the proposed value may have been sent. If not,
	// the chosen value came from another proposer.
	AcceptSent bool
}

func (e *AlreadyChosenError) Error() string { return "a value has already been chosen" }

// validate checks the configuration and sets defaults.
func (c *Config) validate() error {
	switch {
	case c.Self == "" || len(c.Self) > MaxName:
		return fmt.Errorf("node id of %d bytes: want 1 to %d", len(c.Self), MaxName)
	case c.Peers == nil || c.Store == nil || c.Admit == nil:
		return errors.New("the Peers, Store and Admit fields are required")
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Rand = cmp.Or(c.Rand, rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())))
	return nil
}

// Agent is this node's acceptor and its proposers. It is safe for concurrent use. No goroutine
// outlives a call, so there is no Close. A node must not have two Agents on one Store.
type Agent struct {
	config Config
	log    *slog.Logger

	mu        sync.Mutex // guards registers and config.Rand; never held during I/O
	registers map[string]*register
}

// New returns an Agent. It does not read from the store.
func New(config Config) (*Agent, error) {
	if err := config.validate(); err != nil {
		return nil, fmt.Errorf("create Paxos agent: %w", err)
	}
	return &Agent{config: config, log: config.Logger, registers: map[string]*register{}}, nil
}

// Handle processes a message from another node, whose id is from. By the time it returns a
// response, every promise in that response is on disk. Handle waits for the disk and for earlier
// messages about the same register, until ctx ends at the latest. It does not retain payload. If
// payload is not a valid message, the error wraps ErrEncoding.
func (a *Agent) Handle(ctx context.Context, from string, payload []byte) ([]byte, error) {
	m, err := decodeMessage(payload)
	if err != nil {
		return nil, err
	}
	resp, err := a.respond(ctx, from, m)
	if err != nil {
		return nil, fmt.Errorf("handle Paxos request for %s %d: %w", m.register, m.instance, err)
	}
	return resp.encode(), nil
}

// respond processes a message from this node or another one.
func (a *Agent) respond(ctx context.Context, from string, m message) (response, error) {
	admission := a.config.Admit(m.register, m.instance, from, m.basis)
	switch {
	case admission.Chosen != nil:
		return response{chosen: admission.Chosen}, nil
	case admission.Refused != "":
		return response{refused: admission.Refused}, nil
	}
	return a.getOrCreateRegister(m.register).respond(ctx, m)
}

// UndecidedValue returns a value that this acceptor has accepted without learning the outcome. It
// may have been chosen without any node knowing; a new proposal for that instance finds out. since
// is when the value was accepted, or when it was read from disk after a restart. The caller must
// not modify the value. The first call may read from disk. If that fails, it logs the error and
// reports no value.
func (a *Agent) UndecidedValue(register string) (instance uint64, value []byte, since time.Time, ok bool) {
	r := a.getOrCreateRegister(register)
	if err := r.tryLoad(); err != nil && r.markFirstFailure() {
		a.log.Warn("cannot read the Paxos acceptor state", "register", register, "reason", err)
	}
	return r.undecidedValue()
}

// MarkChosenBelow records that values have been chosen for all instances below the given one, and that
// this node has stored them. Pending no longer reports those instances.
func (a *Agent) MarkChosenBelow(register string, below uint64) {
	a.getOrCreateRegister(register).markChosenBelow(below)
}

// Abstain permanently stops this acceptor from participating in instances up to and including
// through. A node that may have lost promises must call it, or it might break them. through must
// cover every instance in which the node may have voted, because Abstain overwrites a corrupt
// record. When it returns without an error, the new limit is on disk.
func (a *Agent) Abstain(register string, through uint64) error {
	if err := a.getOrCreateRegister(register).abstain(through); err != nil {
		return fmt.Errorf("abstain in %s through %d: %w", register, through, err)
	}
	return nil
}

// getOrCreateRegister returns the acceptor of the named register, and creates it on first use.
func (a *Agent) getOrCreateRegister(name string) *register {
	a.mu.Lock()
	defer a.mu.Unlock()
	r := a.registers[name]
	if r == nil {
		r = newRegister(name, a.config.Store)
		a.registers[name] = r
	}
	return r
}

// jitter returns a random duration from d/2 to d.
func (a *Agent) jitter(d time.Duration) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return pacing.Between(a.config.Rand, d/2, d)
}
