package httpapi

import (
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/watch"
	"github.com/rondodb/rondo/httpapi/dynamodb"
	"github.com/rondodb/rondo/httpapi/kv"
	"github.com/rondodb/rondo/httpapi/metrics"
	"github.com/rondodb/rondo/httpapi/ops"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/peer/rpc"
)

// The default and the upper bound of Config.MaxValue, in bytes.
const (
	DefaultMaxValue = 16 << 20
	MaxMaxValue     = 32 << 20
)

// Defaults of the other limits in Config.
const (
	defaultMaxRequests    = 1024
	defaultMaxConnections = 10_000
	defaultMemory         = 128 << 20 // bytes
)

// Node is the local node, as far as the API needs it. It must be safe for concurrent use.
type Node interface {
	kv.Node
	ops.Node

	// ReadyWithoutQuorum reports whether the node is a member that serves requests with r=1 and w=1.
	// If not, Ready gives the reason.
	ReadyWithoutQuorum() bool

	// Region returns the name of this node's region.
	Region() string

	// Metrics sends the metrics of the components below the coordinator. It is called once for each
	// scrape of /metrics.
	Metrics(send metrics.SampleFunc)
}

// Buckets is the registry of bucket settings.
type Buckets interface {
	kv.Buckets
	dynamodb.Buckets
}

// Config configures a Server. The first six fields are required.
type Config struct {
	Coordinator  dynamodb.Coordinator // for all routes: it includes kv.Coordinator
	Transactions kv.Transactions
	Buckets      Buckets
	Node         Node
	Ring         ops.RingControl
	Watchers     *watch.Hub

	// Nodes lists this node and the others, for advice and for relayed requests, and RPC calls them. If
	// both are nil, there are no samples, and no request can name a node.
	Nodes func() []rpc.Node
	RPC   *rpc.Mux

	History ops.History      // nil records nothing
	Metrics *metrics.Metrics // nil creates a new registry
	Logger  *slog.Logger     // must not block (see package logqueue); nil discards the log
	Now     func() time.Time // the cluster time; nil uses time.Now
	Version string           // of the build
	NodeID  string           // unique in the cluster; "" generates one

	// ClockLag returns how far Now may be behind; nil means that it is exact.
	ClockLag func() time.Duration

	// SignatureTime decides whether signatures have expired; nil uses Now.
	SignatureTime func() time.Time

	// IsProvisioning reports whether a bucket is about to be created, so that requests for its keys must
	// be refused. It may be nil.
	IsProvisioning func(bucket string) bool

	// UsersConfirmed is closed once a majority has confirmed the node's users. nil means that it has.
	UsersConfirmed <-chan struct{}

	// Names lists the host names of the API. An entry that begins with a dot matches all subdomains.
	Names []string
	// CORSOrigins lists the origins of the web pages that may use the API, besides its own. Each must
	// pass CheckCORSOrigin.
	CORSOrigins []string
	// TrustedProxies lists the networks from which X-Forwarded-For names the client in logs.
	TrustedProxies []netip.Prefix
	// Pipelines says on which connections clients may open a pipeline.
	Pipelines PipelineMode

	// Anonymous is the permission, on all keys, of requests without credentials; 0 means none.
	Anonymous auth.Action
	// IsAdminPassword reports whether a password is that of the built-in user admin. nil disables
	// that user.
	IsAdminPassword func(password string) bool
	// Secret seals the users for backups. It is nil if the cluster has none.
	Secret *secret.Secret

	// Audit selects the requests that get an audit record.
	Audit AuditLevel
	// SlowRequestThreshold is the latency from which a request is logged as slow; 0 disables the
	// slow request log.
	SlowRequestThreshold time.Duration

	// Certificate is used as tls.Config.GetCertificate. HTTP and HTTPS share one port. nil disables
	// TLS.
	Certificate func(*tls.ClientHelloInfo) (*tls.Certificate, error)
	// CACertificates returns the CA certificates of the cluster in PEM. It is nil if there are none.
	CACertificates func() []byte
	// HTTPSOnly rejects plain HTTP from other machines, except for /livez, /readyz and /v1/ca.pem.
	HTTPSOnly bool

	// EncryptedDisks is set if the operator has declared that all nodes store their data on encrypted disks.
	EncryptedDisks bool

	// TempDir is where large imports remember their keys; "" means the system's temporary directory.
	TempDir string

	MaxValue       int64 // size of one value in bytes, at most 32 MiB; 0 means 16 MiB
	MaxRequests    int   // client requests in flight; 0 means 1024
	MaxConnections int   // open connections; 0 means 10,000

	// Memory is for requests and responses, and BulkMemory for exports and imports; each defaults to 128 MiB.
	Memory     *budget.Stage
	BulkMemory *budget.Stage

	headerMemory int64 // port.Config.HeaderMemory; only tests set it
}

func (c *Config) validate() error {
	switch {
	case c.Coordinator == nil, c.Transactions == nil, c.Buckets == nil, c.Node == nil, c.Ring == nil, c.Watchers == nil:
		return errors.New("the API requires Coordinator, Transactions, Buckets, Node, Ring and Watchers")
	case c.MaxValue < 0 || c.MaxValue > MaxMaxValue:
		return fmt.Errorf("invalid maximum value size of %d bytes: use 1 to %d", c.MaxValue, MaxMaxValue)
	case c.MaxRequests < 0, c.MaxConnections < 0:
		return errors.New("the request and connection limits of the API must not be negative")
	}
	for _, origin := range c.CORSOrigins {
		if err := CheckCORSOrigin(origin); err != nil {
			return fmt.Errorf("invalid CORS origin %w", err)
		}
	}
	return nil
}

func (c *Config) setDefaults() {
	if c.Metrics == nil {
		c.Metrics = metrics.New(nil)
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.ClockLag == nil {
		c.ClockLag = func() time.Duration { return 0 }
	}
	if c.SignatureTime == nil {
		c.SignatureTime = c.Now
	}
	if c.Nodes == nil {
		c.Nodes = func() []rpc.Node { return nil }
	}
	if c.History == nil {
		c.History = ops.NoHistory{}
	}
	c.NodeID = cmp.Or(c.NodeID, rand.Text())
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.MaxValue = cmp.Or(c.MaxValue, DefaultMaxValue)
	c.MaxRequests = cmp.Or(c.MaxRequests, defaultMaxRequests)
	c.MaxConnections = cmp.Or(c.MaxConnections, defaultMaxConnections)
	c.Memory = cmp.Or(c.Memory, budget.NewStage("request_memory", defaultMemory))
	c.BulkMemory = cmp.Or(c.BulkMemory, budget.NewStage("bulk_memory", defaultMemory))
}
