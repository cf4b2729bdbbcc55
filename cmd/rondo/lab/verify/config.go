package verify

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// Limits of a verification.
const (
	// MaxOps is the largest number of operations in a history; load stops there. An operation takes
	// about 500 bytes, and as much again while it is checked. Twelve clients at the default pace
	// make at most 1,200 operations per second, so an hour takes some 2 GB.
	MaxOps = 4_500_000
	// MaxClients and MaxKeys limit the configuration.
	MaxClients = 1000
	MaxKeys    = 1000

	minTTL = time.Second // the shortest that the API accepts

	// minPause is the delay after an operation that no node accepted, so that clients do not spin.
	minPause = 10 * time.Millisecond
)

// Config describes the load. A zero field means its default.
type Config struct {
	Nodes []string // base URLs of the API, at least one
	Names []string // names of the nodes, for histories; nil = host:port
	// Client supplies the credentials and the TLS configuration. Its other fields are overridden.
	Client client.Config
	// Dial replaces TCP, for clusters that are not on a network; nil = TCP.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Bucket must keep siblings; "" means "verify". Workloads that need other settings use buckets
	// whose names start with this one.
	Bucket  string
	Run     string // prefix of this run's keys, which separates runs; "" = random
	Clients int    // goroutines, each with one request at a time; 0 = 12
	Keys    int    // in use at a time, per workload; 0 = 20
	// Pace is a client's mean delay between operations, exponentially distributed. 0 means 10 ms,
	// and a negative value no delay.
	Pace    time.Duration
	Timeout time.Duration // of one request; 0 = 2 s
	// Options sets R, W, DW and Sloppy for all requests except weak reads, which use r=1.
	Options client.Options
	// Regions has the role of each region, if there are several. A region that is a read replica at
	// any time of the run counts as one. nil = there is one region.
	Regions map[string]api.RegionRole
	// SinglePrimary means that the same one of the Regions is the only primary during the whole run.
	// Then all levels count its replicas, so stronger guarantees apply.
	SinglePrimary bool
	multiRegion   bool // SetRegions has found several regions, so some requests take a long round trip
	// Workloads defaults to Workloads(), plus Expiring if TTL is set. A default workload is skipped,
	// with an event, if the user lacks permission to set up its bucket.
	Workloads        []Workload
	defaultWorkloads bool // Workloads was nil
	// TxnClients is how many of the Clients run TxnWorkloads instead of Workloads, which must then not
	// include them. The other clients never wait for a lock.
	TxnClients int
	// SloppyPercent is the share of operations, other than weak reads, that allow fallback
	// replicas. It applies only if Options.Sloppy is nil.
	SloppyPercent int
	// ImpatientPercent is the share of requests that are given up after a random part of Timeout. The
	// client either hangs up, or asks the node for that shorter timeout.
	ImpatientPercent int
	// TTL is the time to live for Expiring, at least 1 s; 0 means 3 s.
	TTL time.Duration
	// Skew is the maximum clock skew between nodes, for Expiring; 0 means 1 s.
	Skew time.Duration
	// Batches sends every fourth operation as a part of a batch.
	Batches bool
	// Search turns every fourth quorum read into an index query for the key. The bucket must have
	// the index SearchIndex, although it may be added and dropped during the run.
	Search bool
	// OnlyReadyNodes makes all clients avoid a node that is not ready, as a load balancer does. A write that
	// reaches a node just as its drain delay ends can get no response.
	OnlyReadyNodes bool

	// NoReadRepair makes Finish avoid read repair: it only compares the replicas with explain until
	// they agree. Hinted handoff and anti-entropy must then converge them within ConvergenceTimeout.
	NoReadRepair       bool
	Seed               uint64        // for all random choices but Run
	ConvergenceTimeout time.Duration // how long Finish waits for the replicas to agree; 0 = 60 s
	// Sticky keeps each client on one node until that fails. Otherwise clients pick any live node.
	Sticky bool
	// Progress is called about once a second during GenerateLoad and Finish, never concurrently. It
	// may only call RecordEvent and History. nil = none.
	Progress func(Progress)
}

// SearchIndex is the index that Config.Search needs.
const SearchIndex = "key"

// Validate validates a configuration, including the nodes, as New does.
func (c Config) Validate() error { return c.applyDefaultsAndValidate() }

// applyDefaultsAndValidate fills in defaults and rejects invalid values.
func (c *Config) applyDefaultsAndValidate() error {
	if len(c.Nodes) == 0 {
		return errors.New("no nodes")
	}
	if c.Names == nil {
		for _, n := range c.Nodes {
			_, host, found := strings.Cut(n, "://")
			if !found {
				host = n
			}
			c.Names = append(c.Names, host)
		}
	}
	if len(c.Names) != len(c.Nodes) {
		return fmt.Errorf("%d names for %d nodes", len(c.Names), len(c.Nodes))
	}
	c.Bucket = cmp.Or(c.Bucket, "verify")
	c.Run = cmp.Or(c.Run, strings.ToLower(rand.Text()[:6]))
	c.Clients = cmp.Or(c.Clients, 12)
	c.Keys = cmp.Or(c.Keys, 20)
	c.Pace = cmp.Or(c.Pace, 10*time.Millisecond)
	c.Timeout = cmp.Or(c.Timeout, 2*time.Second)
	c.ConvergenceTimeout = cmp.Or(c.ConvergenceTimeout, time.Minute)
	if c.Clients < 1 || c.Clients > MaxClients {
		return fmt.Errorf("%d clients: use 1 to %d", c.Clients, MaxClients)
	}
	if c.Keys < 1 || c.Keys > MaxKeys {
		return fmt.Errorf("%d keys: use 1 to %d", c.Keys, MaxKeys)
	}
	if c.Timeout < time.Millisecond || c.ConvergenceTimeout < 0 {
		return fmt.Errorf("timeout %v, settle %v: must be more than 0", c.Timeout, c.ConvergenceTimeout)
	}
	if len(c.Workloads) == 0 {
		c.Workloads = Workloads()
		c.defaultWorkloads = true
		if c.TTL > 0 {
			c.Workloads = append(c.Workloads, Expiring)
		}
	}
	if c.TxnClients < 0 || c.TxnClients >= c.Clients {
		return fmt.Errorf("%d clients for transactions: use 0 to %d", c.TxnClients, c.Clients-1)
	}
	if c.TxnClients > 0 {
		c.Workloads = slices.Concat(c.Workloads, TxnWorkloads())
	}
	for i, w := range c.Workloads {
		if _, known := plans[w]; !known || slices.Contains(c.Workloads[:i], w) {
			return fmt.Errorf("workload %q: use %s, each once", w, workloadNames())
		}
	}
	c.TTL = cmp.Or(c.TTL, 3*time.Second)
	c.Skew = cmp.Or(c.Skew, time.Second)
	if c.TTL < minTTL || c.Skew < 0 {
		return fmt.Errorf("ttl %v, skew %v: a ttl is at least %v, a skew not negative", c.TTL, c.Skew, minTTL)
	}
	if c.SloppyPercent < 0 || c.SloppyPercent > 100 {
		return fmt.Errorf("%d %% sloppy: use 0 to 100", c.SloppyPercent)
	}
	c.Options.Context = ""
	c.Options.ContentType = ""
	c.Options.TTL = 0
	c.Options.FullReceipt = false
	return nil
}

// quorumSizes are the replica counts that requests ask for.
type quorumSizes struct {
	n             int // replicas of a key
	reads, writes int
	durable       int // how many must have a write on disk
}

// newQuorumSizes returns the replica counts for options in a bucket with these settings. n is the
// number of replicas according to a receipt, which is right even if the cluster has fewer nodes; 0 =
// unknown.
func newQuorumSizes(o client.Options, b api.Bucket, n int) quorumSizes {
	n = max(cmp.Or(n, b.N), 1)
	l := quorumSizes{
		n:       n,
		reads:   cmp.Or(api.Level(o.R), b.R).Count(n),
		writes:  cmp.Or(api.Level(o.W), b.W).Count(n),
		durable: cmp.Or(api.Level(o.DW), b.DW).Count(n),
	}
	l.durable = min(l.durable, l.writes) // never more than must acknowledge it
	return l
}

// quorumsOverlap reports whether every read shares a replica with every write.
func (l quorumSizes) quorumsOverlap() bool { return l.reads+l.writes > l.n }
