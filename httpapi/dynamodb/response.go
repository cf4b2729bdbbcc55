package dynamodb

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"maps"
	"net/http"
	"slices"
	"strconv"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/internal/buffers"
)

var contentType = []string{"application/x-amz-json-1.0"}

// sendBuffer sends the response's buffer with DynamoDB's headers. The checksum of the body is one of
// them, so responses cannot be streamed.
func sendBuffer(c *call.Call, status int) {
	out := &c.Response
	header := out.Header()
	header["Content-Type"] = contentType
	header["X-Amz-Crc32"] = []string{strconv.FormatUint(uint64(crc32.ChecksumIEEE(out.Buf)), 10)}
	header["X-Amzn-Requestid"] = []string{c.RequestID()}
	out.Status = status
	out.Finish()
}

// object is a JSON object for sendJSON.
type object = map[string]any

// sendJSON sends a successful response that contains no items.
func (x *operationCall) sendJSON(document any) error {
	encoded, err := json.Marshal(document)
	if err != nil {
		return fmt.Errorf("encode response: %w", err)
	}
	x.Response.Buf = encoded
	sendBuffer(x.Call, http.StatusOK)
	return nil
}

// beginResponse starts a response that is built piece by piece, and ends with finishResponse.
func (x *operationCall) beginResponse() { x.Response.Buf = append(x.Response.Buf[:0], '{') }

// expectItems makes room in the response for items of this stored size, if the node has memory to spare. A
// buffer that grows with each item is copied many times, and cannot be reused.
func (x *operationCall) expectItems(storedBytes int) {
	const otherFields = 1 << 10
	room := storedBytes + storedBytes/4 + otherFields // the wire form names the type of each value
	if room <= cap(x.Response.Buf)-len(x.Response.Buf) {
		return
	}
	held := x.Memory.Held()
	if needed := int64(len(x.Response.Buf) + room); x.Memory.GrowSpare(needed) < needed {
		x.Memory.Shrink(held)
		return
	}
	x.Response.Buf = buffers.Grow(x.Response.Buf, room)
}

func (x *operationCall) finishResponse() {
	x.appendText("}")
	sendBuffer(x.Call, http.StatusOK)
}

// appendText appends JSON text to the response.
func (x *operationCall) appendText(text string) { x.Response.Buf = append(x.Response.Buf, text...) }

// appendSeparator appends a comma unless an object or array has just begun.
func (x *operationCall) appendSeparator() {
	if last := x.Response.Buf[len(x.Response.Buf)-1]; last != '{' && last != '[' {
		x.appendText(",")
	}
}

// beginField appends the name of a field, whose value must follow.
func (x *operationCall) beginField(name string) {
	x.appendSeparator()
	x.Response.Buf = item.AppendString(x.Response.Buf, name)
	x.appendText(":")
}

func (x *operationCall) appendItem(it item.Item) { x.Response.Buf = it.AppendWire(x.Response.Buf) }

func (x *operationCall) appendNumberField(name string, number float64) {
	x.beginField(name)
	x.Response.Buf = strconv.AppendFloat(x.Response.Buf, number, 'f', -1, 64)
}

// appendCollectionMetrics appends the metrics of the items with one partition key. Their size is not
// measured: the range is that within which a key group should stay.
func (x *operationCall) appendCollectionMetrics(partitionKey item.Attribute) {
	x.appendText(`{"ItemCollectionKey":`)
	x.appendItem(item.Item{partitionKey})
	x.appendText(`,"SizeEstimateRangeGB":[0.0,1.0]}`)
}

// appendCollectionMetricsByTable appends the field ItemCollectionMetrics, unless it would be empty.
// written has the partition keys of the written items by table. Each is listed once.
func (x *operationCall) appendCollectionMetricsByTable(written map[string][]item.Attribute) {
	if len(written) == 0 {
		return
	}
	x.beginField("ItemCollectionMetrics")
	x.appendText("{")
	for _, name := range slices.Sorted(maps.Keys(written)) {
		x.beginField(name)
		x.appendText("[")
		listed := map[string]bool{}
		for _, partitionKey := range written[name] {
			if listed[partitionKey.Value.Text] {
				continue
			}
			listed[partitionKey.Value.Text] = true
			x.appendSeparator()
			x.appendCollectionMetrics(partitionKey)
		}
		x.appendText("]")
	}
	x.appendText("}")
}
