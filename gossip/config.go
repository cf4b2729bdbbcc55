package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/bits"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/hashicorp/memberlist"

	"github.com/rondodb/rondo/peer/nodename"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// MetaStore keeps small records durably. It is safe for concurrent use.
type MetaStore interface {
	// GetMeta returns nil without an error if there is no such record.
	GetMeta(name string) ([]byte, error)
	// PutMeta returns once the record is on disk.
	PutMeta(name string, value []byte) error
}

// DefaultPartitions is the default of Config.Partitions.
const DefaultPartitions = 256

// Config configures a Membership.
type Config struct {
	Self     ring.NodeID
	Name     string // human-readable, 1 to 64 bytes
	Region   string // at most 64 bytes
	Zone     string // at most 64 bytes
	Cluster  string // 1 to 64 bytes; nodes with another cluster name are ignored
	Version  string // of the build; truncated to 32 bytes
	HTTPAddr string // host:port that clients dial
	PeerAddr string // host:port of the replica protocol, which other nodes dial

	// Bind is the host:port to listen on for gossip, TCP and UDP. Port 0 picks a free one. It is
	// unused if Transport is set.
	Bind string

	// Advertise is the host:port that other nodes dial for gossip. "" means the bind address, and port
	// 0 the port that was picked.
	Advertise string

	// Join lists the seeds: the host:port of nodes to contact. A host name stands for all its
	// addresses.
	Join []string

	// Founders lists the names of the nodes that form the first ring together. No other node ever forms
	// one. If both Founders and Join are empty, this node is the only founder.
	Founders []string

	// HasData means that this node's store has held a key before this start; see MarkHasData.
	HasData bool

	// CopyID is 0 if the data directory is not known to be a copy. It rises with each copy or
	// rollback.
	CopyID uint64

	// ForgetPeers makes New delete the saved peers that are not in Join, because they may belong to the
	// original of this data directory.
	ForgetPeers bool

	// NeedsKnownSeed makes New fail with ErrNoKnownSeed if ForgetPeers would delete all saved peers.
	NeedsKnownSeed bool

	// IsAccepted reports whether a peer has accepted this process under its id. It must not call the
	// Membership. nil means that one has.
	IsAccepted func() bool

	Partitions int // of the first ring, a power of two; default 256
	Weight     int // share in the first ring, 1 to ring.MaxWeight; default 1
	Protocol   int // newest replica protocol version of this build, 0 to 255; announced to other nodes

	// Security summarizes this node's security settings. This package only announces it.
	Security uint8

	// UnreachableFor returns for how long connections to a node's peer port have been failing, or 0. It
	// must take no lock. It may be nil.
	UnreachableFor func(ring.NodeID) time.Duration

	// IsIncompatible is the source of Node.Incompatible. It must take no lock. It may be nil.
	IsIncompatible func(ring.NodeID) bool

	// LosesLargePackets is the source of Node.LosesLargePackets. It must take no lock. It may be nil.
	LosesLargePackets func(ring.NodeID) bool

	// HasBetterMTU reports whether a node exchanges large packets with others, but not with this one. Only
	// that affects readiness: if all links are bad, no node would serve clients better. It must take no lock.
	// It may be nil.
	HasBetterMTU func(ring.NodeID) bool

	// AutoJoin makes a node ask to become a member of the ring that it finds through Join, unless
	// it has been in a ring before.
	AutoJoin bool

	// LostData means that this start found data lost or rolled back. If there is no record of this
	// node's membership history, it may have been removed from the ring, so it neither joins
	// automatically nor forms a ring.
	LostData bool

	// AcceptLoss means that the operator has accepted the loss of that data. The node then counts as
	// one that was never in a ring.
	AcceptLoss bool

	// LeaveRing resets this node to a new one, because its ring is superseded (see
	// ring_conflict.go). Its store must never have held a key. It is called until it succeeds.
	LeaveRing func() error

	// NotJoinedReason returns why this node has not been added automatically, and what to do. An
	// empty string means that no reason is known. Ready calls it. It may be nil.
	NotJoinedReason func() string

	// Prepare durably prepares this node for the layout next, before next is written to disk and
	// adopted. old is the current layout, or nil. If Prepare fails, next is not adopted, and the node
	// retries about every second. Prepare may be called again for a layout that it has already
	// prepared for, for example after a crash. Some revisions may be skipped. Calls do not overlap.
	// Prepare may block, which delays the layout, but must not call AdoptLayout. It may be nil.
	Prepare func(old, next *ring.Layout) error

	Meta      MetaStore
	RPC       *rpc.Mux             // New registers its handlers here
	Identity  Identity             // authenticates and encrypts gossip; nil if the cluster has no secret
	Transport memberlist.Transport // nil opens sockets at Bind

	// Route returns the address to use instead of another node's, on the network "tcp" or "udp". It
	// is for simulated networks, and may be nil. It is unused if Transport is set.
	Route func(network, addr string) string

	// Resolve returns the addresses of a host name; nil uses the system's resolver.
	Resolve func(ctx context.Context, host string) ([]net.IP, error)

	Logger *slog.Logger // nil discards the logs
	Rand   *rand.Rand   // owned by the Membership; nil seeds one at random

	// Names receives the names of all nodes that this one hears of. It may be nil.
	Names *nodename.Directory
}

// Timing of failure detection and gossip.
const (
	probeInterval    = 500 * time.Millisecond // one member is probed per interval
	probeTimeout     = 250 * time.Millisecond // of the direct probe, before indirect probes are tried
	gossipInterval   = 200 * time.Millisecond
	pushPullInterval = 15 * time.Second // between two full state syncs with a random node
	streamTimeout    = 3 * time.Second  // of one full state sync or dial
	reclaimTime      = time.Second      // after a node's death, before its id may appear at another address
	callTimeout      = 2 * time.Second  // of one call through Config.RPC

	suspicionMult = 4 // minimum time from suspicion to death, in probe intervals

	// probeGrace is the minimum time without an ack to this node's own probes before it believes
	// that another node is dead. Real failures take at least that long to detect.
	probeGrace = suspicionMult * probeInterval

	// rememberDead is how long this package and memberlist remember dead nodes.
	rememberDead = 10 * time.Minute
)

// Timing of the join loop.
const (
	rejoinInterval    = 10 * time.Second // between two rounds of resolving seeds and dialing missing members
	fastRetryInterval = time.Second      // the same while alone or without founders, or soon after a member was lost
)

// Timing of the formation of the first ring.
const (
	formationSettleTime = 500 * time.Millisecond // how long all founders must see the same set before one proposes
	formationInterval   = 250 * time.Millisecond // between two steps
	proposerTimeout     = 5 * time.Second        // how long a proposer may be unreachable before its acceptors query each other

	// foundingDelay is how long a founder listens before it forms a ring. If it has lost its data
	// directory, the other members dial it in that time.
	foundingDelay = 2 * fastRetryInterval
)

// Limits of the configuration.
const (
	maxVersion     = 32  // bytes of the build version that are announced
	maxSeeds       = 256 // seeds
	maxSecretLines = 4   // lines of a cluster secret that are announced
)

// validate sets defaults and rejects invalid values.
func (c *Config) validate() error {
	c.setDefaults()
	if err := c.validateNames(); err != nil {
		return err
	}
	if err := c.validateAddresses(); err != nil {
		return err
	}
	if c.Meta == nil || c.RPC == nil {
		return errors.New("the Meta and RPC fields are required")
	}
	if err := c.validateNumbers(); err != nil {
		return err
	}
	return c.validateMetaSize()
}

func (c *Config) validateNames() error {
	if !c.Self.Valid() {
		return fmt.Errorf("node id %q: want 32 lower-case hexadecimal digits", c.Self)
	}
	fields := []struct {
		label     string
		value     string
		minLength int
	}{
		{"name", c.Name, 1},
		{"region", c.Region, 0},
		{"zone", c.Zone, 0},
		{"cluster name", c.Cluster, 1},
	}
	for _, f := range fields {
		if len(f.value) < f.minLength || len(f.value) > ring.MaxName || !utf8.ValidString(f.value) {
			return fmt.Errorf("%s %q: want %d to %d bytes of UTF-8", f.label, f.value, f.minLength, ring.MaxName)
		}
	}
	return nil
}

func (c *Config) validateAddresses() error {
	if err := CheckAddr(c.HTTPAddr); err != nil {
		return fmt.Errorf("HTTP address: %w", err)
	}
	if err := CheckAddr(c.PeerAddr); err != nil {
		return fmt.Errorf("peer address: %w", err)
	}
	if c.Transport == nil {
		if err := CheckAddr(c.Bind); err != nil {
			return fmt.Errorf("gossip address: %w", err)
		}
	}
	if len(c.Join) > maxSeeds {
		return fmt.Errorf("%d addresses to join: want at most %d", len(c.Join), maxSeeds)
	}
	for _, seed := range c.Join {
		if err := CheckAddr(seed); err != nil {
			return fmt.Errorf("address to join: %w", err)
		}
	}
	return nil
}

func (c *Config) validateNumbers() error {
	if len(c.Founders) > ring.MaxMembers {
		return fmt.Errorf("%d founders: want at most %d", len(c.Founders), ring.MaxMembers)
	}
	if c.Partitions < 1 || c.Partitions > ring.MaxPartitions || bits.OnesCount(uint(c.Partitions)) != 1 {
		return fmt.Errorf("%d partitions: want a power of two from 1 to %d", c.Partitions, ring.MaxPartitions)
	}
	if c.Weight < 1 || c.Weight > ring.MaxWeight {
		return fmt.Errorf("weight %d: want 1 to %d", c.Weight, ring.MaxWeight)
	}
	if c.Protocol < 0 || c.Protocol > math.MaxUint8 {
		return fmt.Errorf("protocol version %d: want 0 to %d", c.Protocol, math.MaxUint8)
	}
	return nil
}

// validateMetaSize checks that the largest metadata that this node could announce fits memberlist's
// limit.
func (c *Config) validateMetaSize() error {
	largest := nodeMeta{
		Name:     c.Name,
		Region:   c.Region,
		Zone:     c.Zone,
		HTTPAddr: c.HTTPAddr,
		PeerAddr: c.PeerAddr,
		Version:  c.Version,
		Secret:   string(make([]byte, maxSecretLines*fingerprintSize)),
	}
	size := len(largest.appendEncoded(nil, maxPad)) + ring.MaxName // with the longest ClusterID
	if size > memberlist.MetaMaxSize {
		return fmt.Errorf("name (%d bytes), region (%d), zone (%d), HTTP address (%d) and peer address (%d) are %d bytes too long together to be gossiped",
			len(c.Name), len(c.Region), len(c.Zone), len(c.HTTPAddr), len(c.PeerAddr), size-memberlist.MetaMaxSize)
	}
	return nil
}

func (c *Config) setDefaults() {
	if len(c.Founders) == 0 && len(c.Join) == 0 {
		c.Founders = []string{c.Name}
	}
	c.Founders = slices.Sorted(slices.Values(c.Founders))
	c.Partitions = cmp.Or(c.Partitions, DefaultPartitions)
	c.Weight = cmp.Or(c.Weight, 1)
	if len(c.Version) > maxVersion {
		c.Version = c.Version[:maxVersion]
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Rand = cmp.Or(c.Rand, rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())))
	if c.LosesLargePackets == nil {
		c.LosesLargePackets = func(ring.NodeID) bool { return false }
	}
	if c.HasBetterMTU == nil {
		c.HasBetterMTU = func(ring.NodeID) bool { return false }
	}
	if c.UnreachableFor == nil {
		c.UnreachableFor = func(ring.NodeID) time.Duration { return 0 }
	}
	if c.IsIncompatible == nil {
		c.IsIncompatible = func(ring.NodeID) bool { return false }
	}
	if c.IsAccepted == nil {
		c.IsAccepted = func() bool { return true }
	}
	if c.Resolve == nil {
		c.Resolve = func(ctx context.Context, host string) ([]net.IP, error) {
			return net.DefaultResolver.LookupIP(ctx, "ip", host)
		}
	}
}

// isFounder reports whether this node is one of the founders.
func (c *Config) isFounder() bool { return slices.Contains(c.Founders, c.Name) }

// CheckAddr returns an error if addr is not of the form HOST:PORT.
func CheckAddr(addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("%q is not HOST:PORT: %w", addr, err)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("%q: port %q is not a number from 0 to 65535", addr, port)
	}
	return nil
}

const maxPacket = 1200 // bytes

// memberlistConfig returns memberlist's configuration:
//
//   - Nodes are identified by id, so names and addresses can safely be reused.
//   - The label rejects other clusters before any of their data is read.
//   - Reclaim lets an id return at another address soon after it was seen dead.
//   - Dead nodes are remembered for ten minutes, so that they can refute their death. The rejoin
//     loop handles longer network partitions.
//   - Packets of 1200 bytes pass through overlay networks and VPNs. The messages are small, so
//     compression would only cost time.
func (m *Membership) memberlistConfig(transport memberlist.Transport) *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	d := (*delegate)(m)
	c.Name = string(m.config.Self)
	c.Label = "rondo/" + m.config.Cluster
	c.Transport = transport
	c.ProbeInterval = probeInterval
	c.ProbeTimeout = probeTimeout
	c.SuspicionMult = suspicionMult
	c.GossipInterval = gossipInterval
	c.GossipToTheDeadTime = rememberDead
	c.PushPullInterval = pushPullInterval
	c.TCPTimeout = streamTimeout
	c.DeadNodeReclaimTime = reclaimTime
	c.UDPBufferSize = maxPacket
	if m.config.Identity != nil {
		c.UDPBufferSize -= len(m.config.Identity.Seal(nil))
	}
	c.EnableCompression = false
	c.Delegate = d
	c.Events = d
	c.Alive = d
	c.Conflict = d
	c.Ping = d
	c.Logger = newLogBridge(m.log, func() { m.Stats.OtherCluster.Add(1) })
	return c
}
