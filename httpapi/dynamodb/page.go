package dynamodb

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/storage/vclock"
)

// maxPageBytes is the size of the items read, before the filter, at which a page ends.
const maxPageBytes = 1 << 20

// maxListedBytes is the size of the objects at which a listing ends. They are larger than their items, and
// one listing should be enough for a page of large ones.
const maxListedBytes = maxPageBytes + maxPageBytes/16

// A page that runs out of time before it finds an item has the cursor of its listing as its
// LastEvaluatedKey: {"Rondo":{"M":{"Cursor":{"S":"…"}}}}. No real key has that form, because a key
// attribute cannot be a map.
const (
	cursorAttribute = "Rondo"
	cursorField     = "Cursor"
)

// The values of the parameter Select.
const (
	selectAll       = "ALL_ATTRIBUTES"
	selectProjected = "ALL_PROJECTED_ATTRIBUTES"
	selectSpecific  = "SPECIFIC_ATTRIBUTES"
	selectCount     = "COUNT"
)

// page builds the response to a Query or a Scan from one or more listings.
type page struct {
	*operationCall
	table    *table
	index    *schema.Index // nil if the table itself is read
	options  quorum.ListOptions
	isEmpty  bool // there is nothing to list
	isSingle bool // there is at most one item, and its key is not a valid ExclusiveStartKey

	selection string   // Select, with its default
	projected []string // the attributes that the index has; nil means all

	// countsKeys is set while a count lists keys without reading their items. It reads the last item of a
	// page, because LastEvaluatedKey needs its attributes.
	countsKeys bool

	last      item.Item // the last item that was read
	discarded item.Item // the one before it, whose memory the next one reuses
	scanned   int
	matched   int
	bytesRead int
	invalid   int // values that were skipped because they are not items
}

// openPage parses and validates the parameters that Query and Scan share.
func (x *operationCall) openPage(accepted []string) (*page, error) {
	if err := x.parseParameters(accepted); err != nil {
		return nil, err
	}
	t, err := x.openTable(x.params.tableName)
	if err != nil {
		return nil, err
	}
	p := &page{operationCall: x, table: t, options: quorum.ListOptions{Values: true, MaxBytes: maxListedBytes}}
	if err := p.openIndex(); err != nil {
		return nil, err
	}
	return p, cmp.Or(p.resolveSelection(), p.setStartKey())
}

func (p *page) openIndex() error {
	name := p.params.indexName
	if name == nil {
		return nil
	}
	p.index = p.table.Index(*name)
	if p.index == nil {
		return item.Errorf("The table does not have the specified index: %.255s; DescribeTable lists the indexes of %s", *name, p.table.name)
	}
	p.options.By = p.index.FieldIndex()
	p.options.Sparse = true
	p.projected = p.table.ProjectedNames(p.index)
	if p.index.Local {
		return nil
	}

	if p.params.consistentRead {
		return item.Errorf("Consistent reads are not supported on global secondary indexes: omit ConsistentRead")
	}
	if p.projected == nil {
		return nil
	}
	if p.params.selection == selectAll {
		return item.InvalidParameterf("Select type %s is not supported for global secondary index %s because its ProjectionType is not ALL", selectAll, p.index.Name)
	}
	for _, attribute := range slices.Concat(p.params.projection.Attributes(), p.params.condition.Attributes()) {
		if !slices.Contains(p.projected, attribute) {
			return item.InvalidParameterf("Global secondary index %s does not project [%.60s]", p.index.Name, attribute)
		}
	}
	return nil
}

func (p *page) resolveSelection() error {
	hasProjection := p.params.projection != nil
	p.selection = p.params.selection
	switch {
	case p.selection == "" && hasProjection:
		p.selection = selectSpecific
	case p.selection == "":
		p.selection = selectProjected // which is everything in a table
	case hasProjection != (p.selection == selectSpecific):
		return item.Errorf("Select must be %s with a ProjectionExpression or AttributesToGet, and cannot be without one", selectSpecific)
	case p.selection == selectProjected && p.index == nil:
		return item.Errorf("%s can be used only when Querying using an IndexName", selectProjected)
	}
	return nil
}

// keySchema returns the key of the index or table that is read.
func (p *page) keySchema() *schema.Key {
	if p.index != nil {
		return &p.index.Key
	}
	return &p.table.Key
}

func (p *page) setStartKey() (err error) {
	start := p.params.startKey
	if start == nil {
		return nil
	}
	if cursor := start.Get(cursorAttribute).Fields.Get(cursorField); len(start) == 1 && cursor.Text != "" {
		p.options.Cursor = cursor.Text
		return nil
	}
	if names := p.table.KeyNames(p.index); len(start) != len(names) {
		return item.Errorf("The provided starting key is invalid: ExclusiveStartKey must consist of %s", strings.Join(names, " and "))
	}
	p.options.After, err = p.table.StorageKey(start)
	if err == nil && p.index != nil {
		err = p.index.Key.CheckValuesIn(start)
		p.options.AfterValue = start.AppendStored(nil)
	}
	if err != nil {
		return item.Errorf("The provided starting key is invalid: %v", err)
	}
	return nil
}

// serve reads the page that options selects, and sends it.
func (p *page) serve() error {
	if err := p.checkRangeAccess(); err != nil {
		return err
	}
	p.countsKeys = p.canCountKeys()
	p.beginResponse()
	if p.selection != selectCount {
		p.appendText(`"Items":[`)
	}
	hasMore, err := p.readItems()
	if p.invalid > 0 {
		p.config.Observer.Event(EventInvalidItem, p.invalid)
		p.Response.Header().Set("Rondo-Invalid-Items", strconv.Itoa(p.invalid))
	}
	if err != nil {
		return err
	}

	if p.selection != selectCount {
		p.appendText("]")
	}
	p.appendNumberField("Count", float64(p.matched))
	p.appendNumberField("ScannedCount", float64(p.scanned))
	if hasMore {
		p.beginField("LastEvaluatedKey")
		p.appendItem(p.lastEvaluatedKey())
	}
	p.appendConsumption(p.consumption())
	p.finishResponse()
	return nil
}

// canCountKeys reports whether the response depends only on the number of items. Such a page is not limited
// by their size.
func (p *page) canCountKeys() bool {
	needsItems := p.params.condition != nil || p.params.wantsConsumption() || p.index != nil
	return p.selection == selectCount && !needsItems && !p.isSingle
}

// consumption returns the capacity that the page has used.
func (p *page) consumption() consumption {
	units := readUnits(p.bytesRead, p.params.consistentRead)
	if p.index == nil {
		return consumption{table: p.table.name, units: units}
	}
	return consumption{table: p.table.name, indexes: []indexConsumption{{p.index, units}}}
}

// lastEvaluatedKey returns the position at which the next page begins.
func (p *page) lastEvaluatedKey() item.Item {
	if p.last != nil {
		return p.last.Select(p.table.KeyNames(p.index))
	}
	cursor := item.Item{{Name: cursorField, Value: item.Value{Type: item.String, Text: p.options.Cursor}}}
	return item.Item{{Name: cursorAttribute, Value: item.Value{Type: item.Map, Fields: cursor}}}
}

// readItems lists items until the page is full, or there are no more. A page can also end early, once it
// has made progress.
func (p *page) readItems() (hasMore bool, err error) {
	start := p.options.Cursor
	for exhausted := p.isEmpty; !exhausted; exhausted = p.options.Cursor == "" {
		err := p.listOnce()
		hasAdvanced := p.options.Cursor != start && p.options.Cursor != ""
		switch {
		case p.isSingle && p.last != nil:
			return false, nil
		case err == nil && p.countsKeys:
			// The page can end only after it has read an item.
		case hasAdvanced && p.isLate() && p.maySeeCursor():
			// Otherwise no client could get past a long run of values that are skipped.
			return true, nil
		case err != nil && p.last != nil:
			return true, nil // if the error persists, the next page reports it
		case hasCode(err, api.CodeIndexBuilding) && p.index.Backfilled:
			return false, item.Errorf("Cannot read from backfilling global secondary index: %s; wait until DescribeTable shows it as ACTIVE", p.index.Name)
		case err != nil:
			return false, err
		case p.isFull():
			return true, nil
		}
	}
	return false, nil
}

// room returns how many more items the page may read.
func (p *page) room() int { return cmp.Or(p.params.limit, math.MaxInt) - p.scanned }

// isFull reports whether the page must end. Time is checked after each item, because a filter can take
// milliseconds for one.
func (p *page) isFull() bool {
	return p.last != nil && p.isLate() || p.room() == 0 || p.bytesRead >= maxPageBytes
}

func (p *page) isLate() bool { return time.Since(p.Start) > p.Timeout/2 }

// maySeeCursor reports whether the listing's cursor reveals nothing that the user may not read. That of a
// search can have the key and the indexed values of any item, whatever the prefix.
func (p *page) maySeeCursor() bool {
	return p.index == nil || p.User.IsAllowed(auth.Read, p.table.name, "")
}

// listOnce adds the items of one listing to the page.
func (p *page) listOnce() error {
	memory := p.Memory.NewSibling()
	defer memory.Release()
	p.options.Memory = &memory
	p.countsKeys = p.countsKeys && p.room() > 1 && !p.isLate()
	p.options.Values = !p.countsKeys
	p.options.Limit = p.listingLimit()
	listed, err := p.config.Coordinator.List(p.ctx, p.table.bucketID, p.options)
	if err != nil {
		return err
	}

	if p.countsKeys {
		p.scanned += len(listed.Keys)
		p.matched += len(listed.Keys)
	}
	if p.selection == selectProjected && p.projected == nil && p.params.condition == nil {
		p.expectItems(listed.Size)
	}
	for i := 0; i < len(listed.Objects) && !p.isFull(); i++ {
		if err := p.reserveForItem(listed.Objects[i]); err != nil {
			return err
		}
		p.add(listed.Keys[i], listed.Objects[i])
	}
	p.options.Cursor = listed.Cursor
	return nil
}

// listingLimit returns how many keys the next listing asks for.
func (p *page) listingLimit() int {
	if p.countsKeys {
		return min(p.room()-1, api.MaxPageKeys)
	}
	limit := min(p.room(), api.MaxPageKeys)
	if p.bytesRead > 0 { // ask for a few more than would fill the page, if they are like the earlier ones
		missing := (maxPageBytes - p.bytesRead) / max(p.bytesRead/p.scanned, 1)
		limit = min(limit, missing+missing/4+2)
	}
	if p.invalid > 0 || p.index != nil && p.options.Cursor != "" { // skipped values may have used up the last listing
		return max(limit, api.MaxPageKeys/10)
	}
	return limit
}

// add counts one item, and appends it to the response if it passes the filter.
func (p *page) add(key string, object vclock.Object) {
	whole, err := p.table.decodeItemInto(p.discarded, key, object)
	if err != nil {
		p.invalid++ // an error would hide all items after this one
		return
	}
	if p.index != nil && !p.index.Contains(whole) {
		return // a field index also has values of other types, from before the secondary index was created
	}

	projected := whole
	if p.projected != nil {
		projected = whole.Select(p.projected)
	}
	p.discarded = p.last
	p.last = whole
	p.scanned++
	p.bytesRead += projected.Size()
	if !p.params.condition.Matches(whole) {
		return
	}

	p.matched++
	switch p.selection {
	case selectProjected:
		p.appendSeparator()
		p.appendItem(projected)
	case selectAll, selectSpecific:
		p.appendSeparator()
		p.appendItem(p.params.projection.Apply(whole))
	}
}
