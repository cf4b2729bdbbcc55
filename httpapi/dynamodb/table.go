package dynamodb

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// arnPrefix precedes the name of a table in its ARN. Rondo has no accounts, and accepts any region.
const arnPrefix = "arn:aws:dynamodb:local:000000000000:table/"

// unusedKey is the storage key of no item, because partition keys cannot be empty.
const unusedKey = item.Delimiter

// table is one generation of a bucket, with one version of its schema. It is safe for concurrent use.
type table struct {
	*schema.Table
	name     string
	bucketID string
	encoded  string // the setting from which Table was decoded

	builtIndexes   sync.Map                   // has the name of each backfilled index that was seen to be complete
	estimatedSizes atomic.Pointer[tableSizes] // from when the table was last found too large to count
}

// tableCache holds the tables that were used under one version of the bucket settings. Replacing it as
// a whole evicts deleted tables.
type tableCache struct {
	settingsVersion uint64
	tables          sync.Map // name -> *table
}

// tableNameOf validates a table name, or extracts it from an ARN.
func tableNameOf(nameOrARN string) (string, error) {
	name := nameOrARN
	if strings.HasPrefix(nameOrARN, "arn:") {
		_, name, _ = strings.Cut(nameOrARN, ":table/")
	}
	return name, schema.CheckName("table", name)
}

func noSuchTableError(name string) *typedError {
	return newError(resourceNotFound, api.CodeKeyNotFound, "Requested resource not found: Table: %s not found", name)
}

// openTable returns a table that the user may see, and makes it the subject of the request in logs.
func (x *operationCall) openTable(nameOrARN string) (*table, error) {
	name, err := tableNameOf(nameOrARN)
	if err != nil {
		return nil, err
	}
	x.Bucket = strings.Clone(name) // logs and caches must not retain the request's body
	if !x.CanSeeBucket(name) {
		return nil, x.ForbiddenError("use table %s: that needs a read or write grant for it", name)
	}
	layout := x.AwaitLayout()
	if layout == nil || x.config.Node.OutOfService() {
		return nil, call.NotReadyError(x.config.Node)
	}
	if err := x.confirmIfMissing(x.Bucket); err != nil {
		return nil, err
	}
	t, err := x.service.findTable(layout, x.Bucket)
	if hasCode(err, api.CodeKeyNotFound) && x.operation.isOnItems() { // DynamoDB then omits the name
		return nil, newError(resourceNotFound, api.CodeKeyNotFound, item.MessageNotFound)
	}
	if err == nil && t.IsRestoring() && x.operation.isOnItems() {
		t, err = x.awaitRestored()
	}
	if err != nil {
		return nil, err
	}
	x.BucketID = t.bucketID
	return t, nil
}

// awaitRestored returns the request's table if its restore ends within a moment. Another node may already have
// described it as ACTIVE, and SDKs do not retry the error.
func (x *operationCall) awaitRestored() (*table, error) {
	const propagationTime = 250 * time.Millisecond
	_ = pacing.Sleep(x.ctx, propagationTime) // if the request ends, the table is merely checked earlier
	t, err := x.service.findTable(x.AwaitLayout(), x.Bucket)
	if err == nil && t.IsRestoring() {
		return nil, newError(resourceNotFound, api.CodeKeyNotFound, "%s: %s", item.MessageNotFound, x.whyIncomplete(t))
	}
	return t, err
}

// confirmIfMissing returns an error if this node does not know a table, but may have missed its creation.
// SDKs do not retry after ResourceNotFoundException, and applications act on it.
//
// A quorum read settles that. A node that took part in the creation makes the read wait until it has
// the result. If any node did not take part, the table is a new generation, and a majority of the owners
// reject reads of the old one.
func (x *operationCall) confirmIfMissing(name string) error {
	id, settings := x.config.Buckets.Resolve(name)
	if settings.Table != "" {
		return nil
	}
	_, err := x.config.Coordinator.Get(x.ctx, ring.NewKey(id, unusedKey), quorum.ReadOptions{R: request.Quorum, Sloppy: quorum.No, Memory: &x.Memory})
	if _, settings := x.config.Buckets.Resolve(name); err == nil || settings.Table != "" {
		return nil
	}
	if hasCode(err, api.CodeOverloaded) {
		return err
	}
	return request.Reject(api.CodeQuorumUnavailable, "this node does not know the table %s, and cannot confirm that it does not exist: %v", name, err)
}

func (s *Service) findTable(layout *ring.Layout, name string) (*table, error) {
	id, settings := s.config.Buckets.Resolve(name)
	if settings.Table == "" {
		return nil, noSuchTableError(name)
	}

	version, _ := layout.Settings()
	cache := s.tables.Load()
	if cache == nil || cache.settingsVersion < version {
		cache = &tableCache{settingsVersion: version}
		s.tables.Store(cache)
	}
	if cached, found := cache.tables.Load(name); found {
		if t := cached.(*table); t.bucketID == id && t.encoded == settings.Table {
			return t, nil
		}
	}

	t, err := newTable(name, id, settings)
	if err != nil {
		return nil, err
	}
	cache.tables.Store(name, t)
	return t, nil
}

func newTable(name, bucketID string, settings request.Bucket) (*table, error) {
	decoded, err := schema.Decode(settings.Table)
	if err != nil { // not wrapped, because it is not the client's input that is invalid
		return nil, fmt.Errorf("decode the schema of table %s: %v", name, err)
	}
	return &table{Table: decoded, name: name, bucketID: bucketID, encoded: settings.Table}, nil
}

// storedValue returns the value of a linearizable key, or nil if it has none.
func storedValue(object vclock.Object) *vclock.Sibling {
	if object.CountValues() == 0 {
		return nil
	}
	return &object.Siblings[0]
}

// storedSize returns the size in bytes of the value of a linearizable key.
func storedSize(object vclock.Object) int {
	if value := storedValue(object); value != nil {
		return len(value.Value)
	}
	return 0
}

// footprint returns the memory in bytes that decodeItem may need for an object.
func footprint(object vclock.Object) int64 {
	if value := storedValue(object); value != nil {
		return item.Footprint(value.Value)
	}
	return 0
}

// decodeItem returns the item in the object of a storage key, or nil if there is none. It fails if the
// key has another value, which earlier builds accepted through the native API.
func (t *table) decodeItem(key string, object vclock.Object) (item.Item, error) {
	return t.decodeItemInto(nil, key, object)
}

// decodeItemInto is decodeItem, but may reuse the memory of an item that is no longer needed.
func (t *table) decodeItemInto(discarded item.Item, key string, object vclock.Object) (item.Item, error) {
	value := storedValue(object)
	if value == nil {
		return nil, nil
	}
	it, err := t.DecodeValue(discarded, key, value.ContentType, value.Value)
	if err != nil {
		return nil, problem.Invalid("the key %s of table %s has a value that was written through Rondo's native API, and is not a valid item: %v. Replace or delete it with an unconditional write", problem.QuoteInput(key), t.name, err)
	}
	return it, nil
}

// encodeItem validates an item, and returns the value to store. A nil item gives a delete.
func (t *table) encodeItem(it item.Item, maxValue int64) (request.Value, error) {
	if it == nil {
		return request.Value{Delete: true}, nil
	}
	size, err := t.checkStorable(it, maxValue)
	if err != nil {
		return request.Value{}, err
	}
	return valueOf(it, size), nil
}

// checkStorable validates an item, and returns the size of its stored form in bytes.
func (t *table) checkStorable(it item.Item, maxValue int64) (int64, error) {
	if err := t.CheckItem(it); err != nil {
		return 0, err
	}
	size := int64(it.StoredSize())
	if size > maxValue {
		return 0, item.Errorf("Item size has exceeded the maximum allowed size: the item has %d bytes as JSON, but this node's limit is %d (--max-value, RONDO_MAX_VALUE)", size, maxValue)
	}
	return size, nil
}

// valueOf returns the value to store for an item whose stored form has size bytes.
func valueOf(it item.Item, size int64) request.Value {
	return request.Value{ContentType: vclock.TypeJSON, Bytes: it.AppendStored(make([]byte, 0, size))}
}
