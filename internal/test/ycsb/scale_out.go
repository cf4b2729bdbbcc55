package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"time"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

const (
	// nodesShare is the share of the machine that the largest cluster may use. The rest is for the
	// client, and for the kernel's threads.
	nodesShare = 0.6

	// recordsPerNode times the number of nodes is the size of the data set, so that a node stores
	// the same amount in every cluster.
	recordsPerNode = 2000

	// scaleWarmUp is long enough for all threads to connect to nodes that are limited.
	scaleWarmUp = 2 * time.Second
)

var (
	scaleSizes     = []int{3, 6, 12} // in ascending order
	scaleWorkloads = []workload{workloadC, workloadA}
)

// scaleRun is a workload in a closed loop, on nodes that each have the same CPU limit. Only successful
// operations count in its rates.
type scaleRun struct {
	Nodes        int     `json:"nodes"`
	Round        int     `json:"round"` // from 1
	Workload     string  `json:"workload"`
	LimitCores   float64 `json:"limit_cores"` // of each node
	IdleCores    float64 `json:"idle_cores"`  // used by the average node before there were requests
	OpsPerSecond float64 `json:"ops_per_second"`
	ServerMicros float64 `json:"server_cpu_us_per_op"`
	PeerRequests float64 `json:"peer_requests_per_op"`
	Fsyncs       float64 `json:"fsyncs_per_op"`
	Failed       int     `json:"failed"`
}

// limitUsed returns the share of their CPU limits that the nodes have used.
func (r scaleRun) limitUsed() float64 {
	return r.OpsPerSecond * r.ServerMicros / 1e6 / (float64(r.Nodes) * r.LimitCores)
}

// measureScaleOut measures a new cluster of each size in each round. Every other round starts with the
// largest, so that a machine whose speed drifts favours no size.
func measureScaleOut(ctx context.Context, opts options, s setting) (results, error) {
	s.Etcd = ""
	s.Rounds = opts.rounds
	s.Records = recordsPerNode
	s.Duration = opts.scaleDuration.String()
	p := &part[scaleRun]{Setting: s}
	limit := roundTo(nodesShare*float64(s.Cores)/float64(scaleSizes[len(scaleSizes)-1]), 3)
	for number := range opts.rounds {
		for i := range scaleSizes {
			if number%2 == 1 {
				i = len(scaleSizes) - 1 - i
			}
			r := scaleRound{
				runID:      runID{System: fmt.Sprintf("%d nodes", scaleSizes[i]), Round: number + 1},
				opts:       opts,
				nodes:      scaleSizes[i],
				limitCores: limit,
			}
			if err := r.run(ctx, p); err != nil {
				return results{}, fmt.Errorf("round %d of %s: %w", r.Round, r.System, err)
			}
		}
	}
	return results{ScaleOut: p}, nil
}

// scaleRound is one cluster's share of a round.
type scaleRound struct {
	runID      // for the log
	opts       options
	nodes      int
	limitCores float64 // of each node
}

func (r scaleRound) records() int { return r.nodes * recordsPerNode }

// run adds a run of each workload to p, and then removes the containers and their data.
func (r scaleRound) run(ctx context.Context, p *part[scaleRun]) (err error) {
	dir, err := os.MkdirTemp("", "rondo-ycsb-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	processes, err := proc.Loopback(r.opts.rondoBinary, dir, "ycsb", r.nodes)
	if err != nil {
		return err
	}
	c := &rondoCluster{dir: dir, processes: processes}
	if err := c.createClients(systemHTTP, r.opts.threads); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.stop()) }()

	if err := r.startAndLoad(ctx, c); err != nil {
		return err
	}
	idleCores, err := coresUsed(ctx, c, 0, r.opts.scaleDuration/2)
	if err != nil {
		return err
	}
	idleCores /= float64(r.nodes)
	r.logf("an idle node uses %.2f%% of a core", 100*idleCores)
	for _, w := range scaleWorkloads {
		run, err := r.measureWorkload(ctx, c, w)
		if err != nil {
			return err
		}
		run.IdleCores = roundTo(idleCores, 4)
		p.add(run)
	}
	return nil
}

// startAndLoad returns when the nodes hold their records and have their CPU limit.
func (r scaleRound) startAndLoad(ctx context.Context, c *rondoCluster) error {
	r.logf("starting containers and loading %d records", r.records())
	// Go derives GOMAXPROCS from the limit at the start, which it rounds up to at least two cores. This
	// limit has the same result as the final one, and makes the load faster.
	loadCores := min(max(2, math.Ceil(r.limitCores)), float64(runtime.NumCPU()))
	if err := c.runInContainers(ctx, []string{cpuLimitFlag(loadCores)}); err != nil {
		return fmt.Errorf("start the cluster: %w", err)
	}
	if err := createBucket(ctx, c.bulk, systemHTTP, hashedKeys); err != nil {
		return fmt.Errorf("create the bucket: %w", err)
	}
	if err := forEachBatch(ctx, workloadLoad, r.records(), c.insertBatch); err != nil {
		return fmt.Errorf("load the records: %w", err)
	}
	if err := settle(ctx, c, settleAfterLoad); err != nil {
		return err
	}

	update := []string{"update", cpuLimitFlag(r.limitCores)}
	for _, n := range c.nodes() {
		update = append(update, containerName(n.name))
	}
	_, err := docker(nil, update...)
	return err
}

// cpuLimitFlag returns Docker's flag for a limit of that many cores.
func cpuLimitFlag(cores float64) string { return fmt.Sprintf("--cpus=%g", cores) }

// coresUsed returns how many cores the nodes together use during a time that begins after a delay.
func coresUsed(ctx context.Context, c cluster, delay, duration time.Duration) (float64, error) {
	var readings []time.Duration
	for _, wait := range []time.Duration{delay, duration} {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return 0, ctx.Err()
		}
		usage, err := readCPUUsage(c)
		if err != nil {
			return 0, err
		}
		readings = append(readings, usage.servers)
	}
	return (readings[1] - readings[0]).Seconds() / duration.Seconds(), nil
}

// measureWorkload leaves the warm-up out of the throughput and the CPU time, and also the end of the
// run, when only the slowest threads are left. The counts from the metrics cover the whole run,
// because a node at its limit would report them late.
func (r scaleRound) measureWorkload(ctx context.Context, c *rondoCluster, w workload) (scaleRun, error) {
	generator, err := w.newGenerator(r.records())
	if err != nil {
		return scaleRun{}, err
	}
	db, err := newSpreadBinding(c.nodes(), r.opts.threads)
	if err != nil {
		return scaleRun{}, err
	}
	defer db.Close()
	d := driver{generator: generator, db: db, threads: r.nodes * r.opts.threads}
	length := scaleWarmUp + r.opts.scaleDuration

	countsBefore, err := readWorkCounts(ctx, c)
	if err != nil {
		return scaleRun{}, err
	}
	var o outcome
	var cores float64
	work := func() (err error) {
		var load sync.WaitGroup
		load.Go(func() { o = d.closedLoop(ctx, length) })
		cores, err = coresUsed(ctx, c, scaleWarmUp, r.opts.scaleDuration)
		load.Wait()
		return errors.Join(err, ctx.Err())
	}
	if r.opts.profileDir == "" {
		err = work()
	} else {
		name := fmt.Sprintf("%d-nodes-%s-%d", r.nodes, w.name, r.Round)
		err = withProfiles(ctx, c, filepath.Join(r.opts.profileDir, name), length, work)
	}
	if err != nil {
		return scaleRun{}, err
	}
	counts, err := readWorkCounts(ctx, c)
	if err != nil {
		return scaleRun{}, err
	}
	measured := filter(o.succeeded, func(s sample) bool { return s.end >= scaleWarmUp && s.end < length })
	if len(measured) == 0 {
		return scaleRun{}, errors.Join(fmt.Errorf("workload %s: no operation succeeded after the warm-up", w.title), o.firstError)
	}

	rate := float64(len(measured)) / r.opts.scaleDuration.Seconds()
	operations := float64(len(o.succeeded))
	run := scaleRun{
		Nodes:        r.nodes,
		Round:        r.Round,
		Workload:     w.name,
		LimitCores:   r.limitCores,
		OpsPerSecond: roundTo(rate, 1),
		ServerMicros: roundTo(1e6*cores/rate, 1),
		PeerRequests: roundTo(float64(counts.peerRequests-countsBefore.peerRequests)/operations, 2),
		Fsyncs:       roundTo(float64(counts.fsyncs-countsBefore.fsyncs)/operations, 2),
		Failed:       o.failed,
	}
	r.logf("%s  %6.0f ops/s at %.0f%% of the limit; per operation: %.0f µs, %.2f peer requests, %.2f fsyncs", w.title, run.OpsPerSecond, 100*run.limitUsed(), run.ServerMicros, run.PeerRequests, run.Fsyncs)
	r.logFailures(o)
	return run, nil
}

func roundTo(value float64, decimals int) float64 {
	return math.Round(value*math.Pow10(decimals)) / math.Pow10(decimals)
}

// workCounts is what all nodes together have done since they started.
type workCounts struct {
	peerRequests int // of any kind, including those of background work
	fsyncs       int // of journals
}

func readWorkCounts(ctx context.Context, c *rondoCluster) (workCounts, error) {
	totals, err := c.sumMetrics(ctx, "rondo_peer_requests_total", `rondo_store_fsync_seconds_count{file="journal"}`)
	if err != nil {
		return workCounts{}, err
	}
	return workCounts{peerRequests: totals[0], fsyncs: totals[1]}, nil
}

// spreadBinding assigns the same number of threads to each node, over plain HTTP. A single client
// would send all requests to one node. It does not look at keys, as a load balancer would not.
type spreadBinding []rondoBinding

// threadNode is the context key for the index of a thread's node.
type threadNode struct{}

func newSpreadBinding(nodes []node, threadsPerNode int) (spreadBinding, error) {
	var b spreadBinding
	for _, n := range nodes {
		rondo, err := client.New(client.Config{Nodes: []string{n.url}, MaxInFlight: threadsPerNode, DisablePipelining: true})
		if err != nil {
			return nil, err
		}
		b = append(b, rondoBinding{client: rondo.WithoutOverloadRetries()})
	}
	return b, nil
}

func (b spreadBinding) of(ctx context.Context) rondoBinding { return b[ctx.Value(threadNode{}).(int)] }

func (b spreadBinding) Close() error {
	var errs []error
	for _, binding := range b {
		errs = append(errs, binding.Close())
	}
	return errors.Join(errs...)
}

func (b spreadBinding) InitThread(ctx context.Context, id, _ int) context.Context {
	return context.WithValue(ctx, threadNode{}, id%len(b))
}

func (spreadBinding) CleanupThread(context.Context) {}

func (b spreadBinding) Read(ctx context.Context, table, key string, fields []string) (map[string][]byte, error) {
	return b.of(ctx).Read(ctx, table, key, fields)
}

func (b spreadBinding) Scan(ctx context.Context, table, startKey string, count int, fields []string) ([]map[string][]byte, error) {
	return b.of(ctx).Scan(ctx, table, startKey, count, fields)
}

func (b spreadBinding) Update(ctx context.Context, table, key string, fields map[string][]byte) error {
	return b.of(ctx).Update(ctx, table, key, fields)
}

func (b spreadBinding) Insert(ctx context.Context, table, key string, fields map[string][]byte) error {
	return b.of(ctx).Insert(ctx, table, key, fields)
}

func (b spreadBinding) Delete(ctx context.Context, table, key string) error {
	return b.of(ctx).Delete(ctx, table, key)
}
