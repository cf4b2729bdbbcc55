package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"

	"github.com/pingcap/go-ycsb/pkg/prop"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

const (
	bucketName = prop.TableNameDefault

	// YCSB scans in the order of all keys, and Rondo sorts keys only within a group. For scans, all
	// records are therefore in one group.
	groupDelimiter = "/"
	groupPrefix    = "all" + groupDelimiter

	// rondoDataFiles matches the files from which a cluster serves reads, in its directory.
	rondoDataFiles = "*/db/*.ldb"
)

// rondoCluster is a cluster of Rondo, at first with default settings.
type rondoCluster struct {
	dir       string
	processes []*proc.Process
	members   []node // as of the last start
	image     string // ID of the containers' image; "" unless the nodes run in containers

	db        rondoBinding   // of the system for which the cluster was started
	plainHTTP rondoBinding   // never pipelines
	bulk      *client.Client // for work that is not measured, and should outlast a write stall
}

func startRondo(ctx context.Context, opts options, dir, system string, layout keyLayout) (*rondoCluster, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	processes, err := proc.Loopback(opts.rondoBinary, dir, "ycsb", clusterSize)
	if err != nil {
		return nil, err
	}
	c := &rondoCluster{dir: dir, processes: processes}
	if err := c.createClients(system, opts.threads); err != nil {
		return nil, err
	}
	if layout == sortedKeys {
		c.db.keyPrefix = groupPrefix
		c.plainHTTP.keyPrefix = groupPrefix
	}

	var flags []string
	if opts.link != nil {
		for _, p := range processes {
			reroutes, err := opts.link.RelayNode(p)
			if err != nil {
				return nil, err
			}
			flags = append(flags, reroutes...)
		}
	}
	if err := c.startNodes(ctx, flags...); err != nil {
		return nil, err
	}
	if err := createBucket(ctx, c.db.client, system, layout); err != nil {
		return nil, errors.Join(fmt.Errorf("create the bucket: %w", err), c.stop())
	}
	return c, nil
}

func (c *rondoCluster) createClients(system string, threads int) (err error) {
	var urls []string
	for _, p := range c.processes {
		urls = append(urls, p.URL())
	}
	c.db.client, err = client.New(client.Config{Nodes: urls, MaxInFlight: threads, DisablePipelining: system == systemHTTP})
	if err != nil {
		return err
	}
	c.plainHTTP.client, err = client.New(client.Config{Nodes: urls, MaxInFlight: threads, DisablePipelining: true})
	if err != nil {
		return err
	}
	c.db.client = c.db.client.WithoutOverloadRetries()
	c.plainHTTP.client = c.plainHTTP.client.WithoutOverloadRetries()
	c.bulk, err = client.New(client.Config{Nodes: urls, Timeout: stallLimit})
	return err
}

// startNodes starts the stopped nodes with additional flags, and waits until they are ready.
func (c *rondoCluster) startNodes(ctx context.Context, flags ...string) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for _, p := range c.processes {
		p.Args = flags
	}
	if err := proc.StartAll(ctx, c.processes); err != nil {
		return err
	}
	c.members = nil
	for _, p := range c.processes {
		c.members = append(c.members, node{name: p.Name, url: p.URL(), pid: p.PID()})
	}
	return nil
}

// shutDownNodes stops the nodes cleanly, so that they have nothing to recover at their next start.
func (c *rondoCluster) shutDownNodes() error {
	return proc.StopAll(c.processes, startTimeout)
}

// createBucket sends only the settings that differ from the defaults.
func createBucket(ctx context.Context, rondo *client.Client, system string, layout keyLayout) error {
	settings := map[string]string{}
	if system == systemLinearizable || layout == transactionalKeys {
		settings["consistency"] = "linearizable"
	}
	if layout == sortedKeys {
		settings["group"] = groupDelimiter
	}
	body, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	return rondo.Do(ctx, client.Request{Method: http.MethodPut, Path: "/v1/buckets/" + bucketName, Body: body}, nil)
}

func (c *rondoCluster) binding() binding { return c.db }

func (c *rondoCluster) nodes() []node { return c.members }

func (c *rondoCluster) insertBatch(ctx context.Context, records []record) error {
	return rondoBinding{client: c.bulk, keyPrefix: c.db.keyPrefix}.putAll(ctx, records)
}

func (c *rondoCluster) sendInTurn(ctx context.Context, turn int, operation string, records []record) (err error) {
	rondo := c.db.client.Prefer(turn)
	switch operation {
	case operationRead:
		_, err = rondo.Get(ctx, bucketName, records[0].key)
	case operationWrite:
		_, err = rondo.Put(ctx, bucketName, records[0].key, records[0].value)
	case operationTxn:
		err = rondoBinding{client: rondo}.commit(ctx, records)
	}
	return err
}

// readBatch reads the keys of the records from all replicas.
func (c *rondoCluster) readBatch(ctx context.Context, records []record) error {
	var keys []string
	for _, r := range records {
		keys = append(keys, r.key)
	}
	_, err := rondoBinding{client: c.bulk.With(client.Options{R: "all"}), keyPrefix: c.db.keyPrefix}.getAll(ctx, keys)
	return err
}

func (c *rondoCluster) compactions(ctx context.Context) (int, error) {
	totals, err := c.sumMetrics(ctx, `rondo_leveldb_compactions_total{kind="table"}`)
	if err != nil {
		return 0, err
	}
	return totals[0], nil
}

// sumMetrics returns the total over all nodes for each series of counts.
func (c *rondoCluster) sumMetrics(ctx context.Context, series ...string) ([]int, error) {
	totals := make([]int, len(series))
	for _, n := range c.members {
		page, err := fetch(ctx, n.url+"/metrics")
		if err != nil {
			return nil, fmt.Errorf("node %s may have crashed: %w", n.name, err)
		}
		for i, name := range series {
			count, err := numberAfter(string(page), name)
			if err != nil {
				return nil, fmt.Errorf("metrics of %s: %w", n.name, err)
			}
			totals[i] += count
		}
	}
	return totals, nil
}

// busiestNode returns the node that coordinates the client's requests.
func (c *rondoCluster) busiestNode(ctx context.Context) (node, error) {
	object, err := c.db.client.Get(ctx, bucketName, "probe")
	if err != nil {
		return node{}, err
	}
	for _, n := range c.nodes() {
		if n.url == object.Meta().From {
			return n, nil
		}
	}
	return node{}, fmt.Errorf("the response came from %q, which is not a node of the cluster", object.Meta().From)
}

func (c *rondoCluster) stop() error {
	c.bulk.Close()
	return errors.Join(c.db.Close(), c.plainHTTP.Close(), proc.KillAll(c.processes), c.removeContainers())
}

// rondoBinding is the binding for Rondo. It does the same work as go-ycsb's binding for etcd: a record
// is one value, a JSON object with its fields in base64. A read decodes the whole record, and an
// update replaces it without reading it and without a condition.
type rondoBinding struct {
	client    *client.Client
	keyPrefix string // groupPrefix, or "" if the bucket has no groups
}

func (b rondoBinding) Close() error {
	b.client.Close()
	return nil
}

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
	for object, err := range b.client.Group(ctx, bucketName, b.keyPrefix, client.Range{From: start, To: end, Limit: limit}) {
		if err != nil {
			return nil, err
		}
		values = appendNewest(values, object.Values)
	}
	return values, nil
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
	results, err := b.client.Batch(ctx, bucketName, operations)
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
		puts = append(puts, api.TxnOperation{Action: api.TxnPut, Bucket: bucketName, Key: api.Key(b.keyPrefix + r.key), Value: api.Value{Data: r.value}})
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
