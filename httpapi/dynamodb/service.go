package dynamodb

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/kv"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// Coordinator is a kv.Coordinator that also offers what swaps need; see quorum.Coordinator.
type Coordinator interface {
	kv.Coordinator
	IsProbablyNew(ctx context.Context, key ring.Key) bool
	BeginTurn(ctx context.Context, key ring.Key) (quorum.ReadResult, quorum.Turn, error)
	PutInTurn(ctx context.Context, key ring.Key, turn quorum.Turn, value request.Value, options quorum.WriteOptions) (quorum.WriteResult, error)
	EndTurn(ctx context.Context, key ring.Key, turn quorum.Turn) error
}

// Buckets is the registry of bucket settings; see bucket.Registry.
type Buckets interface {
	Resolve(name string) (id string, settings request.Bucket)
	All() map[string]request.Bucket
	KeptHistory(id string) (history ring.History, isKept bool)
	Update(ctx context.Context, name string, update func(current request.Bucket) (request.Bucket, error)) error
	Drop(ctx context.Context, name string, check func(current request.Bucket) error) error
}

// Observer counts events for metrics. It must be safe for concurrent use.
type Observer interface {
	Event(event quorum.Event, n int)
	RecordHTTPPanic()
}

// The events of Observer.
const (
	EventConflict    quorum.Event = "dynamodb_conflict"
	EventExpired     quorum.Event = "dynamodb_expired"
	EventInvalidItem quorum.Event = "dynamodb_invalid_item"
)

// Config holds the dependencies and limits of a Service. All fields are required.
type Config struct {
	Coordinator  Coordinator
	Transactions kv.Transactions
	Buckets      Buckets
	Node         kv.Node
	Observer     Observer
	Logger       *slog.Logger
	Now          func() time.Time // the cluster time

	// ClientName names this node in idempotency keys. It must be unique in the cluster, and should
	// survive restarts, because items remember the last write of each name.
	ClientName string

	// EncryptedDisks is set if the operator has declared that all nodes store their data on encrypted disks.
	EncryptedDisks bool

	// MaxValue is the size limit of a stored item in bytes.
	MaxValue int64
}

// Service serves DynamoDB's operations. It is safe for concurrent use.
type Service struct {
	config Config
	tables atomic.Pointer[tableCache]
	sizes  atomic.Pointer[sizeEstimates]
	swaps  *swapper
}

// New returns a service. Its only goroutines are those that work for waiting requests.
func New(config Config) *Service {
	s := &Service{config: config}
	s.swaps = newSwapper(&s.config)
	return s
}

// Serve performs an operation for a call that is authenticated, and whose body has been read. The
// caller must send errors with SendError.
func (s *Service) Serve(c *call.Call, operation *Operation) error {
	ctx, cancel := c.Context()
	defer cancel()
	x := &operationCall{Call: c, service: s, config: &s.config, operation: operation, ctx: ctx, reserved: c.Memory.Held()}
	if err := x.reserve(item.Footprint(c.Body)); err != nil {
		return err
	}
	return classifyError(operation.serve(x))
}

// operationCall is the state of one request.
type operationCall struct {
	*call.Call
	service   *Service
	config    *Config
	operation *Operation
	ctx       context.Context

	params   parameters // of an operation on items, once they are parsed
	reserved int64      // bytes of memory that the request needs in total
}

// reserve charges more memory to the request until it ends.
func (x *operationCall) reserve(bytes int64) error {
	x.reserved += bytes
	return x.reserveBriefly(0)
}

// reserveBriefly makes room for memory that is garbage before the next reservation is made.
func (x *operationCall) reserveBriefly(bytes int64) error {
	return x.Reserve(x.reserved + bytes)
}

// reserveForItem is reserveBriefly for adding an object that was read to the response.
func (x *operationCall) reserveForItem(object vclock.Object) error {
	return x.reserveBriefly(int64(cap(x.Response.Buf)) + footprint(object))
}
