package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/lab/wan"
)

const (
	// minSlice bounds -slice and -scale, so that even the slowest request fits in a turn.
	minSlice = 200 * time.Millisecond

	// settleLimit is how long a cluster may take to become idle after a load. Work that is still left
	// then slows down its own measurement.
	settleLimit = 20 * time.Second
)

// layout describes a pair. Consecutive parts with the same layout share it, and its data sets.
type layout struct {
	name      string
	roundTrip time.Duration // between the nodes; 0 = no delay
	memoryMiB int           // limit of each node; 0 = none
}

// benchmark holds the pair of the current part.
type benchmark struct {
	options
	pair *pair // nil if there is none
}

// usePair returns the current pair if it has that layout, and otherwise replaces it.
func (b *benchmark) usePair(ctx context.Context, l layout) (*pair, error) {
	if b.pair != nil && b.pair.layout == l {
		return b.pair, nil
	}
	if err := b.closePair(); err != nil {
		return nil, err
	}
	b.pair = &pair{options: b.options, layout: l, created: map[string]bool{}}
	return b.pair, b.pair.start(ctx)
}

func (b *benchmark) closePair() error {
	if b.pair == nil {
		return nil
	}
	var errs []error
	for _, cleanup := range slices.Backward(b.pair.cleanups) {
		errs = append(errs, cleanup())
	}
	b.pair = nil
	return errors.Join(errs...)
}

// pair is a cluster of each system. A cluster is paused outside of its turns, so that it neither
// disturbs the other nor gets unmeasured time for its compactions and garbage collections.
type pair struct {
	options
	layout   layout
	rondo    *rondoCluster
	etcd     *etcdCluster
	created  map[string]bool // by the name of the data set
	pinner   *pinner         // nil without -pin, and under a memory limit
	cleanups []func() error  // undo start, also if it has failed
}

func (p *pair) start(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "rondo-ycsb-")
	if err != nil {
		return err
	}
	p.cleanups = append(p.cleanups, func() error { return os.RemoveAll(dir) })

	rondoSite, err := p.newSite(p.rondoBinary, filepath.Join(dir, "rondo"))
	if err != nil {
		return err
	}
	p.rondo, err = startRondo(ctx, rondoSite)
	if err != nil {
		return fmt.Errorf("start Rondo: %w", err)
	}
	p.cleanups = append(p.cleanups, p.rondo.stop)

	etcdSite, err := p.newSite(p.etcdBinary, filepath.Join(dir, "etcd"))
	if err != nil {
		return err
	}
	p.etcd, err = startEtcd(ctx, etcdSite)
	if err != nil {
		return fmt.Errorf("start etcd: %w", err)
	}
	p.cleanups = append(p.cleanups, p.etcd.stop)

	if p.pin && p.layout.memoryMiB == 0 {
		p.pinner = startPinner(filepath.Join(rondoSite.dir, rondoDataFiles), filepath.Join(etcdSite.dir, etcdDataFiles))
		p.cleanups = append(p.cleanups, p.pinner.stop)
	}
	return errors.Join(signalNodes(p.rondo, syscall.SIGSTOP), signalNodes(p.etcd, syscall.SIGSTOP))
}

func (p *pair) newSite(binary, dir string) (s site, err error) {
	s.dir = dir
	s.binary, err = filepath.Abs(binary)
	if err != nil {
		return s, err
	}
	if p.layout.roundTrip > 0 {
		s.link = wan.New(p.layout.roundTrip)
		p.cleanups = append(p.cleanups, func() error {
			s.link.Close()
			return nil
		})
	}
	if p.layout.memoryMiB > 0 {
		s.containers, err = newContainers(p.layout.memoryMiB)
		if err != nil {
			return s, err
		}
		p.cleanups = append(p.cleanups, s.containers.remove)
	}
	return s, os.Mkdir(dir, 0o755)
}

// during resumes the cluster of a system for as long as work takes.
func (p *pair) during(s system, work func(cluster) error) error {
	var c cluster = p.rondo
	if s == systemEtcd {
		c = p.etcd
	}
	err := signalNodes(c, syscall.SIGCONT)
	if err == nil {
		err = errors.Join(work(c), signalNodes(c, syscall.SIGSTOP))
	}
	if err == nil && p.pinner != nil {
		err = p.pinner.err()
	}
	if err != nil {
		return fmt.Errorf("%v: %w", s, err)
	}
	return nil
}

// scenario is a workload on which the systems are compared.
type scenario struct {
	title   string
	set     *dataSet
	clients []clientKind
	threads int
	metric  metric
	// newSource is called once for each system, whose turns and clients continue the same requests.
	newSource func(*dataSet) (source, error)
	pace      pace
}

// pace says when the requests of a turn are due.
type pace struct {
	warmUp func(context.Context, driver) outcome // nil = none
	drive  func(context.Context, driver) outcome
}

// duration returns a multiple of -slice.
func (o options) duration(slices float64) time.Duration {
	return max(time.Duration(float64(o.slice)*o.scale*slices), minSlice)
}

// fullSpeed returns a closed loop, whose warm-up and measurement take multiples of -slice.
func (o options) fullSpeed(warmUp, measured float64) pace {
	return pace{
		warmUp: func(ctx context.Context, d driver) outcome { return d.run(ctx, backToBack(o.duration(warmUp))) },
		drive:  func(ctx context.Context, d driver) outcome { return d.run(ctx, backToBack(o.duration(measured))) },
	}
}

// turns holds the outcome of each round, for each system.
type turns [2][]outcome

// compare loads what the scenarios need, and returns a row for each scenario and client.
func (p *pair) compare(ctx context.Context, scenarios ...scenario) ([]row, error) {
	var rows []row
	for _, s := range scenarios {
		if err := p.ensureLoaded(ctx, s.set); err != nil {
			return nil, err
		}
		byClient, err := p.alternate(ctx, s, 0, p.rounds)
		if err != nil {
			return nil, err
		}
		rows = append(rows, s.rows(byClient)...)
	}
	return rows, nil
}

func (s scenario) rows(byClient map[clientKind]turns) []row {
	var rows []row
	for _, kind := range s.clients {
		rows = append(rows, s.metric.row(s.title, kind, byClient[kind]))
	}
	return rows
}

// alternate measures count rounds, of which the first has the given index. The order of systems and
// clients reverses from round to round, so that a machine whose speed drifts favors none.
func (p *pair) alternate(ctx context.Context, s scenario, first, count int) (map[clientKind]turns, error) {
	log.Printf("  %s (%s)", s.title, s.set.name)
	var sources [2]source
	for i := range sources {
		var err error
		sources[i], err = s.newSource(s.set)
		if err != nil {
			return nil, err
		}
	}

	byClient := map[clientKind]turns{}
	for round := first; round < first+count; round++ {
		for _, kind := range inOrderOf(round, s.clients...) {
			measured := byClient[kind]
			for _, sys := range inOrderOf(round, systemRondo, systemEtcd) {
				err := p.during(sys, func(c cluster) error {
					d := driver{source: sources[sys], db: c.binding(kind, s.set), threads: s.threads}
					measure := func() error {
						o, err := measureTurn(ctx, c, d, s.pace)
						measured[sys] = append(measured[sys], o)
						return err
					}
					if p.profileDir == "" || sys != systemRondo || round > 0 {
						return measure()
					}
					name := strings.ReplaceAll(fmt.Sprintf("%s-%s-%s", s.set.name, s.title, kind), " ", "_")
					return withProfiles(ctx, c, filepath.Join(p.profileDir, name), p.duration(1), measure)
				})
				if err != nil {
					return nil, fmt.Errorf("%s, %s client: %w", s.title, kind, err)
				}
			}
			byClient[kind] = measured
		}
	}
	return byClient, nil
}

// inOrderOf returns the elements, in reverse for an odd round.
func inOrderOf[T any](round int, elements ...T) []T {
	ordered := slices.Clone(elements)
	if round%2 == 1 {
		slices.Reverse(ordered)
	}
	return ordered
}

// measureTurn fails if no request succeeds, or a node has ended.
func measureTurn(ctx context.Context, c cluster, d driver, pace pace) (outcome, error) {
	var warm outcome
	if pace.warmUp != nil {
		warm = pace.warmUp(ctx, d)
	}
	before, err := readCPUUsage(c)
	if err != nil {
		return outcome{}, err
	}
	o := pace.drive(ctx, d)
	after, err := readCPUUsage(c)
	if err := errors.Join(err, ctx.Err()); err != nil {
		return outcome{}, err
	}
	o.cpu = cpuUsage{servers: after.servers - before.servers, client: after.client - before.client}
	o.addFailures(warm)
	if len(o.latencies) == 0 {
		return outcome{}, fmt.Errorf("every request failed, the first with: %w", o.firstError)
	}
	if o.failed > 0 {
		log.Printf("    %d requests failed, the first with: %v", o.failed, o.firstError)
	}
	o.residentMiB, err = largestResidentMiB(c)
	return o, err
}

// createEmpty creates a data set without its records.
func (p *pair) createEmpty(ctx context.Context, set *dataSet) error {
	p.created[set.name] = true
	return p.during(systemRondo, func(cluster) error { return p.rondo.createBucket(ctx, set) })
}

// load creates a data set, and fills it with total requests. The rounds, which are given as for
// alternate, and the clients get equal shares of them.
func (p *pair) load(ctx context.Context, s scenario, total, first, count int) (map[clientKind]turns, error) {
	if err := p.createEmpty(ctx, s.set); err != nil {
		return nil, err
	}
	shares := count * len(s.clients)
	if total%shares != 0 {
		return nil, fmt.Errorf("%d requests cannot be divided into %d turns", total, shares)
	}
	s.pace = pace{drive: func(ctx context.Context, d driver) outcome { return d.run(ctx, times(total/shares)) }}
	byClient, err := p.alternate(ctx, s, first, count)
	if err != nil {
		return nil, err
	}
	for _, measured := range byClient {
		if all := pool(slices.Concat(measured[:]...)); all.failed > 0 {
			return nil, fmt.Errorf("load %s: %d requests failed, the first with: %w", s.set.name, all.failed, all.firstError)
		}
	}
	return byClient, nil
}

// measureLoad is load with all rounds. It then lets the clusters finish their background work.
func (p *pair) measureLoad(ctx context.Context, s scenario, total int) ([]row, error) {
	byClient, err := p.load(ctx, s, total, 0, p.rounds)
	if err != nil {
		return nil, err
	}
	return s.rows(byClient), p.settle(ctx)
}

// ensureLoaded loads a data set in batches, unless the pair has it already.
func (p *pair) ensureLoaded(ctx context.Context, set *dataSet) error {
	if p.created[set.name] {
		return nil
	}
	if _, err := p.load(ctx, bulkLoad(set, goClient), set.batches(), 0, 1); err != nil {
		return err
	}
	return p.settle(ctx)
}

func (p *pair) settle(ctx context.Context) error {
	limit := time.Duration(float64(settleLimit) * p.scale)
	wait := func(c cluster) error { return settle(ctx, c, limit) }
	return errors.Join(p.during(systemRondo, wait), p.during(systemEtcd, wait))
}
