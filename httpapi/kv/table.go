package kv

import (
	"fmt"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum/request"
)

// tableOf returns the schema of the call's bucket, or nil if that is not a DynamoDB table. If the name
// has become a table or ceased to be one since openBucket, it has another generation, and the
// coordinator refuses the call's writes.
func (h *Handlers) tableOf(c *call.Call) (*schema.Table, error) {
	if !c.Linearizable {
		return nil, nil
	}
	_, settings := h.config.Buckets.Resolve(c.Bucket)
	if settings.Table == "" {
		return nil, nil
	}
	table, err := schema.Decode(settings.Table)
	if err != nil {
		return nil, fmt.Errorf("decode the schema of table %s: %w", c.Bucket, err)
	}
	return table, nil
}

// checkTableWrite returns an error unless a write of c.Key leaves a valid item in a table, or nothing.
// It accepts every write if table is nil.
func checkTableWrite(c *call.Call, table *schema.Table, value *request.Value) error {
	switch {
	case table == nil, value.Delete:
		return nil
	case value.Patch:
		return problem.Invalid("bucket %s is a DynamoDB table, and a patch could make an item invalid: use UpdateItem, or put the whole item", c.Bucket)
	case value.TTL > 0, value.Expiry != 0 && value.Restore == nil:
		return problem.Invalid("bucket %s is a DynamoDB table, whose items expire only by their TTL attribute: omit ttl and expires, and keep locks in another bucket", c.Bucket)
	}

	it, err := decodeItem(c, table, value.ContentType, value.Bytes)
	if err != nil {
		return err
	}
	if value.Restore != nil {
		return nil // the item may be older than an index that it violates
	}
	if err := table.CheckItem(it); err != nil {
		return invalidItemError(c, err)
	}
	return nil
}

// decodeItem decodes a value for c.Key. The call's memory covers one decoded item at a time.
func decodeItem(c *call.Call, table *schema.Table, contentType string, value []byte) (item.Item, error) {
	if err := c.Reserve(int64(len(c.Body)) + item.Footprint(value)); err != nil {
		return nil, err
	}
	it, err := table.DecodeValue(nil, c.Key, contentType, value)
	if err != nil {
		return nil, invalidItemError(c, err)
	}
	return it, nil
}

func invalidItemError(c *call.Call, cause error) error {
	return problem.Invalid("bucket %s is a DynamoDB table, and the value is not a valid item: %v", c.Bucket, cause)
}
