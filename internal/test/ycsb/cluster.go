package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"
)

// The systems, by their names in flags and results.
const (
	systemRondo        = "rondo"
	systemHTTP         = "http"
	systemLinearizable = "linearizable"
	systemEtcd         = "etcd"
	systemGateway      = "gateway"
)

var (
	allSystems = []string{systemRondo, systemLinearizable, systemEtcd, systemHTTP, systemGateway}

	systemTitles = map[string]string{
		systemRondo:        "Rondo",
		systemHTTP:         "Rondo, plain HTTP",
		systemLinearizable: "Rondo, linearizable",
		systemEtcd:         "etcd",
		systemGateway:      "etcd, JSON gateway",
	}

	// rivals pairs each system of Rondo with the system of etcd that has the same kind of client.
	rivals = map[string]string{
		systemRondo:        systemEtcd,
		systemLinearizable: systemEtcd,
		systemHTTP:         systemGateway,
	}
)

func isEtcd(system string) bool { return system == systemEtcd || system == systemGateway }

const (
	clusterSize  = 3
	startTimeout = time.Minute
)

// cluster is a system that runs on three local processes, with a client.
type cluster interface {
	// binding returns the client, which all threads share.
	binding() binding
	nodes() []node
	// insertBatch is a batchFunc that writes the records as the binding would.
	insertBatch(ctx context.Context, records []record) error
	// sendInTurn performs one of distanceOperations through the node after the one of the previous
	// turn. A transaction writes all records, and the other operations use the first.
	sendInTurn(ctx context.Context, turn int, operation string, records []record) error
	// busiestNode returns the node whose loss disturbs the client most.
	busiestNode(ctx context.Context) (node, error)
	// compactions returns how many compactions the nodes have run since they started, without
	// memtable flushes.
	compactions(ctx context.Context) (int, error)
	// stop closes the client, and returns when all nodes have ended.
	stop() error
}

// node is a process of a cluster.
type node struct {
	name string
	url  string // of its client API
	pid  int
}

// keyLayout says how a system arranges the records.
type keyLayout int

const (
	hashedKeys        keyLayout = iota
	sortedKeys                  // as scans need them
	transactionalKeys           // in Rondo, a linearizable bucket
)

// withCluster starts a new cluster, calls use, and then removes the processes and their data.
func withCluster(ctx context.Context, opts options, system string, layout keyLayout, use func(cluster) error) (err error) {
	dir, err := os.MkdirTemp("", "rondo-ycsb-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	var c cluster
	if isEtcd(system) {
		c, err = startEtcd(ctx, opts, dir, system)
	} else {
		c, err = startRondo(ctx, opts, dir, system, layout)
	}
	if err != nil {
		return fmt.Errorf("start the cluster: %w", err)
	}
	return errors.Join(use(c), c.stop())
}
