package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/fields"
)

const (
	oversizedKeysInterval = 5 * time.Second // between searches for oversized keys
	oversizedKeysPerIndex = 20              // the most that a node reports
	oversizedKeysPerNode  = 200
)

// wantedIndexes returns the indexes that the store must maintain, by bucket ID.
func (in *instance) wantedIndexes() map[string][]fields.Index {
	wanted := map[string][]fields.Index{}
	for id, definitions := range in.buckets.Indexes() {
		tableIndexes := indexesOfTable(in.buckets.Get(id).Table)
		for _, definition := range definitions {
			index := fields.Index{Fields: definition}
			index.Sparse = index.IsCompound() && slices.Contains(tableIndexes, definition)
			wanted[id] = append(wanted[id], index)
		}
	}
	return wanted
}

// indexesOfTable returns the indexes that belong to the schema of a DynamoDB table, which may be "".
func indexesOfTable(encoded string) []string {
	if encoded == "" {
		return nil
	}
	table, err := schema.Decode(encoded)
	if err != nil {
		return nil // requests to the table report this, and an index that is not sparse omits nothing
	}
	return table.FieldIndexes()
}

// trackOversizedKeys updates the result of lastOversizedKeys until ctx ends, so that health never waits
// for the disk.
func (in *instance) trackOversizedKeys(ctx context.Context) {
	for pacing.Sleep(ctx, oversizedKeysInterval) == nil {
		var found []api.OversizedKey
		err := in.store.Indexes().OversizedKeys(oversizedKeysPerIndex, func(bucket, index, key string) {
			if len(found) < oversizedKeysPerNode {
				found = append(found, api.OversizedKey{Bucket: ring.BucketName(bucket), Index: fields.Quote(index), Key: api.Key(key)})
			}
		})
		if err != nil {
			in.log.Debug("cannot list the oversized keys of indexes; retrying", "error", err)
			continue
		}
		in.oversizedKeys.Store(&found)
	}
}

// lastOversizedKeys returns a new slice with some oversized keys of this node, ordered by bucket and index.
func (in *instance) lastOversizedKeys() []api.OversizedKey {
	if found := in.oversizedKeys.Load(); found != nil {
		return slices.Clone(*found)
	}
	return nil
}

// oversizedKeyWarnings returns a warning for each index with oversized keys. It names no key, because
// users who may see health need not be allowed to list keys.
func (in *instance) oversizedKeyWarnings() (warnings []api.Warning) {
	haveSameIndex := func(a, b api.OversizedKey) bool { return a.Bucket == b.Bucket && a.Index == b.Index }
	for _, key := range slices.CompactFunc(in.lastOversizedKeys(), haveSameIndex) {
		warnings = append(warnings, api.Warning{
			Code:    api.WarningOversizedKeys,
			Message: fmt.Sprintf("keys in bucket %s exceed the limit of %d entries or %d KiB in the index %s, so they cannot grow and may slow its queries; shrink or delete those that GET /v1/node?node=NAME lists in oversized_keys.", key.Bucket, fields.MaxEntries, fields.MaxEntryBytes>>10, key.Index),
		})
	}
	return warnings
}
