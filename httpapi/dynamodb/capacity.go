package dynamodb

import (
	"maps"
	"slices"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
)

// readUnits returns the capacity units that DynamoDB charges for reading so many bytes.
func readUnits(bytes int, consistent bool) float64 {
	const unit = 4 << 10
	units := float64(max(1, (bytes+unit-1)/unit))
	if consistent {
		return units
	}
	return units / 2
}

// writeUnits returns the capacity units that DynamoDB charges for writing so many bytes to a table.
func writeUnits(bytes int) float64 {
	const unit = 1 << 10
	return float64(max(1, (bytes+unit-1)/unit))
}

// consumption is the capacity that a request has used in one table.
type consumption struct {
	table   string
	units   float64            // in the table itself
	indexes []indexConsumption // an index may occur several times

	// totalField names a field that repeats the total, to say whether a transaction has read or written.
	totalField string
}

type indexConsumption struct {
	index *schema.Index
	units float64
}

// writeConsumption returns the capacity for replacing an item. Items that do not exist are nil.
func (t *table) writeConsumption(old, new item.Item) consumption {
	used := consumption{table: t.name, units: writeUnits(max(old.Size(), new.Size()))}
	for i := range t.Indexes {
		index := &t.Indexes[i]
		if units := indexWriteUnits(index, t.IndexEntry(index, old), t.IndexEntry(index, new)); units > 0 {
			used.indexes = append(used.indexes, indexConsumption{index, units})
		}
	}
	return used
}

// indexWriteUnits returns the capacity units for replacing an entry of an index. DynamoDB charges a change
// of its key as a delete and a put.
func indexWriteUnits(index *schema.Index, old, new item.Item) float64 {
	if equalItems(old, new) {
		return 0
	}
	names := index.Key.Names()
	if old != nil && new != nil && !equalItems(old.Select(names), new.Select(names)) {
		return writeUnits(old.Size()) + writeUnits(new.Size())
	}
	return writeUnits(max(old.Size(), new.Size()))
}

func equalItems(a, b item.Item) bool {
	return item.Equal(item.Value{Type: item.Map, Fields: a}, item.Value{Type: item.Map, Fields: b})
}

// appendConsumption appends the field ConsumedCapacity, if the client asked for it.
func (x *operationCall) appendConsumption(used consumption) {
	if x.params.wantsConsumption() {
		x.beginField("ConsumedCapacity")
		x.appendConsumptionObject(used)
	}
}

// appendConsumptionList is appendConsumption for a batch or a transaction.
func (x *operationCall) appendConsumptionList(list []consumption) {
	if !x.params.wantsConsumption() {
		return
	}
	x.beginField("ConsumedCapacity")
	x.appendText("[")
	for _, used := range list {
		x.appendSeparator()
		x.appendConsumptionObject(used)
	}
	x.appendText("]")
}

func (x *operationCall) appendConsumptionObject(used consumption) {
	total := used.units
	local := map[string]float64{}
	global := map[string]float64{}
	for _, part := range used.indexes {
		total += part.units
		if part.index.Local {
			local[part.index.Name] += part.units
		} else {
			global[part.index.Name] += part.units
		}
	}

	x.appendText(`{"TableName":"` + used.table + `"`) // it needs no escapes
	x.appendNumberField("CapacityUnits", total)
	if used.totalField != "" {
		x.appendNumberField(used.totalField, total)
	}
	if x.params.returnCapacity == "INDEXES" {
		x.appendUnits("Table", used.units)
		x.appendUnitsByIndex("LocalSecondaryIndexes", local)
		x.appendUnitsByIndex("GlobalSecondaryIndexes", global)
	}
	x.appendText("}")
}

func (x *operationCall) appendUnitsByIndex(field string, units map[string]float64) {
	if len(units) == 0 {
		return
	}
	x.beginField(field)
	x.appendText("{")
	for _, name := range slices.Sorted(maps.Keys(units)) {
		x.appendUnits(name, units[name])
	}
	x.appendText("}")
}

func (x *operationCall) appendUnits(field string, units float64) {
	x.beginField(field)
	x.appendText("{")
	x.appendNumberField("CapacityUnits", units)
	x.appendText("}")
}
