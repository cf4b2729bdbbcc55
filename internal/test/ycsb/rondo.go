package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/pingcap/go-ycsb/pkg/prop"
	"github.com/pingcap/go-ycsb/pkg/ycsb"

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
)

// rondoCluster is a cluster of Rondo with default settings.
type rondoCluster struct {
	processes []*proc.Process
	db        rondoBinding
}

func startRondo(ctx context.Context, opts options, dir, system string, layout keyLayout) (cluster, error) {
	processes, err := proc.Loopback(opts.rondoBinary, dir, "ycsb", clusterSize)
	if err != nil {
		return nil, err
	}
	config := client.Config{DisablePipelining: !opts.pipelining}
	for _, p := range processes {
		config.Nodes = append(config.Nodes, p.URL())
	}
	rondo, err := client.New(config)
	if err != nil {
		return nil, err
	}
	c := &rondoCluster{processes: processes, db: rondoBinding{client: rondo}}

	if layout == sortedKeys {
		c.db.keyPrefix = groupPrefix
	}

	if err := proc.StartAll(ctx, processes); err != nil {
		return nil, err
	}
	if err := createBucket(ctx, rondo, system, layout); err != nil {
		return nil, errors.Join(fmt.Errorf("create the bucket: %w", err), c.stop())
	}
	return c, nil
}

// createBucket sends only the settings that differ from the defaults.
func createBucket(ctx context.Context, rondo *client.Client, system string, layout keyLayout) error {
	settings := map[string]string{}
	if system == systemLinearizable {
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

func (c *rondoCluster) binding() ycsb.DB { return c.db }

func (c *rondoCluster) nodes() []node {
	var nodes []node
	for _, p := range c.processes {
		nodes = append(nodes, node{name: p.Name, url: p.URL(), pid: p.PID()})
	}
	return nodes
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
	return errors.Join(c.db.Close(), proc.KillAll(c.processes))
}

// rondoBinding is a ycsb.DB for Rondo. It does the same work as go-ycsb's binding for etcd: a record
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

// Scan fails unless the first record is that of startKey, which the workloads have always loaded.
func (b rondoBinding) Scan(ctx context.Context, table, startKey string, count int, _ []string) ([]map[string][]byte, error) {
	records := make([]map[string][]byte, 0, count)
	for object, err := range b.client.Group(ctx, table, b.keyPrefix, client.Range{From: startKey, Limit: count}) {
		if err != nil {
			return nil, err
		}
		if len(records) == 0 && strings.TrimPrefix(string(object.Key), b.keyPrefix) != startKey {
			return nil, fmt.Errorf("the scan from key %q starts at %q", startKey, object.Key)
		}
		record, err := decodeRecord(object)
		if err != nil {
			return nil, err
		}
		records = append(records, record)
	}
	if len(records) == 0 {
		return nil, fmt.Errorf("the scan from key %q found no records", startKey)
	}
	return records, nil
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
