package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
)

// gatewayResponseBytes is enough for a response with one record, so that its buffer need not grow.
const gatewayResponseBytes = 3 << 10

// gatewayBinding is the binding for etcd's JSON gateway. It has the keys, the values and the
// linearizable reads of go-ycsb's binding for gRPC. Like Rondo's client over plain HTTP, it has one
// HTTP/1.1 keep-alive connection for each thread, and sends all requests to one node.
type gatewayBinding struct {
	client *http.Client
	url    string
	table  string // of the requests on many keys
}

// gatewayPair is a request for one key, or a key in a response. The gateway expects bytes in base64,
// which is how encoding/json writes them.
type gatewayPair struct {
	Key   []byte `json:"key"`
	Value []byte `json:"value,omitempty"`
}

// gatewayRange is the response to a read.
type gatewayRange struct {
	Pairs []gatewayPair `json:"kvs"`
}

func (r gatewayRange) values() [][]byte {
	var values [][]byte
	for _, pair := range r.Pairs {
		values = append(values, pair.Value)
	}
	return values
}

// gatewayOperation is one operation of a transaction.
type gatewayOperation struct {
	Get *gatewayPair `json:"request_range,omitempty"`
	Put *gatewayPair `json:"request_put,omitempty"`
}

// gatewayTxn is a transaction without conditions.
type gatewayTxn struct {
	Operations []gatewayOperation `json:"success"`
}

func newGatewayBinding(url string) *gatewayBinding {
	transport := &http.Transport{MaxIdleConnsPerHost: singleKeyThreads, DisableCompression: true}
	return &gatewayBinding{client: &http.Client{Transport: transport}, url: url}
}

func (b *gatewayBinding) Close() error {
	b.client.CloseIdleConnections()
	return nil
}

func (*gatewayBinding) InitThread(ctx context.Context, _, _ int) context.Context { return ctx }

func (*gatewayBinding) CleanupThread(context.Context) {}

func (b *gatewayBinding) Read(ctx context.Context, table, key string, _ []string) (map[string][]byte, error) {
	body, err := b.post(ctx, "/v3/kv/range", gatewayPair{Key: etcdKey(table, key)})
	if err != nil {
		return nil, err
	}
	var response gatewayRange
	if err := json.Unmarshal(body, &response); err != nil {
		return nil, err
	}
	if len(response.Pairs) == 0 {
		return nil, fmt.Errorf("key %q has no value", key)
	}
	var record map[string][]byte
	err = json.NewDecoder(bytes.NewReader(response.Pairs[0].Value)).Decode(&record)
	return record, err
}

func (*gatewayBinding) Scan(context.Context, string, string, int, []string) ([]map[string][]byte, error) {
	return nil, errNeedsScanner
}

func (b *gatewayBinding) Update(ctx context.Context, table, key string, fields map[string][]byte) error {
	value, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	_, err = b.post(ctx, "/v3/kv/put", gatewayPair{Key: etcdKey(table, key), Value: value})
	return err
}

func (b *gatewayBinding) Insert(ctx context.Context, table, key string, fields map[string][]byte) error {
	return b.Update(ctx, table, key, fields)
}

func (b *gatewayBinding) Delete(ctx context.Context, table, key string) error {
	_, err := b.post(ctx, "/v3/kv/deleterange", gatewayPair{Key: etcdKey(table, key)})
	return err
}

func (b *gatewayBinding) getRange(ctx context.Context, start, end string, limit int) ([][]byte, error) {
	body, err := b.post(ctx, "/v3/kv/range", map[string]any{
		"key":       etcdKey(b.table, start),
		"range_end": etcdKey(b.table, end),
		"limit":     limit,
	})
	if err != nil {
		return nil, err
	}
	var response gatewayRange
	err = json.Unmarshal(body, &response)
	return response.values(), err
}

func (b *gatewayBinding) getAll(ctx context.Context, keys []string) ([][]byte, error) {
	var txn gatewayTxn
	for _, key := range keys {
		txn.Operations = append(txn.Operations, gatewayOperation{Get: &gatewayPair{Key: etcdKey(b.table, key)}})
	}
	body, err := b.post(ctx, "/v3/kv/txn", txn)
	if err != nil {
		return nil, err
	}
	var response struct {
		Results []struct {
			Range gatewayRange `json:"response_range"`
		} `json:"responses"`
	}
	if err := json.Unmarshal(body, &response); err != nil {
		return nil, err
	}
	var values [][]byte
	for _, result := range response.Results {
		values = append(values, result.Range.values()...)
	}
	return values, nil
}

func (b *gatewayBinding) putAll(ctx context.Context, records []record) error {
	return b.commit(ctx, records)
}

func (b *gatewayBinding) commit(ctx context.Context, records []record) error {
	var txn gatewayTxn
	for _, r := range records {
		txn.Operations = append(txn.Operations, gatewayOperation{Put: &gatewayPair{Key: etcdKey(b.table, r.key), Value: r.value}})
	}
	body, err := b.post(ctx, "/v3/kv/txn", txn)
	if err != nil {
		return err
	}
	// The gateway ignores fields that it does not know, and would commit an empty transaction.
	if written := bytes.Count(body, []byte(`"response_put"`)); written != len(records) {
		return fmt.Errorf("the transaction has written %d of %d records", written, len(records))
	}
	return nil
}

// post returns the body of a successful response.
func (b *gatewayBinding) post(ctx context.Context, path string, message any) ([]byte, error) {
	encoded, err := json.Marshal(message)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, b.url+path, bytes.NewReader(encoded))
	if err != nil {
		return nil, err
	}
	response, err := b.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	body := bytes.NewBuffer(make([]byte, 0, gatewayResponseBytes))
	if _, err := body.ReadFrom(response.Body); err != nil {
		return nil, fmt.Errorf("read %s: %w", request.URL, err)
	}
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("post %s: %s: %s", request.URL, response.Status, body)
	}
	return body.Bytes(), nil
}

// etcdKey returns the key under which go-ycsb's binding for etcd stores a record.
func etcdKey(table, key string) []byte { return []byte(table + ":" + key) }
