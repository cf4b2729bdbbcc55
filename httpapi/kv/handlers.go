package kv

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/watch"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/quota"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/txn"
	"github.com/rondodb/rondo/ring"
)

// Coordinator executes operations on keys against their replicas. Its errors are of type
// *request.Error.
type Coordinator interface {
	Get(ctx context.Context, key ring.Key, options quorum.ReadOptions) (quorum.ReadResult, error)

	// Put writes a value. After a success, the caller may reuse the value's bytes.
	Put(ctx context.Context, key ring.Key, value request.Value, options quorum.WriteOptions) (quorum.WriteResult, error)

	// Batch executes reads and writes of different keys, and stores a result or an error in each.
	// The values that are read are charged to memory.
	Batch(ctx context.Context, reads []quorum.Read, writes []quorum.Write, memory *budget.Grant) error

	List(ctx context.Context, bucket string, options quorum.ListOptions) (quorum.ListPage, error)
	History(ctx context.Context, key ring.Key, upTo uint64, limit int, options quorum.ReadOptions) (quorum.HistoryPage, error)
	AwaitPast(ctx context.Context, bucket string, at uint64) error
	BucketNames(ctx context.Context) ([]string, error)
	Digests(ctx context.Context, bucket string, r request.Level, sectors []int) (api.Digests, error)
	Explain(ctx context.Context, key ring.Key, memory *budget.Grant) (quorum.Explanation, error)
}

// Transactions executes transactions; see txn.Manager. Its errors are of type *request.Error.
type Transactions interface {
	Transact(ctx context.Context, transaction txn.Request) (txn.Result, error)
	ReadLog(ctx context.Context, cursor string, memory *budget.Grant) (txn.LogPage, error)
}

// Buckets is the registry of bucket settings. Its errors are of type *request.Error.
type Buckets interface {
	// Resolve returns the ID under which the coordinator knows a bucket, and the bucket's settings.
	// Every request calls it, so it must not take a lock.
	Resolve(name string) (id string, settings request.Bucket)
	All() map[string]request.Bucket
	Histories() map[string]ring.History
	KeptHistory(id string) (history ring.History, isKept bool)
	RestoreHistory(ctx context.Context, name string, id, since uint64) error
	Update(ctx context.Context, name string, update func(current request.Bucket) (request.Bucket, error)) error
	Reset(ctx context.Context, name string, check func(current request.Bucket) error) error
	Drop(ctx context.Context, name string, check func(current request.Bucket) error) error
}

// Node is what the handlers need from the local node. It must be safe for concurrent use.
type Node interface {
	call.Node

	// Buckets returns the sorted names of up to limit buckets in which this node has, or had, keys.
	Buckets(limit int) ([]string, error)

	// BucketSizes estimates the size of each bucket and history in the whole cluster. It waits up to a second
	// for other nodes. Buckets may be missing.
	BucketSizes(ctx context.Context) (map[string]api.BucketSize, map[string]api.HistorySize)
}

// Config holds the dependencies and limits of Handlers. Only IsProvisioning and UsersConfirmed are optional.
type Config struct {
	Coordinator  Coordinator
	Transactions Transactions
	Buckets      Buckets
	Node         Node
	Watchers     *watch.Hub
	Quotas       *quota.Tracker

	// LocalClient returns a client that calls this node's handlers on behalf of a request.
	LocalClient func(*call.Call) *client.Client

	// IsProvisioning reports whether a bucket is about to be created. Every request calls it. It may
	// be nil.
	IsProvisioning func(bucket string) bool

	// UsersConfirmed is closed once a majority has confirmed the node's users. nil means that it has.
	UsersConfirmed <-chan struct{}

	// MaxValue is the size limit of one value in bytes.
	MaxValue int64
	// BulkMemory is for exports and imports.
	BulkMemory *budget.Stage
	// TempDir is bulk.ImportOptions.TempDir.
	TempDir string
	// MaxWatchers limits concurrent watch streams and long polls.
	MaxWatchers int
	// TraceReplicas makes operations on one key collect the result of each replica even if the
	// client did not ask for it, for the slow request log.
	TraceReplicas bool
}

// Handlers serves requests for keys and buckets. It is safe for concurrent use.
type Handlers struct {
	config     Config
	tokens     atomic.Pointer[clusterTokens] // cache for tokenCodec
	watchReads *budget.Stage
	feedReads  *budget.Stage // separate, because these reads wait for a slow replica

	lastBlockedWarning atomic.Int64 // when a blocked watch was last logged, in heartbeat intervals since 1970

	exportReads *semaphore.Weighted

	watchers      *budget.Limit // watch streams and long polls
	prefixDeletes *budget.Limit
	transfers     *budget.Limit // exports and imports
}

// New returns the handlers.
func New(config Config) *Handlers {
	return &Handlers{
		config:        config,
		watchReads:    budget.NewStage("watch_reads", maxWatchReads),
		feedReads:     budget.NewStage("feed_reads", maxWatchReads),
		exportReads:   semaphore.NewWeighted(maxExportReads),
		watchers:      budget.NewDividedLimit("watchers", config.MaxWatchers),
		prefixDeletes: budget.NewDividedLimit("prefix_deletes", maxPrefixDeletes),
		transfers:     budget.NewDividedLimit("exports_and_imports", maxTransfers),
	}
}

// Limits returns the limits on concurrent requests, for metrics.
func (h *Handlers) Limits() []budget.Metered {
	return []budget.Metered{h.watchers, h.prefixDeletes, h.transfers, h.watchReads, h.feedReads}
}

// WatcherCount returns the number of open watch streams and long polls.
func (h *Handlers) WatcherCount() int { return h.watchers.InUse() }
