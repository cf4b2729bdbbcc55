package dynamodb

import (
	"cmp"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/httpapi/dynamodb/expression"
	"github.com/rondodb/rondo/httpapi/kv"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// The parameters of each operation.
var (
	projectionParameters = []string{"ProjectionExpression", "ExpressionAttributeNames", "AttributesToGet", "ConsistentRead"}
	writeParameters      = []string{
		"TableName", "ConditionExpression", "ExpressionAttributeNames", "ExpressionAttributeValues", "Expected", "ConditionalOperator",
		"ReturnValues", "ReturnValuesOnConditionCheckFailure", "ReturnConsumedCapacity", "ReturnItemCollectionMetrics",
	}

	getItemParameters    = slices.Concat([]string{"TableName", "Key", "ReturnConsumedCapacity"}, projectionParameters)
	putItemParameters    = slices.Concat([]string{"Item"}, writeParameters)
	updateItemParameters = slices.Concat([]string{"Key", "UpdateExpression", "AttributeUpdates"}, writeParameters)
	deleteItemParameters = slices.Concat([]string{"Key"}, writeParameters)
)

// openItem parses the parameters of an operation on one item, sets x.Key, and authorizes the action.
func (x *operationCall) openItem(accepted []string, action auth.Action) (*table, error) {
	if err := x.parseParameters(accepted); err != nil {
		return nil, err
	}
	t, err := x.openTable(x.params.tableName)
	if err != nil {
		return nil, err
	}
	x.Key, err = x.params.storageKey(t)
	if err != nil {
		return nil, err
	}
	return t, x.CheckKeyAccess(action, t.name, x.Key)
}

// storageKey returns the storage key for the parameter Item or Key.
func (p *parameters) storageKey(t *table) (string, error) {
	if p.item != nil {
		return t.StorageKey(p.item)
	}
	return t.ParseKey(p.key)
}

// mismatchesKeySchema reports whether Item or Key is present, but has the wrong key attributes or types.
func (p *parameters) mismatchesKeySchema(t *table) bool {
	if p.item != nil {
		return !t.Key.IsIn(p.item)
	}
	return p.key != nil && !t.Key.Matches(p.key)
}

// collectionKey returns the partition key in the parameter Item or Key.
func (p *parameters) collectionKey(t *table) item.Attribute {
	name := t.Key.Names()[0]
	if p.item != nil {
		return item.Attribute{Name: name, Value: p.item.Get(name)}
	}
	return item.Attribute{Name: name, Value: p.key.Get(name)}
}

func (x *operationCall) getItem() error {
	t, err := x.openItem(getItemParameters, auth.Read)
	if err != nil {
		return err
	}
	x.LogDetails.ReplicasAsked = time.Now()
	result, err := x.config.Coordinator.Get(x.ctx, ring.NewKey(t.bucketID, x.Key), quorum.ReadOptions{Memory: &x.Memory})
	if err != nil {
		return err
	}
	if err := x.reserveForItem(result.Object); err != nil {
		return err
	}
	found, err := t.decodeItem(x.Key, result.Object)
	if err != nil {
		x.config.Observer.Event(EventInvalidItem, 1)
		return err
	}

	x.beginResponse()
	if x.params.projection == nil {
		x.expectItems(storedSize(result.Object))
	}
	if found != nil {
		x.beginField("Item")
		x.appendItem(x.params.projection.Apply(found))
	}
	x.appendConsumption(consumption{table: t.name, units: readUnits(found.Size(), x.params.consistentRead)})
	x.finishResponse()
	return nil
}

func (x *operationCall) putItem() error {
	t, err := x.openItem(putItemParameters, auth.Write)
	if err != nil {
		return err
	}
	return x.replaceItem(t, x.params.item)
}

func (x *operationCall) deleteItem() error {
	t, err := x.openItem(deleteItemParameters, auth.Write)
	if err != nil {
		return err
	}
	return x.replaceItem(t, nil)
}

// replaceItem writes a whole item, or deletes it if replacement is nil.
func (x *operationCall) replaceItem(t *table, replacement item.Item) error {
	returnValues := cmp.Or(x.params.returnValues, "NONE")
	if returnValues != "NONE" && returnValues != "ALL_OLD" {
		return item.Errorf("Return values set to invalid value: ReturnValues of %s can only be NONE or ALL_OLD", x.operation.Name)
	}
	value, err := t.encodeItem(replacement, x.config.MaxValue)
	if err != nil {
		return err
	}
	w := &write{table: t, replacement: replacement, value: value}
	w.isBlind = x.params.condition == nil && returnValues == "NONE"
	return x.applyWrite(w)
}

func (x *operationCall) updateItem() error {
	t, err := x.openItem(updateItemParameters, auth.Write)
	if err != nil {
		return err
	}
	update := x.params.update
	if update == nil {
		update = &expression.Update{}
	}
	if err := t.checkUpdate(update); err != nil {
		return err
	}
	return x.applyWrite(&write{table: t, key: x.params.key, update: update})
}

// checkUpdate returns an error if an update would change the key of its item.
func (t *table) checkUpdate(update *expression.Update) error {
	for _, name := range update.Attributes() {
		if slices.Contains(t.Key.Names(), name) {
			return item.InvalidParameterf("Cannot update attribute %s. This attribute is part of the key: put a new item and delete the old one instead", name)
		}
	}
	return nil
}

// applyWrite completes a write with the request's condition, performs it, and sends the response.
func (x *operationCall) applyWrite(w *write) error {
	if err := kv.CheckWritable(x.config.Node); err != nil {
		return err
	}
	w.condition = x.params.condition
	w.returnsFailedItem = x.params.returnOnFailure == "ALL_OLD"
	key := ring.NewKey(w.table.bucketID, x.Key)

	var result writeResult
	x.LogDetails.ReplicasAsked = time.Now()
	if w.isBlind {
		result.new = w.replacement
		_, result.err = x.config.Coordinator.Put(x.ctx, key, w.value, quorum.WriteOptions{ReservedBytes: x.Memory.Held()})
	} else {
		result = x.service.swaps.apply(x.ctx, key, w, &x.Memory)
	}
	if result.failedItemBytes > 0 {
		// The round has released its memory, and the client may take minutes to read the item. A wait would keep
		// the item uncharged meanwhile.
		if !x.Memory.TryGrow(x.reserved + result.failedItemBytes) {
			return request.LimitError(x.Memory.Refuse())
		}
	}
	if result.err != nil {
		return result.err
	}
	if err := kv.CheckStillWritable(x.config.Node); err != nil {
		return err
	}

	x.beginResponse()
	if attributes := result.attributes(x.params.returnValues); len(attributes) > 0 {
		x.beginField("Attributes")
		x.appendItem(attributes)
		// The write has been applied, so it is neither rejected nor delayed. The charge throttles later requests.
		x.Memory.TryGrow(x.reserved + int64(cap(x.Response.Buf)))
	}
	if x.params.wantsCollectionMetrics(w.table) {
		x.beginField("ItemCollectionMetrics")
		x.appendCollectionMetrics(x.params.collectionKey(w.table))
	}
	if x.params.wantsConsumption() {
		x.appendConsumption(w.table.writeConsumption(result.old, result.new))
	}
	x.finishResponse()
	return nil
}

// write is a validated PutItem, UpdateItem or DeleteItem. It does not refer to the request's
// operationCall, because it may be evaluated by another goroutine after that has ended.
type write struct {
	table             *table
	condition         *expression.Condition
	returnsFailedItem bool
	isBlind           bool // it needs nothing of the old item

	// For UpdateItem.
	update *expression.Update
	key    item.Item

	// For the others.
	replacement item.Item // nil for a delete
	value       request.Value
}

// writeResult is the outcome of a write. Items that do not exist are nil.
type writeResult struct {
	err     error
	old     item.Item
	new     item.Item
	updated expression.Result // of UpdateItem
	value   request.Value     // the stored form of new

	failedItemBytes int64 // the memory for the item in err; 0 if it has none
}

// changesItem reports whether anything has to be stored.
func (r *writeResult) changesItem() bool { return r.err == nil && (r.old != nil || r.new != nil) }

// attributes returns what the parameter ReturnValues selects.
func (r *writeResult) attributes(returnValues string) item.Item {
	switch {
	case returnValues == "ALL_OLD":
		return r.old
	case returnValues == "ALL_NEW":
		return r.new
	case returnValues == "UPDATED_OLD" && r.old != nil:
		return r.updated.UpdatedOld()
	case returnValues == "UPDATED_NEW" && r.new != nil:
		return r.updated.UpdatedNew()
	}
	return nil
}

// evaluate returns what the write does to an item, which is nil if it does not exist. A short update can
// build an item of many megabytes, so it first asks reserve for the memory; see expression.Update.Apply.
func (w *write) evaluate(old item.Item, maxValue int64, reserve func(bytes int64) error) writeResult {
	if !w.condition.Matches(old) {
		failed := newError(conditionalCheckFailed, api.CodePreconditionFailed, "The conditional request failed")
		if w.returnsFailedItem {
			failed.item = old
		}
		return writeResult{err: failed}
	}
	if w.update == nil {
		return writeResult{old: old, new: w.replacement, value: w.value}
	}
	if old == nil && w.update.OnlyRemoves() {
		return writeResult{}
	}

	base := old
	if old == nil {
		base = w.key
	}
	updated, err := w.update.Apply(base, reserve)
	if err != nil {
		return writeResult{err: err}
	}
	if size := updated.Item.Size(); size > item.MaxSize {
		return writeResult{err: item.Errorf("Item size to update has exceeded the maximum allowed size: the item would have %d bytes, but the limit is %d", size, item.MaxSize)}
	}
	size, err := w.table.checkStorable(updated.Item, maxValue)
	if err != nil {
		return writeResult{err: err}
	}
	if err := reserve(size); err != nil {
		return writeResult{err: err}
	}
	return writeResult{old: old, new: updated.Item, updated: updated, value: valueOf(updated.Item, size)}
}
