package gossip

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// memberlist forgets dead nodes and never looks for them again, so the two sides of a long network
// partition would stay apart forever. The join loop runs as long as the node does. It resolves the
// seeds again and dials every address where a missing node may be: the seeds, the dead members of
// the layout, and other peers on disk. It is normal that none of them responds.

// fastPhase is how long a lost member is dialed at the fast rate.
const fastPhase = 30 * time.Second

// joinLogInterval is how often the log says that no node can be reached.
const joinLogInterval = time.Minute

// rejoiner runs the join loop. Only that loop uses it, so it needs no lock.
type rejoiner struct {
	*agent
	table      *nodeTable
	peers      *peerStore
	conflicts  *ringConflicts
	duplicates *duplicateDetector

	lastRound      time.Time     // start of the last round
	interval       time.Duration // time from then to the next regular round
	lastLoss       time.Time     // when a member was last lost, or this node's address was disputed
	missing        int           // number of members that were down at the last check
	loggedAt       time.Time     // when a failure was last logged
	hadTargets     bool          // the last round had an address to dial
	failing        bool          // no node could be reached, and that was logged
	warnedLoopback bool          // the loopback warning was logged
}

// joinLoop looks for missing nodes. About once a second it also does periodic housekeeping: checking
// for a duplicate id, saving the peers, and announcing changes of the cluster secret.
func (r *rejoiner) joinLoop() {
	for {
		if err := r.duplicates.sendIDChallenges(); err != nil {
			r.log.Warn("cannot stop gossip", "error", err)
		}
		r.peers.savePeers()
		r.table.announceSecretFingerprints()
		if r.isJoinDue() {
			r.joinRound()
		}
		select {
		case <-r.ctx.Done():
			r.peers.savePeers()
			return
		case <-time.After(r.jitter(fastRetryInterval)):
		case <-r.wakeJoin:
			r.lastLoss = time.Now()
			_ = pacing.Sleep(r.ctx, 100*time.Millisecond) // nodes often fail in groups
		}
	}
}

// isJoinDue decides whether to look for nodes now. The rate is higher while this node is alone or
// has recently lost a member.
func (r *rejoiner) isJoinDue() bool {
	v, disputed, duplicate := r.table.joinStatus()
	if duplicate {
		return false
	}

	l := r.layout()
	missing := 0
	if l != nil {
		for _, member := range l.AllMembers() {
			if n := v.nodes[member.ID]; n == nil || !n.up {
				missing++
			}
		}
	}
	if missing > r.missing {
		r.lastLoss = time.Now()
	}
	r.missing = missing

	isolated := v.livePeers == 0 && (missing > 0 || len(r.config.Join) > 0)
	tooFewToForm := l == nil && len(r.table.foundersWithoutRing(v)) < len(r.config.Founders)
	// Founders that start again without their data must find this ring within foundingDelay.
	foundersLost := l != nil && r.hadTargets && !hasLiveFounder(v, l)
	recentLoss := !r.lastLoss.IsZero() && time.Since(r.lastLoss) < fastPhase
	urgent := isolated || tooFewToForm || foundersLost || recentLoss || disputed

	elapsed := time.Since(r.lastRound)
	if urgent && elapsed >= fastRetryInterval*9/10 { // the shortest jittered interval
		return true
	}
	return r.lastRound.IsZero() || elapsed >= r.interval
}

// hasLiveFounder reports whether a live node has the name of one of the ring's founders.
func hasLiveFounder(v *view, l *ring.Layout) bool {
	founders := l.Founding().Founders
	return slices.ContainsFunc(v.ids, func(id ring.NodeID) bool {
		n := v.nodes[id]
		return n.up && slices.Contains(founders, n.Name)
	})
}

// joinStatus returns the view, whether this node's address is disputed, and whether it is a duplicate.
func (t *nodeTable) joinStatus() (v *view, disputed, duplicate bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.currentView(), t.isOwnAddressDisputed(), t.duplicateIDErr != nil
}

// isOwnAddressDisputed reports whether other nodes have recently claimed another address for this
// node. The caller holds mu.
func (t *nodeTable) isOwnAddressDisputed() bool {
	return !t.addrDisputedAt.IsZero() && time.Since(t.addrDisputedAt) < disputePhase
}

// disputePhase is how long an address counts as disputed.
const disputePhase = 15 * time.Second

// parallelJoins is the maximum number of concurrent dials.
const parallelJoins = 8

// joinRound resolves the seeds and dials all missing nodes.
func (r *rejoiner) joinRound() {
	r.lastRound = time.Now()
	r.interval = r.jitter(rejoinInterval)
	seeds, lookUpErr := r.resolveSeeds(r.ctx)
	r.conflicts.setSeeds(seeds)
	targets := r.table.joinTargets(seeds)
	r.hadTargets = len(targets) > 0
	r.warnIfLoopbackAddress(seeds)

	var (
		dials   errgroup.Group
		mu      sync.Mutex // guards reached and lastErr
		reached int
		lastErr = lookUpErr
	)
	dials.SetLimit(parallelJoins)
	for _, addr := range targets {
		dials.Go(func() error {
			if r.ctx.Err() != nil {
				return nil
			}
			r.stats.JoinAttempts.Add(1)
			_, err := r.list.Load().Join([]string{addr})

			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				lastErr = err
			} else {
				reached++
			}
			return nil
		})
	}
	_ = dials.Wait() // failures are in lastErr

	// A seed that responds but is no peer may be in another ring, which only the next round can tell.
	reachedNoPeer := reached > 0 && r.table.currentView().livePeers == 0
	wasKnown := r.conflicts.reachedSeed.Swap(reachedNoPeer)
	isUndecided := reachedNoPeer && !wasKnown && len(r.conflicts.otherRings()) > 0 && !r.table.isFencedOrSuperseded()
	if !isUndecided {
		r.seedsTried.Store(true)
	}
	r.logJoinOutcome(reached, lastErr)
}

// logJoinOutcome logs that no node can be reached, at once and then every minute, and logs when that is
// over.
func (r *rejoiner) logJoinOutcome(reached int, err error) {
	alone := r.table.currentView().livePeers == 0
	if r.ctx.Err() != nil {
		return
	}
	switch {
	case alone && reached == 0 && err != nil:
		if !r.failing || time.Since(r.loggedAt) >= joinLogInterval {
			r.loggedAt = time.Now()
			reason := lastLine(err)
			if strings.HasSuffix(reason, "EOF") || strings.HasSuffix(reason, "connection reset by peer") {
				reason += ": check that this is its gossip port, and that it has the same --cluster (RONDO_CLUSTER) and --secret-file (RONDO_SECRET_FILE)"
			}
			r.log.Warn("cannot reach any peer; retrying", "join", r.config.Join, "cluster", r.config.Cluster, "reason", reason)
		}
		r.failing = true
	case r.failing && !alone:
		r.failing = false
		r.log.Info("connected to peers")
	}
}

// lastLine returns the most useful line of memberlist's multi-line errors.
func lastLine(err error) string {
	lines := strings.Split(strings.TrimSpace(err.Error()), "\n")
	return strings.TrimLeft(lines[len(lines)-1], "\t *")
}

// resolveSeeds returns all addresses of all seeds, and one of the errors if any lookup failed.
func (a *agent) resolveSeeds(ctx context.Context) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, streamTimeout)
	defer cancel()

	var (
		lookups sync.WaitGroup
		mu      sync.Mutex // guards found and lastErr
		found   []string
		lastErr error
	)
	for _, seed := range a.config.Join {
		lookups.Go(func() {
			addrs, err := a.resolveSeed(ctx, seed)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				lastErr = err
			}
			found = append(found, addrs...)
		})
	}
	lookups.Wait()
	slices.Sort(found)
	return found, lastErr
}

// resolveSeed returns ip:port for each address of a seed's host.
func (a *agent) resolveSeed(ctx context.Context, seed string) ([]string, error) {
	host, port, err := net.SplitHostPort(seed)
	if err != nil {
		return nil, err
	}
	ips, err := a.lookupHost(ctx, host)
	if err != nil {
		return nil, err
	}
	var addrs []string
	for _, ip := range ips {
		addrs = append(addrs, net.JoinHostPort(ip.String(), port))
	}
	return addrs, nil
}

// maxTargets is the maximum number of addresses to dial in one round. They are chosen at random, so
// that each gets its turn.
const maxTargets = 64

// joinTargets returns the addresses to dial: seeds and known nodes that are not alive. While other
// nodes use a wrong address for this one, they cannot reach it, so it also dials some live nodes
// until they have learned the new address.
func (t *nodeTable) joinTargets(seeds []string) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.layout()
	alone := t.currentView().livePeers == 0
	skip := map[string]bool{t.ownAddr: true}
	var known []string
	for id, e := range t.entries {
		if e.gossipAddr == "" || t.isForeignNode(id, &e.meta) {
			continue
		}
		if e.up && !t.isOwnAddressDisputed() {
			skip[e.gossipAddr] = true
			continue
		}
		needed := l == nil || alone || isMemberOrJoining(l, id)
		if e.up || needed || time.Since(e.lastSeen) < rememberDead {
			known = append(known, e.gossipAddr)
		}
	}

	t.shuffle(len(known), func(i, j int) { known[i], known[j] = known[j], known[i] })
	t.shuffle(len(seeds), func(i, j int) { seeds[i], seeds[j] = seeds[j], seeds[i] })
	var out []string
	for _, addr := range slices.Concat(seeds[:min(len(seeds), maxTargets/2)], known) {
		if !skip[addr] && len(out) < maxTargets {
			skip[addr] = true
			out = append(out, addr)
		}
	}
	return out
}

// warnIfLoopbackAddress warns once that other nodes cannot dial this one.
func (r *rejoiner) warnIfLoopbackAddress(seeds []string) {
	host, _, err := net.SplitHostPort(r.table.ownAddress())
	if err != nil || r.warnedLoopback || !net.ParseIP(host).IsLoopback() {
		return
	}
	for _, seed := range seeds {
		if host, _, err := net.SplitHostPort(seed); err == nil && !net.ParseIP(host).IsLoopback() {
			r.warnedLoopback = true
			r.log.Warn("this node advertises a loopback address, which its seeds cannot reach: set --advertise (RONDO_ADVERTISE)", "gossip", r.table.ownAddress(), "join", seed)
			return
		}
	}
}
