package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

const (
	// YCSB scans in the order of all keys, and Rondo sorts keys only within a group. For scans, all
	// records are therefore in one group.
	groupDelimiter = "/"
	groupPrefix    = "all" + groupDelimiter

	// rondoDataFiles matches the files from which a cluster serves reads, in its directory.
	rondoDataFiles = "*/db/*.ldb"
)

// rondoCluster is a cluster of Rondo with default settings, unless it has been restarted with others.
type rondoCluster struct {
	site      site
	processes []*proc.Process
	members   []node // as of the last start
	clients   map[clientKind]*client.Client
}

func startRondo(ctx context.Context, s site) (*rondoCluster, error) {
	processes, err := proc.Loopback(s.binary, s.dir, "ycsb", clusterSize)
	if err != nil {
		return nil, err
	}
	c := &rondoCluster{site: s, processes: processes}
	var flags []string
	for _, p := range processes {
		if s.containers != nil {
			p.Prefix = s.containers.commandPrefix(s, p.Name)
		}
		if s.link != nil {
			reroutes, err := s.link.RelayNode(p)
			if err != nil {
				return nil, err
			}
			flags = append(flags, reroutes...)
		}
	}
	if err := c.start(ctx, flags...); err != nil {
		return nil, errors.Join(err, c.stop())
	}
	return c, nil
}

// start starts the nodes with additional flags, waits until they are ready, and creates the clients.
func (c *rondoCluster) start(ctx context.Context, flags ...string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for _, p := range c.processes {
		p.Args = append(p.Args, flags...)
	}
	if err := proc.StartAll(ctx, c.processes); err != nil {
		return err
	}
	var urls []string
	for _, p := range c.processes {
		member := node{name: p.Name, url: p.URL(), pid: p.PID()}
		if c.site.containers != nil {
			member.pid, err = c.site.containers.pid(p.Name)
			if err != nil {
				return err
			}
		}
		c.members = append(c.members, member)
		urls = append(urls, member.url)
	}
	c.clients = map[clientKind]*client.Client{}
	for _, kind := range bothClients {
		created, err := client.New(client.Config{Nodes: urls, MaxInFlight: singleKeyThreads, DisablePipelining: kind == plainHTTP})
		if err != nil {
			return err
		}
		c.clients[kind] = created
	}
	return nil
}

// restart stops the nodes cleanly, and starts them with additional flags.
func (c *rondoCluster) restart(ctx context.Context, flags ...string) error {
	c.closeClients()
	c.members = nil
	if err := proc.StopAll(c.processes, startTimeout); err != nil {
		return err
	}
	return c.start(ctx, flags...)
}

func (c *rondoCluster) closeClients() {
	for _, open := range c.clients {
		open.Close()
	}
	c.clients = nil
}

func (c *rondoCluster) stop() error {
	c.closeClients()
	return proc.KillAll(c.processes)
}

// createBucket sends only the settings that differ from the defaults.
func (c *rondoCluster) createBucket(ctx context.Context, set *dataSet) error {
	settings := map[string]string{}
	switch set.bucket {
	case linearizable:
		settings["consistency"] = "linearizable"
	case sorted:
		settings["group"] = groupDelimiter
	}
	body, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	return c.clients[goClient].Do(ctx, client.Request{Method: http.MethodPut, Path: "/v1/buckets/" + set.name, Body: body}, nil)
}

func (c *rondoCluster) binding(kind clientKind, set *dataSet) binding {
	b := rondoBinding{client: c.clients[kind], bucket: set.name}
	if set.bucket == sorted {
		b.keyPrefix = groupPrefix
	}
	return b
}

func (c *rondoCluster) nodes() []node { return c.members }

// rondoBinding is the binding for Rondo. It does the same work as go-ycsb's binding for etcd: a record
// is one value, a JSON object with its fields in base64. A read decodes the whole record, and an
// update replaces it without reading it and without a condition.
type rondoBinding struct {
	client    *client.Client
	bucket    string
	keyPrefix string // groupPrefix, or "" if the bucket has no groups
}

// Close does nothing, because the client belongs to the cluster.
func (rondoBinding) Close() error { return nil }

func (rondoBinding) InitThread(ctx context.Context, _, _ int) context.Context { return ctx }

func (rondoBinding) CleanupThread(context.Context) {}

func (b rondoBinding) Read(ctx context.Context, table, key string, _ []string) (map[string][]byte, error) {
	object, err := b.client.Get(ctx, table, b.keyPrefix+key)
	if err != nil {
		return nil, err
	}
	return decodeRecord(object)
}

func (rondoBinding) Scan(context.Context, string, string, int, []string) ([]map[string][]byte, error) {
	return nil, errNeedsScanner
}

func (b rondoBinding) Update(ctx context.Context, table, key string, fields map[string][]byte) error {
	value, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	_, err = b.client.Put(ctx, table, b.keyPrefix+key, value)
	return err
}

func (b rondoBinding) Insert(ctx context.Context, table, key string, fields map[string][]byte) error {
	return b.Update(ctx, table, key, fields)
}

func (b rondoBinding) Delete(ctx context.Context, table, key string) error {
	_, err := b.client.Delete(ctx, table, b.keyPrefix+key)
	return err
}

func (b rondoBinding) getRange(ctx context.Context, start, end string, limit int) ([][]byte, error) {
	var values [][]byte
	cursor := ""
	for {
		page, err := b.client.GroupPage(ctx, b.bucket, b.keyPrefix, client.Range{From: start, To: end, Limit: limit - len(values)}, cursor)
		if err != nil {
			return nil, err
		}
		for i := range page.Keys {
			values = appendNewest(values, page.Keys[i].Values)
		}
		cursor = page.Cursor
		if cursor == "" || len(values) >= limit {
			return values, nil
		}
	}
}

func (b rondoBinding) getAll(ctx context.Context, keys []string) ([][]byte, error) {
	var gets []api.Operation
	for _, key := range keys {
		gets = append(gets, api.Operation{Key: api.Key(b.keyPrefix + key), Get: true})
	}
	results, err := b.sendBatch(ctx, gets)
	if err != nil {
		return nil, err
	}
	var values [][]byte
	for _, result := range results {
		values = appendNewest(values, result.Values)
	}
	return values, nil
}

// appendNewest appends the first of a key's versions, if it has any.
func appendNewest(values [][]byte, versions []api.Value) [][]byte {
	if len(versions) == 0 {
		return values
	}
	return append(values, versions[0].Data)
}

func (b rondoBinding) putAll(ctx context.Context, records []record) error {
	var puts []api.Operation
	for _, r := range records {
		value := api.Value{Data: r.value, ContentType: "application/json"} // as a node detects it in a Put
		puts = append(puts, api.Operation{Key: api.Key(b.keyPrefix + r.key), Value: value})
	}
	_, err := b.sendBatch(ctx, puts)
	return err
}

// sendBatch fails unless every operation succeeds.
func (b rondoBinding) sendBatch(ctx context.Context, operations []api.Operation) ([]api.Result, error) {
	results, err := b.client.Batch(ctx, b.bucket, operations)
	if err != nil {
		return nil, err
	}
	for i, result := range results {
		if result.Status != http.StatusOK {
			return nil, fmt.Errorf("key %q: %s: %s", operations[i].Key, result.Code, result.Detail)
		}
	}
	return results, nil
}

func (b rondoBinding) commit(ctx context.Context, records []record) error {
	var puts []api.TxnOperation
	for _, r := range records {
		puts = append(puts, api.TxnOperation{Action: api.TxnPut, Bucket: b.bucket, Key: api.Key(b.keyPrefix + r.key), Value: api.Value{Data: r.value}})
	}
	_, err := b.client.Commit(ctx, puts)
	return err
}

// decodeRecord decodes the newest version of an object. It uses a json.Decoder, although
// json.Unmarshal is cheaper, because the binding for etcd does.
func decodeRecord(object *api.Object) (map[string][]byte, error) {
	if len(object.Values) == 0 {
		return nil, fmt.Errorf("key %q has no value", object.Key)
	}
	var record map[string][]byte
	err := json.NewDecoder(bytes.NewReader(object.Values[0].Data)).Decode(&record)
	return record, err
}
