//go:build system && linux

package perf

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
)

// serversOnly leaves out the client's CPU time.
type serversOnly struct{ side }

func (s serversOnly) run(t *testing.T, j *job, times int) (int, time.Duration) {
	records, _ := s.side.run(t, j, times)
	return records, 0
}

// document is a JSON object in a request to DynamoDB's API.
type document = map[string]any

// dynamoResponse has the parts of any response that dynamoSide needs.
type dynamoResponse struct {
	Item             json.RawMessage
	Responses        map[string][]json.RawMessage
	Count            int
	LastEvaluatedKey json.RawMessage
	UnprocessedItems map[string][]json.RawMessage
}

func (p *plainHTTP) sendDynamo(t *testing.T, operation string, request document) (response dynamoResponse) {
	header := http.Header{"Content-Type": {"application/x-amz-json-1.0"}, "X-Amz-Target": {"DynamoDB_20120810." + operation}}
	require.NoError(t, p.send(http.MethodPost, "/", header, mustMarshal(t, request), func(body io.Reader) error {
		var text bytes.Buffer
		if _, err := text.ReadFrom(body); err != nil {
			return err
		}
		return json.Unmarshal(text.Bytes(), &response)
	}))
	return response
}

func (p *plainHTTP) createTables(t *testing.T, s *storedSet) {
	key := func(name, role string) document { return document{"AttributeName": name, "KeyType": role} }
	text := func(name string) document { return document{"AttributeName": name, "AttributeType": "S"} }
	table := document{
		"TableName":            s.writeBucket(),
		"BillingMode":          "PAY_PER_REQUEST",
		"KeySchema":            []document{key("pk", "HASH"), key("sk", "RANGE")},
		"AttributeDefinitions": []document{text("pk"), text("sk")},
	}
	p.sendDynamo(t, "CreateTable", table)

	table["TableName"] = s.bucket
	table["AttributeDefinitions"] = []document{text("pk"), text("sk"), text("tag")}
	table["GlobalSecondaryIndexes"] = []document{
		{"IndexName": "tag", "KeySchema": []document{key("tag", "HASH")}, "Projection": document{"ProjectionType": "ALL"}},
	}
	p.sendDynamo(t, "CreateTable", table)
}

// dynamoSide does jobs through DynamoDB's API. Its own CPU time does not count, because applications use an SDK.
type dynamoSide struct{ *plainHTTP }

func (d dynamoSide) run(t *testing.T, j *job, times int) (records int, _ time.Duration) {
	for range times {
		records += d.do(t, j)
	}
	return records, 0
}

func (d dynamoSide) do(t *testing.T, j *job) int {
	operand := func(kind, text string) document { return document{":v": document{kind: text}} }
	switch j.Operation {
	case "get":
		response := d.sendDynamo(t, "GetItem", document{"TableName": j.Bucket, "Key": wireKey(j.Keys[0]), "ConsistentRead": true})
		return bytes.Count(response.Item, []byte(numberField))
	case "batch":
		var keys []document
		for _, key := range j.Keys {
			keys = append(keys, wireKey(key))
		}
		tables := document{j.Bucket: document{"Keys": keys, "ConsistentRead": true}}
		return len(d.sendDynamo(t, "BatchGetItem", document{"RequestItems": tables}).Responses[j.Bucket])
	case "range":
		return d.readPages(t, j, "Query", document{"KeyConditionExpression": "pk = :v", "ExpressionAttributeValues": operand("S", widthGroup)})
	case "index":
		return d.readPages(t, j, "Query", document{"IndexName": "tag", "KeyConditionExpression": "tag = :v", "ExpressionAttributeValues": operand("S", widthTag)})
	case "listing", "export":
		return d.readPages(t, j, "Scan", document{})
	case "filter":
		return d.readPages(t, j, "Scan", document{"FilterExpression": numberField + " < :v", "ExpressionAttributeValues": operand("N", strconv.Itoa(j.Records))})
	case "count":
		return d.readPages(t, j, "Scan", document{"Select": "COUNT"})
	case "put":
		d.sendDynamo(t, "PutItem", document{"TableName": j.Bucket, "Item": wireItem(t, j.set.records[0])})
		return 1
	}
	return d.load(t, j)
}

func (d dynamoSide) readPages(t *testing.T, j *job, operation string, request document) (records int) {
	request["TableName"] = j.Bucket
	for {
		page := d.sendDynamo(t, operation, request)
		records += page.Count
		if page.LastEvaluatedKey == nil {
			return records
		}
		request["ExclusiveStartKey"] = page.LastEvaluatedKey
	}
}

func (d dynamoSide) load(t *testing.T, j *job) (records int) {
	const maxBatchWrite = 25
	for part := range slices.Chunk(j.set.imported(), maxBatchWrite) {
		var puts []document
		for _, r := range part {
			puts = append(puts, document{"PutRequest": document{"Item": wireItem(t, r)}})
		}
		response := d.sendDynamo(t, "BatchWriteItem", document{"RequestItems": document{j.Bucket: puts}})
		records += len(part) - len(response.UnprocessedItems[j.Bucket])
	}
	return records
}

func wireKey(key string) document {
	partition, sort, _ := strings.Cut(key, "/")
	return document{"pk": document{"S": partition}, "sk": document{"S": sort}}
}

func wireItem(t *testing.T, r record) json.RawMessage {
	decoded, err := item.DecodeStored(string(r.Value))
	require.NoError(t, err)
	return decoded.AppendWire(nil)
}
