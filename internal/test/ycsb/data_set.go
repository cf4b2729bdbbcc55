package main

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/pingcap/go-ycsb/pkg/ycsb"
)

const (
	// defaultBatchSize is small because etcd keeps its last 5,000 transactions in memory.
	defaultBatchSize = 32

	// distinctValues is how many values a data set repeats in loads and transactions. Generating each
	// would take longer than sending it, and neither system can profit from such distant repeats.
	distinctValues = 1024
)

// bucketType says how Rondo stores a data set. etcd stores all in the same way.
type bucketType int

const (
	ordinary bucketType = iota
	sorted              // as range reads need it
	linearizable
)

// recordShape says how go-ycsb fills a record. A value is a JSON object with the fields in base64.
type recordShape struct {
	fields, fieldBytes int
}

var (
	standardRecord = recordShape{fields: 10, fieldBytes: 100} // YCSB's default: a value of 1.5 KB
	smallRecord    = recordShape{fields: 1, fieldBytes: 66}   // 100 bytes
	largeRecord    = recordShape{fields: 10, fieldBytes: 738} // 10 KB
)

// dataSet is a bucket in Rondo, and a prefix of keys in etcd.
type dataSet struct {
	name      string
	bucket    bucketType
	shape     recordShape
	count     int // of records
	batchSize int // of its load

	keys   []string // in the order of the load
	values [][]byte
}

// record is a key with its value, encoded as the bindings do.
type record struct {
	key   string
	value []byte
}

// newDataSet scales the number of records, and rounds it up so that a load has the same number of
// whole batches in each round and for each of two clients.
func (o options) newDataSet(name string, bucket bucketType, shape recordShape, count int) *dataSet {
	step := 2 * o.rounds * defaultBatchSize
	count = max(int(float64(count)*o.scale), maxPageSize)
	count = (count + step - 1) / step * step
	return &dataSet{name: name, bucket: bucket, shape: shape, count: count, batchSize: defaultBatchSize}
}

func (s *dataSet) batches() int { return s.count / s.batchSize }

// generate fills in the keys and values, if they are missing.
func (s *dataSet) generate() error {
	if s.keys != nil {
		return nil
	}
	samples, err := collect(s, min(s.count, distinctValues))
	if err != nil {
		return err
	}
	keys, err := collect(&dataSet{name: s.name, shape: recordShape{fields: 1, fieldBytes: 1}, count: s.count}, s.count)
	if err != nil {
		return err
	}
	s.values = samples.values
	s.keys = keys.keys
	return nil
}

// records returns count records from an index. It continues with the first after the last.
func (s *dataSet) records(first, count int) []record {
	records := make([]record, 0, count)
	for i := first; i < first+count; i++ {
		records = append(records, record{key: s.keys[i%s.count], value: s.values[i%len(s.values)]})
	}
	return records
}

func (s *dataSet) sortedKeys() []string { return slices.Sorted(slices.Values(s.keys)) }

// collector is a database that only collects what is inserted.
type collector struct {
	ycsb.DB // the methods that a load does not call
	keys    []string
	values  [][]byte
}

func (c *collector) Insert(_ context.Context, _, key string, fields map[string][]byte) error {
	value, err := json.Marshal(fields)
	c.keys = append(c.keys, key)
	c.values = append(c.values, value)
	return err
}

// collect returns the first records that go-ycsb's load inserts.
func collect(set *dataSet, count int) (*collector, error) {
	generator, err := workloadLoad.newGenerator(set)
	if err != nil {
		return nil, err
	}
	ctx := generator.InitThread(context.Background(), 0, 1)
	c := &collector{}
	for range count {
		if err := generator.DoInsert(ctx, c); err != nil {
			return nil, err
		}
	}
	return c, nil
}
