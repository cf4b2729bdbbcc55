package topology

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// A node whose store has lost data may also have lost promises of its Paxos acceptor. If it voted
// again in the same instance, two different values could be chosen. So it does not vote until it
// knows which revisions it may have voted on.
//
// A node only votes on the revision after one that it knew. So the question is which revision was
// the newest that it may have known. Every revision except the first was chosen by a majority of
// the voters of the previous one, and each of those still knows its vote or the result. The node
// therefore asks the other voters of the newest revision that it knows. It needs responses from
// enough voters with intact state that every majority which may have chosen the next revision, even
// with this node's own vote, includes one of them.
//
//   - If none of them knows a newer revision or has accepted a value for the next one, this node did
//     not know a newer one either.
//   - If one of them has accepted a value for the next revision, this node may have known it, and may
//     even have voted on the one after that, among different members. It waits until the others have
//     learned the outcome without it, and asks again.
//
// The node then abstains from the next revision and has the others choose it (ring.Layout.BumpVersion),
// so that its vote is not missing when another node fails.
//
// Only voters are asked. A member of a read replica has no vote to lose, but recovers in the same
// way: it may have had one, and may get one.
//
// Sometimes the others are too few to choose anything without this node: there is at most one, or
// others are recovering or abstaining too. Waiting would then never end. In that case the node
// votes again once every other voter has responded and all proposals from before its start have
// expired; a proposal lasts at most proposalTimeout. Only an operator can declare that a member need
// not be waited for (Config.AcceptLoss). If another member has accepted a value whose outcome is
// unknown, the node first votes on that revision only.
const (
	voteRecordName   = "topology/doubt"    // the key of the voteRecoveryRecord in Config.Meta
	revisionsTimeout = 2 * time.Second     // for asking a voter which revisions it knows
	proposalsExpired = 3 * proposalTimeout // uptime after which proposals from before the start have ended
	renewAfter       = 5 * time.Second     // age of a version before it is renewed
)

// voteRecoveryRecord is the persistent state of the recovery.
type voteRecoveryRecord struct {
	MayHaveLostVotes bool   `json:"may_have_lost_votes"` // this node may have lost votes, and does not vote
	Loss             string `json:"loss"`                // the event that caused it, see Config.DataLoss
	AbstainThrough   uint64 `json:"aside"`               // this node abstains up to this revision
	PromisesFrom     uint64 `json:"promises"`            // see Manager.PromisesFrom
}

// voteRecovery decides on which revisions this node may vote. It is safe for concurrent use.
type voteRecovery struct {
	manager   *Manager
	config    *Config
	startedAt time.Time
	lossID    string // id of the event that caused mayHaveLostVotes

	onlyRevision atomic.Uint64 // the one revision that this node votes on despite mayHaveLostVotes

	mu     pacing.Mutex       // guards record
	record voteRecoveryRecord // as it is on disk

	// These mirror record, so that readers need not wait for the disk.
	mayHaveLostVotes atomic.Bool
	abstainThrough   atomic.Uint64
	promisesFrom     atomic.Uint64
}

// loadVoteRecovery finds out whether this node may have lost votes. That stays true across restarts
// until it has recovered.
func loadVoteRecovery(m *Manager) (*voteRecovery, error) {
	r := &voteRecovery{manager: m, config: &m.config, startedAt: time.Now()}
	b, err := r.config.Meta.GetMeta(voteRecordName)
	if err != nil {
		return nil, fmt.Errorf("read the vote recovery state: %w", err)
	}
	if b != nil {
		if err := json.Unmarshal(b, &r.record); err != nil {
			return nil, fmt.Errorf("read the vote recovery state: %w", err)
		}
	}
	r.applyRecord()

	newLoss := r.config.DataLoss != "" && r.config.DataLoss != r.record.Loss
	if newLoss {
		r.resetCorruptFailoverRecord()
		err = r.changeRecord(func(rec *voteRecoveryRecord) {
			rec.MayHaveLostVotes = true
			rec.Loss = r.config.DataLoss
		})
		if err != nil {
			return nil, err
		}
	}
	r.lossID = r.record.Loss
	return r, nil
}

// resetCorruptFailoverRecord replaces a corrupt acceptor record of failoverRegister with an empty
// one, and keeps a valid one. It abstains from no instance: a node that has lost data votes on
// failovers even if the record is missing (see checkProposalBasis).
func (r *voteRecovery) resetCorruptFailoverRecord() {
	if err := r.manager.paxosAgent.Abstain(failoverRegister, 0); err != nil {
		r.config.Logger.Warn("this node may be unable to vote on a forced failover", "error", err)
	}
}

// changeRecord changes the state on disk first, and then in memory.
func (r *voteRecovery) changeRecord(change func(*voteRecoveryRecord)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := r.record
	change(&next)

	b, err := json.Marshal(next)
	if err != nil {
		return fmt.Errorf("encode the vote recovery state: %w", err)
	}
	if err := r.config.Meta.PutMeta(voteRecordName, b); err != nil {
		return fmt.Errorf("save the vote recovery state: %w", err)
	}
	r.record = next
	r.applyRecord()
	return nil
}

// applyRecord copies the record to the atomic fields. It stores mayHaveLostVotes last and
// readers load it first, so a reader that sees it cleared also sees the new limits.
func (r *voteRecovery) applyRecord() {
	r.abstainThrough.Store(r.record.AbstainThrough)
	r.promisesFrom.Store(r.record.PromisesFrom)
	r.mayHaveLostVotes.Store(r.record.MayHaveLostVotes)
}

// PromisesFrom returns the first ring version under which this node may make Paxos promises for
// linearizable keys. After a loss of data, it may have forgotten promises of earlier versions.
func (m *Manager) PromisesFrom() uint64 {
	if m.votes.mayHaveLostVotes.Load() {
		return math.MaxUint64
	}
	return m.votes.promisesFrom.Load()
}

// InvalidatePromises raises PromisesFrom, because the store has lost data while it was open. It skips
// the next ring version too: this node may already have made promises for it, to a node that
// learned that version first.
func (m *Manager) InvalidatePromises() error {
	l := m.config.Membership.Layout()
	if l == nil {
		return nil
	}
	return m.votes.changeRecord(func(rec *voteRecoveryRecord) { rec.PromisesFrom = max(rec.PromisesFrom, l.Version()+2) })
}

// UnresolvedDataLossID returns the id of the data loss that keeps this node from voting on the next
// ring, or "" if it can vote.
func (m *Manager) UnresolvedDataLossID() string {
	if !m.votes.mayHaveLostVotes.Load() {
		return ""
	}
	return m.votes.lossID
}

// IsAbstaining reports whether a loss of data keeps this member from voting on the successor of a layout.
// It never blocks.
func (m *Manager) IsAbstaining(l *ring.Layout) bool {
	abstains := m.votes.mayHaveLostVoteOn(l.Revision()+1) || m.votes.abstainThrough.Load() > l.Revision()
	return abstains && l.IsVoter(m.self)
}

// mayHaveLostVoteOn reports whether a loss of data keeps this node from voting on a revision.
func (r *voteRecovery) mayHaveLostVoteOn(revision uint64) bool {
	return r.mayHaveLostVotes.Load() && r.onlyRevision.Load() != revision
}

// knownRevisions returns which revisions this node knows or has voted on.
func (r *voteRecovery) knownRevisions() knownRevisions {
	// Read this before abstainThrough, which is set before mayHaveLostVotes is cleared.
	out := knownRevisions{MayHaveLostVotes: r.mayHaveLostVotes.Load()}
	if instance, _, _, ok := r.manager.paxosAgent.UndecidedValue(ringRegister); ok {
		out.Pending = instance
	}
	// Read the layout after the vote: if a value was chosen in the meantime, the revision shows it.
	if l := r.config.Membership.Layout(); l != nil {
		out.Revision = l.Revision()
	}
	out.MayHaveLostVotes = out.MayHaveLostVotes || r.abstainThrough.Load() > out.Revision
	return out
}

// startIfNeeded starts an attempt to regain this node's vote in the background, if it has none.
func (r *voteRecovery) startIfNeeded(ctx context.Context, v *view) {
	if !r.mayHaveLostVotes.Load() || !v.layout.IsMember(v.self) {
		return
	}
	r.manager.startJob("recover vote", func() {
		through, err := r.abstainFromLostVotes(ctx, v)
		if err != nil {
			if ctx.Err() == nil {
				r.config.Logger.Warn("this node may have lost the record of its votes, and cannot vote on ring changes yet", "reason", err)
			}
			sleep(ctx, logInterval)
			return
		}
		r.config.Logger.Info("this node votes on ring changes again, starting after this version", "ring", max(through, v.layout.Version()))
	})
}

// abstainFromLostVotes finds out which revisions this node may have voted on, abstains from them,
// and records that it votes again. It returns the last revision that it abstains from.
func (r *voteRecovery) abstainFromLostVotes(ctx context.Context, v *view) (through uint64, err error) {
	through, err = r.highestPossiblePromise(ctx, v)
	if err != nil {
		return 0, err
	}
	if through > 0 {
		if err := r.manager.paxosAgent.Abstain(ringRegister, through); err != nil {
			return 0, err
		}
	}

	through = max(through, r.abstainThrough.Load()) // an earlier abstention remains in effect
	err = r.changeRecord(func(rec *voteRecoveryRecord) {
		rec.MayHaveLostVotes = false
		rec.AbstainThrough = through
		rec.PromisesFrom = max(rec.PromisesFrom, v.layout.Version()+1)
	})
	return through, err
}

// highestPossiblePromise returns the newest revision for which this node may have made a promise that
// still matters, or 0 if there is none. It returns an error if that cannot be determined yet.
func (r *voteRecovery) highestPossiblePromise(ctx context.Context, v *view) (uint64, error) {
	var others []ring.NodeID
	for _, voter := range v.layout.Voters() {
		if voter.ID != v.self {
			others = append(others, voter.ID)
		}
	}
	responses := revisionsMethod.CallAll(ctx, r.config.RPC, others, struct{}{})

	intact := 0        // voters that have lost no votes
	var pending uint64 // the newest revision with an accepted value of unknown outcome
	for _, resp := range responses {
		if resp.Revision > v.layout.Revision() {
			return 0, fmt.Errorf("this node has revision %d of the ring, but another one already has %d", v.layout.Revision(), resp.Revision)
		}
		pending = max(pending, resp.Pending)
		if !resp.MayHaveLostVotes {
			intact++
		}
	}

	lossAccepted := r.lossID != "" && r.config.AcceptLoss == r.lossID
	missing := 0 // voters that did not respond and must be waited for
	for _, id := range others {
		_, responded := responses[id]
		if !responded && (v.node(id).Alive || !lossAccepted) {
			missing++
		}
	}

	// With an intact majority, the others can choose a value without this node, and every majority
	// that included this node contains one of them.
	intactMajority := intact > len(v.layout.Voters())/2
	outcomeUnknown := pending > v.layout.Revision()
	switch {
	case intactMajority && outcomeUnknown:
		return 0, fmt.Errorf("a member has voted on ring %d; waiting for the others to learn the outcome", pending)
	case intactMajority:
		return v.layout.Revision() + 1, nil
	case missing > 0:
		return 0, fmt.Errorf(`%d of %d other members respond, which is not enough: bring the others back, or if they are permanently lost, use POST /v1/node?node=%s {"accept_loss":%q} (rondo accept-loss %s)`, len(responses), len(others), url.QueryEscape(v.name(v.self)), r.lossID, r.lossID)
	case time.Since(r.startedAt) < proposalsExpired:
		return 0, errors.New("waiting for proposals from before its start to expire")
	case outcomeUnknown:
		r.onlyRevision.Store(pending)
		return 0, fmt.Errorf("a member has voted on ring %d, and the outcome cannot be learned without this node: it votes on that one only", pending)
	}
	return 0, nil
}

// needsVersionBump reports whether this node needs a new version of the ring, to vote again on the ring
// or on linearizable keys. It does not wait for the end of Transferring, which may take long.
func (r *voteRecovery) needsVersionBump(l *ring.Layout) bool {
	if l.Phase() == ring.Joint {
		return false
	}
	if r.abstainThrough.Load() > l.Revision() {
		return true
	}
	return r.promisesFrom.Load() > l.Version() && r.config.Buckets.HasLinearizable()
}

// nextVersionBumpStep returns the step that gets past a revision from which this node abstains, or nil.
func (r *voteRecovery) nextVersionBumpStep(v *view) (name string, step stepFunc) {
	l := v.layout
	if !r.needsVersionBump(l) || time.Since(r.manager.firstSeenAt(l)) < renewAfter {
		return "", nil
	}
	return fmt.Sprintf("renew %d", l.Version()), func(ctx context.Context) error {
		return r.manager.proposeStep(ctx, l, l.BumpVersion, "ring renewed so that a recovered member can vote again")
	}
}
