package dynamodb

import (
	"cmp"
	"slices"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/kv"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
)

// DynamoDB's limits of a batch.
const (
	maxBatchReads    = 100
	maxBatchWrites   = 25
	maxBatchResponse = 16 << 20 // bytes
)

var (
	batchGetParameters   = []string{"RequestItems", "ReturnConsumedCapacity"}
	batchWriteParameters = []string{"RequestItems", "ReturnConsumedCapacity", "ReturnItemCollectionMetrics"}
	batchTableParameters = slices.Concat([]string{"Keys"}, projectionParameters)
)

// batch is a BatchGetItem or a BatchWriteItem.
type batch struct {
	*operationCall
	maxEntries int
	tables     []*batchTable
	entryCount int
}

// batchTable is the part of a batch that concerns one table.
type batchTable struct {
	*table
	requestedName string // the name or the ARN, as the response must repeat it
	entries       []batchEntry
	used          consumption

	// For reads: the parameters other than Keys, and the same as JSON fields, each after a comma.
	params     parameters
	paramsText []byte
}

// batchEntry is one key to read, or one write request. Entries are decoded one at a time, because a
// decoded item takes many times the memory of its text.
type batchEntry struct {
	text string      // JSON
	key  string      // the storage key
	used consumption // by a write
	err  error       // why it was not processed

	collectionKey item.Attribute // of a write, if the client wants ItemCollectionMetrics
}

// parse decodes the request. readTable reads the value for one table in RequestItems.
func (b *batch) parse(accepted []string, readTable func(*item.Reader, *batchTable)) error {
	r := item.NewReader(string(b.Body))
	r.BeginObject()
	for r.MoreFields() {
		name := r.Name()
		if name != "RequestItems" {
			b.params.readField(&r, name, accepted)
			continue
		}
		if r.SkipNull() {
			continue
		}
		r.BeginObject()
		for r.MoreFields() {
			t := &batchTable{requestedName: r.Name()}
			readTable(&r, t)
			if len(t.entries) == 0 {
				r.Fail(item.ConstraintError("RequestItems", t.requestedName+"=[]", "have length greater than or equal to 1"))
			}
			b.tables = append(b.tables, t)
		}
	}
	if len(b.tables) == 0 {
		r.Fail(item.ConstraintError("RequestItems", "{}", "have length greater than or equal to 1"))
	}
	return r.Finish()
}

// readEntries reads an array of keys or of write requests.
func (b *batch) readEntries(r *item.Reader, t *batchTable) {
	r.BeginArray()
	for r.MoreElements() {
		b.entryCount++
		if b.entryCount > b.maxEntries {
			r.Fail(item.Errorf("Too many items requested for the %s call: Member must have length less than or equal to %d", b.operation.Name, b.maxEntries))
		}
		t.entries = append(t.entries, batchEntry{text: r.RawObject()})
	}
}

func (b *batch) readKeysAndAttributes(r *item.Reader, t *batchTable) {
	r.BeginObject()
	for r.MoreFields() {
		start := r.Offset()
		name := r.Name()
		if name == "Keys" {
			b.readEntries(r, t)
			continue
		}
		t.params.readField(r, name, batchTableParameters)
		t.paramsText = append(t.paramsText, ',')
		t.paramsText = append(t.paramsText, r.TextSince(start)...)
	}
}

// prepare opens the tables, and validates and authorizes all entries. decode sets the key of one.
func (b *batch) prepare(action auth.Action, decode func(*batchTable, *batchEntry) error) error {
	seen := make(map[ring.Key]bool, b.entryCount)
	for _, t := range b.tables {
		var err error
		t.table, err = b.openTable(t.requestedName)
		if err != nil {
			return err
		}
		if err := t.params.compile(); err != nil {
			return err
		}

		for i := range t.entries {
			entry := &t.entries[i]
			if err := decode(t, entry); err != nil {
				return err
			}
			if err := b.CheckKeyAccess(action, t.name, entry.key); err != nil {
				b.Key = entry.key
				return err
			}
			key := ring.NewKey(t.bucketID, entry.key)
			if seen[key] {
				return item.Errorf("Provided list of item keys contains duplicates: name each item of the table %s only once", t.name)
			}
			seen[key] = true
		}
	}
	return nil
}

// recordResults stores and audits the error of each entry, which errorOf returns by its position in the
// batch. Like DynamoDB, it fails the request if no entry has succeeded. It also does if the outcome of a
// write is unknown, because clients take an unprocessed entry for one that was not applied.
func (b *batch) recordResults(isWrite bool, errorOf func(position int) error) error {
	var errs []error
	for _, t := range b.tables {
		for i := range t.entries {
			t.entries[i].err = errorOf(len(errs))
			errs = append(errs, t.entries[i].err)
		}
	}
	unknown := slices.IndexFunc(errs, func(err error) bool { return isWrite && err != nil && mayBeApplied(err) })
	if unknown < 0 && !slices.Contains(errs, nil) {
		return errs[0] // nothing has happened, so the request is audited as a whole
	}

	for _, t := range b.tables {
		b.Bucket = t.name
		for _, entry := range t.entries {
			b.Hooks.AuditBatchOperation(entry.key, isWrite, entry.err)
		}
	}
	if unknown >= 0 {
		return errs[unknown]
	}
	return nil
}

// finish appends the unprocessed entries and the consumed capacity, and sends the response. enclose
// returns the JSON before and after the entries of a table.
func (b *batch) finish(field string, enclose func(*batchTable) (before, after string)) {
	var used []consumption
	b.beginField(field)
	b.appendText("{")
	for _, t := range b.tables {
		t.used.table = t.name
		used = append(used, t.used)
		unprocessed := slices.DeleteFunc(t.entries, func(entry batchEntry) bool { return entry.err == nil })
		if len(unprocessed) == 0 {
			continue
		}
		before, after := enclose(t)
		b.beginField(t.requestedName)
		b.appendText(before)
		for _, entry := range unprocessed {
			b.appendSeparator()
			b.appendText(entry.text)
		}
		b.appendText(after)
	}
	b.appendText("}")
	b.appendConsumptionList(used)
	b.finishResponse()
}

func (x *operationCall) batchGetItem() error {
	b := &batch{operationCall: x, maxEntries: maxBatchReads}
	if err := b.parse(batchGetParameters, b.readKeysAndAttributes); err != nil {
		return err
	}
	reads := make([]quorum.Read, 0, b.entryCount)
	err := b.prepare(auth.Read, func(t *batchTable, entry *batchEntry) (err error) {
		r := item.NewReader(entry.text)
		key := r.Item()
		if err := r.Finish(); err != nil {
			return err
		}
		entry.key, err = t.ParseKey(key)
		reads = append(reads, quorum.Read{Key: ring.NewKey(t.bucketID, entry.key)})
		return err
	})
	if err != nil {
		return err
	}

	memory := x.Memory.NewSibling()
	defer memory.Release()
	if err := x.config.Coordinator.Batch(x.ctx, reads, nil, &memory); err != nil {
		return err
	}
	if err := b.recordResults(false, func(position int) error { return reads[position].Err }); err != nil {
		return err
	}
	if err := b.appendResponses(reads); err != nil {
		return err
	}
	b.finish("UnprocessedKeys", func(t *batchTable) (string, string) { return `{"Keys":[`, "]" + string(t.paramsText) + "}" })
	return nil
}

// appendResponses begins the response with the items that were read.
func (b *batch) appendResponses(reads []quorum.Read) error {
	b.beginResponse()
	b.appendText(`"Responses":{`)
	for _, t := range b.tables {
		b.beginField(t.requestedName)
		b.appendText("[")
		if t.params.projection == nil {
			size := 0
			for i := range t.entries {
				size += storedSize(reads[i].Result.Object)
			}
			b.expectItems(min(size, maxBatchResponse-len(b.Response.Buf)))
		}
		for i := range t.entries {
			if err := b.appendResponse(t, &t.entries[i], &reads[i]); err != nil {
				return err
			}
		}
		b.appendText("]")
		reads = reads[len(t.entries):]
	}
	b.appendText("}")
	return nil
}

var errResponseFull = item.Errorf("the response is full")

func (b *batch) appendResponse(t *batchTable, entry *batchEntry, read *quorum.Read) error {
	if len(b.Response.Buf) >= maxBatchResponse {
		entry.err = errResponseFull
	}
	if entry.err != nil {
		return nil
	}
	if err := b.reserveForItem(read.Result.Object); err != nil {
		return err
	}
	found, err := t.decodeItem(entry.key, read.Result.Object)
	if err != nil {
		b.config.Observer.Event(EventInvalidItem, 1)
		return err
	}

	t.used.units += readUnits(found.Size(), t.params.consistentRead)
	if found != nil {
		b.appendSeparator()
		b.appendItem(t.params.projection.Apply(found))
	}
	return nil
}

func (x *operationCall) batchWriteItem() error {
	b := &batch{operationCall: x, maxEntries: maxBatchWrites}
	if err := b.parse(batchWriteParameters, b.readEntries); err != nil {
		return err
	}
	writes := make([]quorum.Write, 0, b.entryCount)
	err := b.prepare(auth.Write, func(t *batchTable, entry *batchEntry) error {
		w, err := b.decodeWrite(t, entry)
		writes = append(writes, w)
		return err
	})
	if err := cmp.Or(err, kv.CheckWritable(x.config.Node)); err != nil {
		return err
	}

	// The request already holds memory for the copies of each value. If the writes asked for it again,
	// a large batch would be throttled by its own reservation.
	for i := range writes {
		writes[i].Options.ReservedBytes = call.BodyCopies * int64(len(writes[i].Value.Bytes))
	}
	if err := x.config.Coordinator.Batch(x.ctx, nil, writes, nil); err != nil {
		return err
	}
	readOnlyErr := kv.CheckStillWritable(x.config.Node)
	if err := b.recordResults(true, func(position int) error { return cmp.Or(writes[position].Err, readOnlyErr) }); err != nil {
		return err
	}
	for _, t := range b.tables {
		for _, entry := range t.entries {
			if entry.err == nil {
				t.used.units += entry.used.units
				t.used.indexes = append(t.used.indexes, entry.used.indexes...)
			}
		}
	}
	b.beginResponse()
	b.appendCollectionMetricsByTable(b.writtenCollections())
	b.finish("UnprocessedItems", func(*batchTable) (string, string) { return "[", "]" })
	return nil
}

// writtenCollections returns the argument of appendCollectionMetricsByTable.
func (b *batch) writtenCollections() map[string][]item.Attribute {
	written := map[string][]item.Attribute{}
	for _, t := range b.tables {
		for _, entry := range t.entries {
			if entry.err == nil && b.params.wantsCollectionMetrics(t.table) {
				written[t.requestedName] = append(written[t.requestedName], entry.collectionKey)
			}
		}
	}
	return written
}

// decodeWrite decodes and validates a write request, and sets the key and the consumption of its entry.
func (b *batch) decodeWrite(t *batchTable, entry *batchEntry) (quorum.Write, error) {
	p, err := parseWriteRequest(entry.text)
	if err != nil {
		return quorum.Write{}, err
	}
	entry.key, err = p.storageKey(t.table)
	if err != nil {
		return quorum.Write{}, err
	}
	value, err := t.encodeItem(p.item, b.config.MaxValue)
	if err != nil {
		return quorum.Write{}, err
	}
	if b.params.wantsCollectionMetrics(t.table) {
		entry.collectionKey = p.collectionKey(t.table)
	}
	if b.params.wantsConsumption() {
		entry.used = t.writeConsumption(nil, p.item)
	}
	return quorum.Write{Key: ring.NewKey(t.bucketID, entry.key), Value: value}, b.reserve(int64(len(value.Bytes)))
}

// parseWriteRequest returns parameters with either an item to put or a key to delete.
func parseWriteRequest(text string) (*parameters, error) {
	p := &parameters{}
	requests := 0
	r := item.NewReader(text)
	r.BeginObject()
	for r.MoreFields() {
		kind := r.Name()
		if r.SkipNull() {
			continue
		}
		requests++
		accepted := []string{"Item"}
		if kind == "DeleteRequest" {
			accepted = []string{"Key"}
		} else if kind != "PutRequest" {
			r.Fail(unknownParameterError(kind, []string{"PutRequest", "DeleteRequest"}))
		}
		r.BeginObject()
		for r.MoreFields() {
			p.readField(&r, r.Name(), accepted)
		}
	}
	if requests != 1 {
		r.Fail(item.Errorf("each write request must have either a PutRequest or a DeleteRequest"))
	}
	return p, r.Finish()
}
