package main

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/pingcap/go-ycsb/pkg/ycsb"

	"github.com/rondodb/rondo/cmd/rondo/lab/wan"
)

const (
	clusterSize  = 3
	startTimeout = time.Minute
)

// system is one of the two databases.
type system int

const (
	systemRondo system = iota
	systemEtcd
)

func (s system) String() string { return [...]string{"Rondo", "etcd"}[s] }

// clientKind says how requests reach a system. Its value is its name in the results.
type clientKind string

const (
	goClient  clientKind = "Go"   // Rondo's with pipelining, and etcd's with gRPC
	plainHTTP clientKind = "HTTP" // Rondo's client without pipelining, and etcd's JSON gateway
)

// cluster is a system that runs on three local processes, with its clients.
type cluster interface {
	// binding returns a client for a data set, which all threads share.
	binding(kind clientKind, set *dataSet) binding
	nodes() []node
	// stop closes the clients, and returns when all nodes have ended.
	stop() error
}

// binding is a ycsb.DB that also has requests on many keys. Each method fails if any part of its
// request does, and is safe for concurrent use. The reads return the encoded values.
type binding interface {
	ycsb.DB
	// getRange returns the first limit records with keys from start up to end, which is excluded.
	getRange(ctx context.Context, start, end string, limit int) ([][]byte, error)
	// getAll needs distinct keys. For one without a value, it fails or returns fewer values.
	getAll(ctx context.Context, keys []string) ([][]byte, error)
	// putAll need not be atomic.
	putAll(ctx context.Context, records []record) error
	// commit writes the records atomically. Rondo needs a linearizable bucket for that.
	commit(ctx context.Context, records []record) error
}

// node is a process of a cluster.
type node struct {
	name string
	url  string // of its client API
	pid  int
}

// site is where a cluster runs.
type site struct {
	binary     string
	dir        string      // for its data and logs
	link       *wan.Link   // between the nodes; nil = none
	containers *containers // nil = the nodes run without any
}

func signalNodes(c cluster, signal syscall.Signal) error {
	for _, n := range c.nodes() {
		if err := syscall.Kill(n.pid, signal); err != nil {
			return fmt.Errorf("node %s may have crashed: %w", n.name, err)
		}
	}
	return nil
}
