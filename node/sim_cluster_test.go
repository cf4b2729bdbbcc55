package node

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/antientropy"
	"github.com/rondodb/rondo/antientropy/gc"
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/jobs"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/gossip"
	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/memnet"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/txn"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// simulation is a cluster of complete nodes in one synctest bubble. Each node has a host on an
// in-memory network, an in-memory disk that loses unsynced data, and its own clock. Its methods
// must be called from one goroutine.
type simulation struct {
	dir     string // holds the nodes' identity files, which are real files
	random  *rand.Rand
	network *memnet.Network
	clients *memnet.Host
	hosts   []*simHost
	log     *simLog
	faults  []*linkFault                    // the active network faults
	closed  atomic.Pointer[map[string]bool] // replica ports that are unreachable

	clocks      clockLog
	load        *verify.Verifier
	loaded      time.Time   // when the load started
	dataLosses  []time.Time // see recordDataLoss
	loading     sync.WaitGroup
	stopLoad    context.CancelFunc
	loadErr     error
	sums        *simSums // nil unless the load includes sums
	recreations recreations
	timedFaults sync.WaitGroup // goroutines that end timed faults
	// busy is a semaphore that is held while the cluster is modified. It is not a mutex, because
	// virtual time must advance while it is held.
	busy       chan struct{}
	zombies    sync.WaitGroup // crashed nodes that are still shutting down
	repair     simRepair      // applies to nodes started from now on
	tokens     map[string]string
	result     *verify.Result // set by finish
	problems   []string       // violations that the client history cannot reveal
	founders   []string       // names of the nodes that form the first ring
	partitions int            // partition count of the first ring
	maxValue   int64          // applies to nodes started from now on; 0 = the default
	autoRemove time.Duration  // applies to nodes started from now on; 0 = the default
	reserve    int64          // see Config.Reserve
	diskSize   int64          // of disks without a fault, in bytes; 0 = unknown, so no member is removed automatically
	seenMu     sync.Mutex     // guards met
	seenEvents eventCounts
	ended      chan struct{} // closed when fault injection ends
	began      time.Time
	onClose    []func() // stop clients before the nodes stop

	// realFiles keeps the databases and event logs in the data directories. Such nodes can be drained and
	// reopened, but have no disk faults or crashes.
	realFiles bool

	configureNode func(*Config)      // applies to nodes started from now on; may be nil
	configureJobs func(*jobs.Config) // applies to nodes started from now on; may be nil

	readsPerCheckCall int // applies to nodes started from now on; 0 = the default

	minDistributedSize int // applies to nodes started from now on; 0 = the default

	writeBuffer int // in bytes; 0 = so small that short runs have compactions

	// normalCaches gives no node a tiny cache, whose misses cost a leader a round trip.
	normalCaches bool

	adjustTxns func(*simHost, *txn.Config) // applies to nodes started from now on; may be nil

	roles  map[string]api.RegionRole // see verify.Config.Regions
	fenced []string                  // names of the nodes that a forced failover has excluded

	deployment *deployment // nil unless the cluster was started with "deploy"
	ledger     []*ledgerKey

	mirrors *mirrorRun // nil unless the script has "mirrors prepare"

	secretFile string // the cluster secret's file; "" if there is no secret
	secretLine int    // the line of that file that the nodes use
	rotating   bool   // a secret rotation is in progress
}

// simHost is a simulated machine. Its state persists across crashes and reboots.
type simHost struct {
	name, ip          string
	index             int
	boots             int
	dir               string
	disk              *memdisk.Disk
	admittedRepairs   atomic.Int64 // bytes of repairs and transfers that have passed admission control
	leastBacklog      atomic.Int64 // the lowest compaction backlog that the writes of clients see
	saved             *simSnapshot
	id                ring.NodeID
	formerIDs         []ring.NodeID // the node's IDs before its disk was wiped
	absent            bool          // it has never been started
	region            string        // "" = the default
	zone              string
	weight            int
	net               *memnet.Host // replaced at each boot
	node              *Node        // nil while it is down
	clock             simClock
	pauses            int  // number of active pause faults
	diskRejectsWrites bool // its disk rejects writes
	waiting           bool // it failed to start because its disk is full or unreadable

	unreadable atomic.Int64 // number of active faults that make table reads fail
	failsSyncs atomic.Bool  // every fsync fails
	syncDelay  atomic.Int64 // nanoseconds that an fsync of a journal takes
	joinless   bool         // it is started without --join and --founders

	provisionFile, adminPasswordFile string
}

// running returns the node's current set of components, or nil while it is down or reopening its
// store.
func (h *simHost) running() *instance {
	if h.node == nil {
		return nil
	}
	return h.node.currentInstance()
}

// resumeDisk ends hanging and failing fsyncs.
func (h *simHost) resumeDisk() {
	h.failsSyncs.Store(false)
	h.disk.Resume()
}

// simSnapshot is a copy of a machine's disk.
type simSnapshot struct {
	disk     *memdisk.Disk
	identity string // a hard link to the identity file
}

// simClock is a wall clock with an adjustable offset and drift.
type simClock struct {
	ahead atomic.Int64 // nanoseconds
	since atomic.Int64 // start of the drift in Unix nanoseconds; 0 = no drift
	rate  atomic.Int64 // drift in parts per million
}

func (c *simClock) now() time.Time {
	now := time.Now()
	ahead := c.ahead.Load()
	if since := c.since.Load(); since != 0 {
		ahead += (now.UnixNano() - since) / 1e6 * c.rate.Load()
	}
	return now.Add(time.Duration(ahead))
}

// simLog collects the nodes' log output and the simulation's own events.
type simLog struct {
	mu    sync.Mutex
	lines []string

	sawAutoRemoval atomic.Bool // a node has logged an automatic removal; the ring forgets it on a rejoin
}

func (l *simLog) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("removing dead members automatically")) {
		l.sawAutoRemoval.Store(true)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, strings.TrimRight(string(b), "\n"))
	return len(b), nil
}

// String returns the whole log.
func (l *simLog) String() string { return l.tail(math.MaxInt) }

func (l *simLog) tail(n int) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.lines[max(0, len(l.lines)-n):], "\n")
}

// newSimulation must be called in the bubble.
func newSimulation(dir string, seed uint64) *simulation {
	network := memnet.New(seed)
	return &simulation{
		dir: dir, random: rand.New(rand.NewPCG(seed, 1)), network: network,
		log: &simLog{}, seenEvents: eventCounts{}, tokens: map[string]string{}, busy: make(chan struct{}, 1),
		ended: make(chan struct{}), began: time.Now(), partitions: 16,
		clients: network.Host(simClient),
	}
}

// seedInName finds the seed in the name of a subtest.
var seedInName = regexp.MustCompile(`/seed[=_](\d+)$`)

// simulated runs a test with a simulation of its own, in virtual time. If the test fails, the
// simulation's history and log are saved.
func simulated(outer *testing.T, test func(t *testing.T, s *simulation)) {
	defer acquireCPU()()
	dir := simDir(outer)
	outer.Cleanup(func() {
		if match := seedInName.FindStringSubmatch(outer.Name()); match != nil && outer.Failed() {
			outer.Log(howToRepeat(outer, match[1]))
		}
	})
	synctest.Test(outer, func(t *testing.T) {
		end := beginRun(t)
		s := newSimulation(dir, 1)
		defer end(s)
		defer func() {
			assert.NoError(t, s.close())
			keepIfFailed(outer, s.files())
			time.Sleep(simLinger)
		}()
		test(t, s)
	})
}

const (
	simSubnet = "10.0.0."
	simClient = simSubnet + "99" // the clients' host, which has low latency to all regions
)

// logEvent writes a line to the simulation's log and to the load's log.
func (s *simulation) logEvent(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	fmt.Fprintf(s.log, "--- %v %s", time.Since(s.began).Round(time.Millisecond), text)
	if s.load != nil {
		s.load.RecordEvent(text)
	}
}

func (s *simulation) problem(format string, args ...any) {
	s.problems = append(s.problems, fmt.Sprintf(format, args...))
	s.logEvent("PROBLEM: "+format, args...)
}

// start creates a cluster of count nodes and waits until they are ready. Spare nodes are known to
// clients, but not started yet.
func (s *simulation) start(count, spare int) error {
	for i := range count + spare {
		s.add().absent = i >= count
	}
	return s.form()
}

// form starts the machines that are not absent, and waits until they have formed the first ring.
func (s *simulation) form() error {
	for _, h := range s.present() {
		s.founders = append(s.founders, h.name)
	}
	s.applyLinkFaults()
	for _, h := range s.present() {
		if err := s.boot(h); err != nil {
			return err
		}
	}
	return s.awaitReady(time.Minute)
}

// add creates the next machine.
func (s *simulation) add() *simHost {
	n := strconv.Itoa(len(s.hosts) + 1)
	h := &simHost{name: "n" + n, ip: simSubnet + n, index: len(s.hosts), disk: memdisk.New()}
	s.hosts = append(s.hosts, h)
	return h
}

// present returns the machines that have been started.
func (s *simulation) present() []*simHost {
	return slices.DeleteFunc(slices.Clone(s.hosts), func(h *simHost) bool { return h.absent })
}

// linkFault is a network fault. Its change function modifies the rules of the affected links.
type linkFault struct {
	change func(from, to string, r *memnet.Rule) // takes node names, or "" for the clients; may be nil
	closes string                                // a replica port to make unreachable
}

// applyLinkFaults recomputes the rule of every link from the active faults.
func (s *simulation) applyLinkFaults() {
	names, closed := map[string]string{simClient: ""}, map[string]bool{}
	for _, f := range s.faults {
		closed[f.closes] = true
	}
	s.closed.Store(&closed)
	for _, h := range s.hosts {
		names[h.ip] = h.name
	}
	for from, fromName := range names {
		for to, toName := range names {
			if from == to {
				continue
			}
			r := memnet.Rule{Delay: simDelay, Jitter: simJitter}
			if s.crossesRegions(fromName, toName) {
				r.Delay += simRegionDelay
			}
			for _, f := range s.faults {
				if f.change != nil {
					f.change(fromName, toName, &r)
				}
			}
			s.network.SetLink(from, to, r)
		}
	}
}

// The minimum latency of a message, and the maximum additional jitter.
const (
	simDelay  = 100 * time.Microsecond
	simJitter = 400 * time.Microsecond
)

func (s *simulation) urls() (urls, names []string) {
	for _, h := range s.hosts {
		urls = append(urls, "http://"+h.ip+":7070")
		names = append(names, h.name)
	}
	return urls, names
}

func (s *simulation) host(name string) (*simHost, error) {
	for _, h := range s.hosts {
		if h.name == name {
			return h, nil
		}
	}
	return nil, fmt.Errorf("there is no node %q", name)
}

// boot starts a node from the current contents of its disk.
func (s *simulation) boot(h *simHost) error {
	if h.node != nil {
		return nil
	}
	h.absent = false
	h.boots++
	dir := filepath.Join(s.dir, fmt.Sprintf("%s.%d", h.name, h.boots))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if h.dir == "" { // the seed determines the node IDs, and therefore the ring
		id := fmt.Sprintf("%016x%016x", s.random.Uint64(), s.random.Uint64())
		h.id = ring.NodeID(id)
		identity := fmt.Sprintf(`{"format":3,"id":%q,"created":%q}`, id, time.Now().UTC().Format(time.RFC3339))
		if err := os.WriteFile(filepath.Join(dir, identityFile), []byte(identity), 0o600); err != nil {
			return err
		}
	} else if err := os.Link(filepath.Join(h.dir, identityFile), filepath.Join(dir, identityFile)); err != nil {
		// Use a hard link, because a copy would look like a restored backup. The previous process
		// may still hold the lock on its directory.
		return err
	}
	if err := os.Link(filepath.Join(h.dir, clockFileName), filepath.Join(dir, clockFileName)); err != nil && !os.IsNotExist(err) {
		return err // the file is missing at the first start
	}
	h.dir = dir
	return s.open(h)
}

// identityFile is the file in a data directory that is not part of the database.
const identityFile = "node.json"

// snapshot copies a machine's disk as it is at this instant.
func (s *simulation) snapshot(h *simHost) error {
	link := filepath.Join(s.dir, fmt.Sprintf("%s.%d.saved", h.name, s.random.Uint64()))
	h.saved = &simSnapshot{h.disk.Clone(), link}
	return os.Link(filepath.Join(h.dir, identityFile), link)
}

// restore replaces the disk of a stopped machine with its snapshot. how is "restore" to create new
// files, "rollback" or "revert" to keep the same inodes as in a volume rollback, or "rsync" to leave
// unchanged files in place.
func (s *simulation) restore(h *simHost, how string) error {
	if h.saved == nil {
		return fmt.Errorf("there is no snapshot of %s", h.name)
	}
	if how == "rollback" && !s.peersDetectRollback(h) {
		s.logEvent("%s is not rolled back: somebody would not notice", h.name)
		return nil
	}
	keepsInodes := how == "rollback" || how == "revert"
	s.countEvent(map[bool]string{
		true:  "volumes rolled back",
		false: "copies put back",
	}[keepsInodes])
	h.disk.Detach()
	h.disk = h.saved.disk.Clone()
	s.recordDataLoss()
	path := filepath.Join(h.dir, identityFile)
	was, err := os.Stat(h.saved.identity)
	if err != nil {
		return err
	}
	if is, err := os.Stat(path); err != nil || how == "rsync" && os.SameFile(was, is) {
		return err
	}
	if keepsInodes {
		return errors.Join(os.Remove(path), os.Link(h.saved.identity, path))
	}
	b, err := os.ReadFile(h.saved.identity)
	if err == nil {
		err = os.WriteFile(path+".restored", b, 0o600)
	}
	if err != nil {
		return err
	}
	return os.Rename(path+".restored", path)
}

// peersDetectRollback reports whether all other nodes are running and have seen this node start
// after its snapshot was taken. If so, it detects a rollback as soon as it contacts any peer.
func (s *simulation) peersDetectRollback(h *simHost) bool {
	var saved struct{ Starts []uint64 }
	b, err := os.ReadFile(h.saved.identity)
	if err != nil || json.Unmarshal(b, &saved) != nil || len(saved.Starts) == 0 {
		return false
	}
	return !slices.ContainsFunc(s.present(), func(other *simHost) bool {
		if other == h {
			return false
		}
		n := other.running()
		if n == nil {
			return true
		}
		b, err := n.store.GetMeta("start/" + string(h.id))
		return err != nil || len(b) != 8 || binary.BigEndian.Uint64(b)>>32 <= saved.Starts[0]>>32
	})
}

// open starts a node in its directory.
func (s *simulation) open(h *simHost) error {
	s.resume(h)
	h.resumeDisk()
	handle := s.network.Host(h.ip)
	disk, seed, repair := h.disk, s.random.Uint64(), s.repair
	var join []string
	founders := s.founders
	for _, other := range s.hosts {
		if s.isSeedOf(h, other) {
			join = append(join, other.ip+":7072")
		}
	}
	if len(founders) == 1 && len(s.hosts) == 1 { // a single-node cluster has no peers to join
		join, founders = nil, nil
	}
	if h.joinless {
		join, founders = nil, nil
		s.countEvent("starts without --join")
	}
	disk.Inject(func(op memdisk.Op, fd leveldb.FileDesc) error {
		if op == memdisk.OpSync && fd.Type == leveldb.TypeJournal {
			time.Sleep(time.Duration(h.syncDelay.Load()))
		}
		if op == memdisk.OpSync && h.failsSyncs.Load() {
			return syscall.EIO
		}
		if op == memdisk.OpRead && fd.Type == leveldb.TypeTable && h.unreadable.Load() > 0 {
			s.countEvent("reads that failed")
			return syscall.EIO
		}
		return nil
	})
	if _, capacity, err := disk.Room(); err == nil && capacity == 0 {
		disk.SetCapacity(s.diskSize)
	}
	var transport *memnet.Transport
	config := Config{
		Memory: 1 << 30,
		Data:   h.dir, Name: h.nodeName(), Cluster: "sim", HTTP: h.ip + ":7070", Peer: h.ip + ":7071",
		Gossip: h.ip + ":7072", Join: join, Founders: founders, Region: h.region, Zone: h.zone, Weight: h.weight,
		ProvisionFile: h.provisionFile, AdminPasswordFile: h.adminPasswordFile,
		SecretFile: s.secretFile, Insecure: s.secretFile == "", PlainHTTP: true,
		Anonymous: "admin", Partitions: s.partitions, Cache: minCache, HintLimit: repair.hintLimit,
		AutoReplace: simReplace, AutoRemove: s.autoRemove, MaxValue: s.maxValue, Reserve: s.reserve,
		machine: hostEnvironment{
			listen: func(_, addr string) (net.Listener, error) { return handle.Listen(addr) },
			now:    h.clock.now,
			adjust: func(part any) {
				s.clocks.observe(h, part)
				switch c := part.(type) {
				case *storage.Config:
					c.WriteBuffer = cmp.Or(s.writeBuffer, 64<<10)
					if seed%2 == 0 && !s.normalCaches {
						c.CacheBytes = 4 << 10 // so that many keys have only their digest cached
					}
					if !s.realFiles {
						c.Backend = disk
					}
				case *eventDir:
					if !s.realFiles {
						*c = "" // a real fsync would slow down thousands of runs
					}
				case *jobs.Config:
					if s.configureJobs != nil {
						s.configureJobs(c)
					}
				case *antientropy.Config:
					repair.apply(c)
					admit := c.Throttle.Admit
					c.Throttle.Admit = func(ctx context.Context, priority pacing.Priority, keys, bytes int) error {
						h.admittedRepairs.Add(int64(bytes))
						return admit(ctx, priority, keys, bytes)
					}
				case *gc.ShrinkerConfig:
					c.Disabled = repair.noCollection
					if !repair.productionIntervals {
						c.Interval = time.Second
					}
				case *rpc.Transport:
					if repair.held != nil {
						*c = heldPeers{Transport: *c, held: repair.held}
					}
				case *quorum.Config:
					c.Backlog = h.withLeastBacklog(c.Backlog)
					c.ReadsPerCheckCall = s.readsPerCheckCall
					c.MinDistributedSize = s.minDistributedSize
					c.Observer = resendCounter{Observer: c.Observer, s: s}
				case *txn.Config:
					if s.adjustTxns != nil {
						s.adjustTxns(h, c)
					}
				case *peer.Config:
					c.Backlog = h.withLeastBacklog(c.Backlog)
					c.Dial = s.dialPeer(handle)
					c.Rand = rand.New(rand.NewPCG(seed, 2))
				case *gossip.Config:
					if transport != nil { // left over from a start that failed before using it
						_ = transport.Shutdown()
					}
					t, err := handle.Transport(h.ip + ":7072")
					if err != nil {
						s.problem("%s: %v", h.name, err)
						return
					}
					c.Transport, transport = t, t
					c.Rand = rand.New(rand.NewPCG(seed, 3))
				}
			},
		},
	}
	if s.configureNode != nil {
		s.configureNode(&config)
	}
	n, err := New(config, slog.New(slog.NewTextHandler(s.log, &slog.HandlerOptions{
		Level: slog.LevelInfo, ReplaceAttr: s.shortTime,
	})).With("node", h.name))
	if err != nil {
		return err
	}
	if err := n.Open(); err != nil {
		handle.Crash(false)
		if h.joinless && errors.Is(err, gossip.ErrNoKnownSeed) { // a restored copy: follow the advice
			h.joinless = false
			return s.open(h)
		}
		full := h.diskRejectsWrites && (errors.Is(err, syscall.ENOSPC) || errors.Is(err, storage.ErrFull))
		if full || h.unreadable.Load() > 0 && errors.Is(err, syscall.EIO) { // see healDisk
			s.logEvent("%s cannot start: %v", h.name, err)
			h.waiting = true
			return nil
		}
		return fmt.Errorf("start %s: %w", h.name, err)
	}
	h.net, h.node = handle, n
	return nil
}

// dialPeer returns a dialer for other nodes' replica ports. Dials to closed ports hang.
func (s *simulation) dialPeer(from *memnet.Host) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		if (*s.closed.Load())[addr] {
			s.countEvent("connections to closed ports")
			<-ctx.Done() // as behind a packet filter
			return nil, ctx.Err()
		}
		return from.Dial(ctx, addr)
	}
}

// simReplace is how long a node must be dead before a new node with the same name replaces it.
const simReplace = 10 * time.Second

// enableAutoRemove lets nodes that start from now on remove a member that is dead for this long.
func (s *simulation) enableAutoRemove(after time.Duration) {
	s.autoRemove = after
	s.diskSize = 1 << 30
}

func (s *simulation) pause(h *simHost) {
	h.pauses++
	s.network.Pause(h.ip)
}

func (s *simulation) resume(h *simHost) {
	h.pauses = 0
	s.network.Resume(h.ip)
}

// shortTime rewrites log timestamps as the time since the start of the run.
func (s *simulation) shortTime(_ []string, a slog.Attr) slog.Attr {
	if a.Key == slog.TimeKey {
		return slog.Duration("t", a.Value.Time().Sub(s.began).Round(time.Millisecond))
	}
	return a
}

// crash stops a machine instantly. If power is true, it loses power and its unsynced data.
// Otherwise only the process is killed: the kernel resets its connections and keeps its writes.
func (s *simulation) crash(h *simHost, power bool) {
	if h.node == nil {
		return
	}
	h.net.Crash(power) // first, so that nothing more is acknowledged
	residue := memdisk.Everything
	if power {
		residue = memdisk.Nothing
		if s.random.IntN(2) == 0 {
			residue = memdisk.Something
		}
	}
	s.loseUnsyncedData(h, residue)
}

// loseUnsyncedData replaces the disk of a crashed machine with what survives the crash.
func (s *simulation) loseUnsyncedData(h *simHost, residue memdisk.Residue) {
	old := h.disk
	old.Detach()
	if residue == memdisk.Everything {
		h.disk = old.Clone() // unsynced data stays unsynced
	} else {
		h.disk = old.Crash(residue, s.random)
		s.recordDataLoss()
	}
	s.closeCrashedNode(h)
}

// closeCrashedNode shuts down the node of a crashed machine in the background, and ignores its errors.
func (s *simulation) closeCrashedNode(h *simHost) {
	zombie := h.node
	h.node, h.net = nil, nil
	s.zombies.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		_ = zombie.Close(ctx)
	})
}

// drain stops a node cleanly; reopen brings it back.
func (s *simulation) drain(h *simHost) {
	if h.node == nil {
		return
	}
	if err := s.halt(h); err != nil {
		s.problem("stop %s: %v", h.name, err)
	}
	h.net.Crash(false) // close any remaining connections
	h.node, h.net = nil, nil
}

// halt stops a node as SIGTERM does. The shutdown may fail if the disk rejects writes.
func (s *simulation) halt(h *simHost) error {
	h.disk.Resume() // Close waits for the disk
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := h.node.Close(ctx); !h.diskRejectsWrites {
		return err
	}
	return nil
}

// reopen restarts a drained node in its cleanly closed directory.
func (s *simulation) reopen(h *simHost) error {
	if h.node != nil {
		return nil
	}
	return s.open(h)
}

// awaitReady waits until every running member of the ring reports that it is ready.
func (s *simulation) awaitReady(limit time.Duration) error {
	return poll.Wait(limit, 50*time.Millisecond, func() error {
		var waits []string
		for _, h := range s.hosts {
			if h.node == nil || s.outside(h) {
				continue
			}
			if ok, why := h.node.Ready(); !ok {
				waits = append(waits, h.name+": "+why)
			}
		}
		return poll.Expect(len(waits) == 0, "not ready: %s", strings.Join(waits, "; "))
	})
}

// startLoad starts the background client workload.
func (s *simulation) startLoad(c verify.Config) error {
	if s.load != nil {
		return errors.New("there is a load already")
	}
	c.Nodes, c.Names = s.urls()
	c.Dial = s.dialFromClients
	c.Regions = s.roles
	var err error
	s.loaded = time.Now()
	s.load, err = verify.New(c)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	s.stopLoad = cancel
	if err := s.load.Prepare(ctx); err != nil {
		return err
	}
	s.loading.Go(func() { s.loadErr = s.load.GenerateLoad(ctx) })
	if s.sums != nil {
		return s.loadSums(ctx)
	}
	return nil
}

func (s *simulation) dialFromClients(ctx context.Context, _, addr string) (net.Conn, error) {
	return s.clients.Dial(ctx, addr)
}

// healAll removes all faults and waits until the cluster has converged.
func (s *simulation) healAll() error {
	s.end()
	s.logEvent("heal everything")
	if err := s.endFaults(); err != nil {
		return err
	}
	began := time.Now()
	if err := s.awaitConverged(time.Minute); err != nil {
		return err
	}
	if err := s.endChange(); err != nil {
		return err
	}
	if err := s.awaitReady(time.Minute); err != nil {
		return err
	}
	s.logEvent("reconnected after %v", time.Since(began).Round(time.Millisecond))
	return nil
}

// endFaults repairs the network, clocks and disks, and starts the nodes that are down.
func (s *simulation) endFaults() error {
	s.healNetwork()
	for _, h := range s.present() {
		s.resume(h)
		s.fixClock(h)
		h.unreadable.Store(0)
		h.syncDelay.Store(0)
		h.resumeDisk()
		if err := s.healDisk(h); err != nil {
			return err
		}
		if err := s.boot(h); err != nil {
			return err
		}
	}
	return nil
}

// end cancels all scheduled starts and ends of faults.
func (s *simulation) end() {
	select {
	case <-s.ended:
	default:
		close(s.ended)
	}
	s.timedFaults.Wait()
}

// healNetwork removes all network faults.
func (s *simulation) healNetwork() {
	s.faults = nil
	s.applyLinkFaults()
}

// healDisk removes a disk's write faults. A running node detects this automatically, and a node that
// failed to start is started again.
func (s *simulation) healDisk(h *simHost) error {
	h.disk.SetCapacity(s.diskSize)
	if !h.waiting {
		return nil
	}
	h.waiting = false
	return s.boot(h)
}

// awaitConverged waits until every node is up and sees every other alive, and all have one ring.
func (s *simulation) awaitConverged(limit time.Duration) error {
	return poll.Wait(limit, 100*time.Millisecond, func() error {
		s.busy <- struct{}{} // a fault may be ending right now
		wrong := s.whyNotConverged()
		<-s.busy
		return poll.Expect(wrong == "", "not reconnected: %s", wrong)
	})
}

// whyNotConverged describes why the cluster has not converged, or returns "". The caller holds s.busy.
func (s *simulation) whyNotConverged() string {
	var wrong []string
	rings := map[string]bool{}
	present := s.present()
	for _, h := range present {
		if h.running() == nil {
			return h.name + " is down"
		}
		h.id = h.running().members.Self() // the ID changes if the node abandoned its ring for another
	}
	for _, h := range present {
		n := h.running()
		l := n.members.Layout()
		if l == nil {
			wrong = append(wrong, h.name+" has no ring")
			continue
		}
		rings[fmt.Sprint(l.Version(), " ", l.Hash())] = true
		for _, other := range present {
			if !n.members.Alive(other.id) {
				wrong = append(wrong, fmt.Sprintf("%s does not see %s", h.name, other.name))
			}
		}
	}
	if len(rings) > 1 {
		wrong = append(wrong, fmt.Sprintf("%d rings", len(rings)))
	}
	return strings.Join(wrong, "; ")
}

// finish stops the load, removes all faults, and checks the client history.
func (s *simulation) finish() (*verify.Result, error) {
	if s.load == nil {
		return nil, errors.New("there was no load to judge")
	}
	s.stopLoad()
	s.loading.Wait()
	if s.loadErr != nil {
		return nil, fmt.Errorf("load: %w", s.loadErr)
	}
	if err := s.healAll(); err != nil {
		return nil, err
	}
	if s.sums != nil {
		if err := s.checkSums(); err != nil {
			return nil, err
		}
	}
	result, err := s.load.Finish(context.Background())
	if err != nil {
		return nil, err
	}
	if s.clocks.hadFault {
		s.widenExpiryWindows(result.History)
	}
	if len(s.fenced) > 0 {
		s.excuseLostContexts(result.History)
	}
	if s.clocks.hadFault || len(s.fenced) > 0 {
		result.Report = check.History(result.History)
	}
	for _, violation := range result.Report.PossibleLosses {
		if !s.mayHaveLostDataDuring(violation.Ops) {
			result.Report.Violations = append(result.Report.Violations, violation)
		}
	}
	return result, nil
}

// recordDataLoss records that a disk loses data now. The caller holds s.busy.
func (s *simulation) recordDataLoss() { s.dataLosses = append(s.dataLosses, time.Now()) }

// mayHaveLostDataDuring reports whether a replica may have disappeared during some operations, which are in
// order of invocation. The time at which a member was removed is not recorded.
func (s *simulation) mayHaveLostDataDuring(ops []check.Op) bool {
	isDuring := func(loss time.Time) bool {
		at := int64(loss.Sub(s.loaded))
		return ops[0].Invoke <= at && at <= ops[len(ops)-1].Return
	}
	knowsFormerMember := func(h *simHost) bool {
		layout := layoutOf(h)
		return layout != nil && layout.Departures() > 0
	}
	return slices.ContainsFunc(s.dataLosses, isDuring) || slices.ContainsFunc(s.hosts, knowsFormerMember)
}

// close stops everything; the bubble is empty afterwards.
func (s *simulation) close() error {
	errs := make([]error, len(s.hosts))
	for _, h := range s.hosts {
		h.resumeDisk()
	}
	for _, stop := range s.onClose {
		stop()
	}
	if s.stopLoad != nil {
		s.stopLoad()
		s.loading.Wait()
	}
	s.end()
	if s.load != nil {
		s.load.Close()
	}
	s.healNetwork()
	var group sync.WaitGroup
	for i, h := range s.hosts {
		s.resume(h)
		if h.node == nil {
			continue
		}
		group.Go(func() {
			if err := s.halt(h); err != nil {
				errs[i] = fmt.Errorf("close %s: %w", h.name, err)
			}
		})
	}
	group.Wait()
	s.zombies.Wait()
	for _, h := range s.hosts {
		if h.net != nil {
			h.net.Crash(false)
		}
	}
	s.clients.Crash(false)
	return errors.Join(errs...)
}

// simDir returns a directory for the nodes' identity files. It prefers a memory file system,
// because their fsyncs are not part of the simulation.
func simDir(t interface {
	Cleanup(func())
	Fatal(...any)
	Error(...any)
},
) string {
	base := "/dev/shm"
	if _, err := os.Stat(base); err != nil || replaying { // each replay has its own TMPDIR
		base = ""
	}
	dir, err := os.MkdirTemp(base, "rondo-sim-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

func (h *simHost) withLeastBacklog(measured func() admission.Backlog) func() admission.Backlog {
	return func() admission.Backlog { return max(measured(), admission.Backlog(h.leastBacklog.Load())) }
}
