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

// joinState is the state of the join loop. Only that loop uses it.
type joinState struct {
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
func (m *Membership) joinLoop() {
	list := m.list.Load()
	var s joinState
	for {
		if err := m.sendIDChallenges(list); err != nil {
			m.log.Warn("cannot stop gossip", "error", err)
		}
		m.savePeers()
		m.announceSecretFingerprints()
		if m.isJoinDue(&s) {
			m.joinRound(&s)
		}
		select {
		case <-m.ctx.Done():
			m.savePeers()
			return
		case <-time.After(m.jitter(fastRetryInterval)):
		case <-m.wakeJoin:
			s.lastLoss = time.Now()
			_ = pacing.Sleep(m.ctx, 100*time.Millisecond) // nodes often fail in groups
		}
	}
}

// isJoinDue decides whether to look for nodes now. The rate is higher while this node is alone or
// has recently lost a member.
func (m *Membership) isJoinDue(s *joinState) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.duplicateIDErr != nil {
		return false
	}

	v := m.view.Load()
	l := m.layout.Load()
	missing := 0
	if l != nil {
		for _, member := range l.AllMembers() {
			if n := v.nodes[member.ID]; n == nil || !n.up {
				missing++
			}
		}
	}
	if missing > s.missing {
		s.lastLoss = time.Now()
	}
	s.missing = missing

	isolated := v.livePeers == 0 && (missing > 0 || len(m.config.Join) > 0)
	tooFewToForm := l == nil && len(m.foundersWithoutRing(v)) < len(m.config.Founders)
	// Founders that start again without their data must find this ring within foundingDelay.
	foundersLost := l != nil && s.hadTargets && !hasLiveFounder(v, l)
	recentLoss := !s.lastLoss.IsZero() && time.Since(s.lastLoss) < fastPhase
	urgent := isolated || tooFewToForm || foundersLost || recentLoss || m.isOwnAddressDisputed()

	elapsed := time.Since(s.lastRound)
	if urgent && elapsed >= fastRetryInterval*9/10 { // the shortest jittered interval
		return true
	}
	return s.lastRound.IsZero() || elapsed >= s.interval
}

// hasLiveFounder reports whether a live node has the name of one of the ring's founders.
func hasLiveFounder(v *view, l *ring.Layout) bool {
	founders := l.Founding().Founders
	return slices.ContainsFunc(v.ids, func(id ring.NodeID) bool {
		n := v.nodes[id]
		return n.up && slices.Contains(founders, n.Name)
	})
}

// isOwnAddressDisputed reports whether other nodes have recently claimed another address for this
// node. The caller holds mu.
func (m *Membership) isOwnAddressDisputed() bool {
	return !m.addrDisputedAt.IsZero() && time.Since(m.addrDisputedAt) < disputePhase
}

// disputePhase is how long an address counts as disputed.
const disputePhase = 15 * time.Second

// parallelJoins is the maximum number of concurrent dials.
const parallelJoins = 8

// joinRound resolves the seeds and dials all missing nodes.
func (m *Membership) joinRound(s *joinState) {
	s.lastRound = time.Now()
	s.interval = m.jitter(rejoinInterval)
	seeds, lookUpErr := m.resolveSeeds()
	m.mu.Lock()
	m.seeds = slices.Clone(seeds)
	m.mu.Unlock()
	targets := m.joinTargets(seeds)
	s.hadTargets = len(targets) > 0
	m.warnIfLoopbackAddress(s, seeds)

	var (
		dials   errgroup.Group
		mu      sync.Mutex // guards reached and lastErr
		reached int
		lastErr = lookUpErr
	)
	dials.SetLimit(parallelJoins)
	for _, addr := range targets {
		dials.Go(func() error {
			if m.ctx.Err() != nil {
				return nil
			}
			m.Stats.JoinAttempts.Add(1)
			_, err := m.list.Load().Join([]string{addr})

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
	m.logJoinOutcome(s, reached, lastErr)
}

// logJoinOutcome logs that no node can be reached, at once and then every minute, and logs when that is
// over.
func (m *Membership) logJoinOutcome(s *joinState, reached int, err error) {
	alone := m.view.Load().livePeers == 0
	if m.ctx.Err() != nil {
		return
	}
	switch {
	case alone && reached == 0 && err != nil:
		if !s.failing || time.Since(s.loggedAt) >= joinLogInterval {
			s.loggedAt = time.Now()
			reason := lastLine(err)
			if strings.HasSuffix(reason, "EOF") || strings.HasSuffix(reason, "connection reset by peer") {
				reason += ": check that this is its gossip port, and that it has the same --cluster and --secret-file"
			}
			m.log.Warn("cannot reach any peer; retrying", "join", m.config.Join, "cluster", m.config.Cluster, "reason", reason)
		}
		s.failing = true
	case s.failing && !alone:
		s.failing = false
		m.log.Info("connected to peers")
	}
}

// lastLine returns the most useful line of memberlist's multi-line errors.
func lastLine(err error) string {
	lines := strings.Split(strings.TrimSpace(err.Error()), "\n")
	return strings.TrimLeft(lines[len(lines)-1], "\t *")
}

// resolveSeeds returns all addresses of all seeds, and one of the errors if any lookup failed.
func (m *Membership) resolveSeeds() ([]string, error) {
	ctx, cancel := context.WithTimeout(m.ctx, streamTimeout)
	defer cancel()

	var (
		lookups sync.WaitGroup
		mu      sync.Mutex // guards found and lastErr
		found   []string
		lastErr error
	)
	for _, seed := range m.config.Join {
		lookups.Go(func() {
			addrs, err := m.resolveSeed(ctx, seed)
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
func (m *Membership) resolveSeed(ctx context.Context, seed string) ([]string, error) {
	host, port, err := net.SplitHostPort(seed)
	if err != nil {
		return nil, err
	}
	ips, err := m.lookupHost(ctx, host)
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
func (m *Membership) joinTargets(seeds []string) []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	l := m.layout.Load()
	alone := m.view.Load().livePeers == 0
	skip := map[string]bool{m.ownAddr: true}
	var known []string
	for id, e := range m.table {
		if e.gossipAddr == "" || m.isForeignNode(id, &e.meta) {
			continue
		}
		if e.up && !m.isOwnAddressDisputed() {
			skip[e.gossipAddr] = true
			continue
		}
		needed := l == nil || alone || isMemberOrJoining(l, id)
		if e.up || needed || time.Since(e.lastSeen) < rememberDead {
			known = append(known, e.gossipAddr)
		}
	}

	m.shuffle(len(known), func(i, j int) { known[i], known[j] = known[j], known[i] })
	m.shuffle(len(seeds), func(i, j int) { seeds[i], seeds[j] = seeds[j], seeds[i] })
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
func (m *Membership) warnIfLoopbackAddress(s *joinState, seeds []string) {
	host, _, err := net.SplitHostPort(m.GossipAddr())
	if err != nil || s.warnedLoopback || !net.ParseIP(host).IsLoopback() {
		return
	}
	for _, seed := range seeds {
		if host, _, err := net.SplitHostPort(seed); err == nil && !net.ParseIP(host).IsLoopback() {
			s.warnedLoopback = true
			m.log.Warn("this node advertises a loopback address, which its seeds cannot reach: set --advertise", "gossip", m.GossipAddr(), "join", seed)
			return
		}
	}
}
