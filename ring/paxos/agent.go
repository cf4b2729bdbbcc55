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
)

// Store keeps small records durably. It is safe for concurrent use.
type Store interface {
	// GetMeta returns nil without an error if there is no such record.
	GetMeta(name string) ([]byte, error)
	// PutMeta returns once the record is on disk. It does not retain value.
	PutMeta(name string, value []byte) error
}

// Peers sends this package's messages to other nodes, where Agent.Handle answers them. Call blocks
// until it has an answer or ctx ends. It must not modify payload, which other calls may share.
type Peers interface {
	Call(ctx context.Context, to string, payload []byte) ([]byte, error)
}

// Admission says whether this node takes part in an instance. The zero value means that it does.
type Admission struct {
	// if not nil: this instance or a later one is decided, and this is what the proposer needs to
	// know about it (the newest layout), at most MaxValue bytes
	Decided []byte
	Refused string // if not empty: why this node does not take part now
}

// Config configures an Agent.
type Config struct {
	Self  string // this node's id, 1 to MaxName bytes
	Peers Peers
	Store Store
	// Admit is called before this node's acceptor answers for an instance. About comes from the
	// proposer, and describes the state of the register as the proposer knows it. Admit must not
	// block. It must refuse unknown registers, because the Agent keeps a record for each register
	// that it admits.
	Admit  func(register string, instance uint64, from string, about []byte) Admission
	Logger *slog.Logger // nil = discarded
	Rand   *rand.Rand   // for pauses; owned by the Agent; nil = seeded at random
}

// Errors of Propose, for use with errors.Is.
var (
	// wrapped together with ErrUndecided if the value may still be decided
	ErrNoMajority = errors.New("no majority of the voters answers")
	ErrUndecided  = errors.New("the value may be decided later")
)

// DecidedError is returned by Propose if a voter knows that the instance is already decided.
type DecidedError struct {
	Decided []byte // from the voter's Admission.Decided
	// Asked reports whether a voter may have been asked to accept the proposed value. If not, the
	// decided value came from another proposer.
	Asked bool
}

func (e *DecidedError) Error() string { return "the instance is decided already" }

func (c *Config) validate() error {
	switch {
	case c.Self == "" || len(c.Self) > MaxName:
		return fmt.Errorf("node id of %d bytes: want 1 to %d", len(c.Self), MaxName)
	case c.Peers == nil || c.Store == nil || c.Admit == nil:
		return errors.New("no Peers, no Store or no Admit")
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

	mu        sync.Mutex // never held during I/O
	registers map[string]*register
}

// New makes an Agent without reading from the store.
func New(config Config) (*Agent, error) {
	if err := config.validate(); err != nil {
		return nil, fmt.Errorf("make agent: %w", err)
	}
	return &Agent{config: config, log: config.Logger, registers: map[string]*register{}}, nil
}

// Handle answers a message from another node, whose id is from. By the time it returns an answer,
// every promise in that answer is on disk. Handle waits for the disk and for earlier messages about
// the same register, until ctx ends at the latest. It does not retain payload. If payload is not a
// valid message, the error wraps ErrEncoding.
func (a *Agent) Handle(ctx context.Context, from string, payload []byte) ([]byte, error) {
	m, err := decodeMessage(payload)
	if err != nil {
		return nil, err
	}
	ans, err := a.answer(ctx, from, m)
	if err != nil {
		return nil, fmt.Errorf("answer %s %d: %w", m.register, m.instance, err)
	}
	return ans.encode(), nil
}

// answer processes a message from this node or another one.
func (a *Agent) answer(ctx context.Context, from string, m message) (answer, error) {
	switch ad := a.config.Admit(m.register, m.instance, from, m.about); {
	case ad.Decided != nil:
		return answer{decided: ad.Decided}, nil
	case ad.Refused != "":
		return answer{refused: ad.Refused}, nil
	}
	return a.register(m.register).answer(ctx, m)
}

// Pending returns a value that this acceptor has accepted without learning the outcome. It may have
// been decided without any node knowing; a new proposal for that instance finds out. Since is when
// the value was accepted, or when it was read from disk after a restart. The caller must not modify
// the value. The first call may read from disk. If that fails, Pending logs the error and reports
// no value.
func (a *Agent) Pending(register string) (instance uint64, value []byte, since time.Time, ok bool) {
	r := a.register(register)
	if err := r.tryLoad(); err != nil && r.firstFailure() {
		a.log.Warn("what this node has accepted cannot be read", "register", register, "reason",
			err)
	}
	return r.pending()
}

// MarkDecided records that all instances below this one are decided and that this node has stored
// the results. Pending no longer reports them.
func (a *Agent) MarkDecided(register string, below uint64) {
	a.register(register).markDecided(below)
}

// Abstain permanently stops this acceptor from answering for instances up to and including through.
// A node that may have lost promises must call it, or it might break them. Through must cover every
// instance for which the node may have answered, because Abstain overwrites a damaged record. When
// it returns without an error, the new limit is on disk.
func (a *Agent) Abstain(register string, through uint64) error {
	if err := a.register(register).abstain(through); err != nil {
		return fmt.Errorf("abstain in %s through %d: %w", register, through, err)
	}
	return nil
}

func (a *Agent) register(name string) *register {
	a.mu.Lock()
	defer a.mu.Unlock()
	r := a.registers[name]
	if r == nil {
		r = newRegister(name, a.config.Store)
		a.registers[name] = r
	}
	return r
}

// between returns a random time from d/2 to d.
func (a *Agent) between(d time.Duration) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return d/2 + time.Duration(a.config.Rand.Int64N(int64(d/2)+1))
}
