//go:build system

package faults

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
)

var (
	soakDuration = flag.Duration("soak", 0, "run TestSoak for this long")
	soakOutput   = flag.String("soak-output", "", "directory for the logs, samples and histories of TestSoak (default: its artifact directory)")
)

const (
	// soakRoundTime is how long the load of a round runs, if its faults and ring change end in time.
	soakRoundTime = time.Minute
	// soakMinRounds is enough for every kind of fault and ring change.
	soakMinRounds = 5
	// soakPatience limits every wait for something that must happen. It is generous because other
	// programs may be using the processors.
	soakPatience = 3 * time.Minute
	// soakProfileInterval is the time between two profiles of a node.
	soakProfileInterval = 5 * time.Minute
	// soakTimeout is the timeout of a request.
	soakTimeout = 3 * time.Second
	// soakVolume is the size of the volume that the nodes share. The store scales its memtables and
	// levels to it, so that it goes through a whole cycle of compactions every few minutes. On a large
	// volume, the first cycle would outlast the test, and disk use could only grow.
	soakVolume = "512m"
)

// The buckets. Package verify derives the names of its other buckets from siblingsBucket.
const (
	siblingsBucket = "soak"
	lwwBucket      = "lww"
	tableBucket    = "table"
	archiveBucket  = "archive" // written once, and moved by every ring change
	guestBucket    = "guests"  // for the users that come and go
)

// roundBuckets get new keys in every round, whose names start with roundPrefix.
var roundBuckets = []string{
	siblingsBucket, siblingsBucket + "-counters", siblingsBucket + "-groups", siblingsBucket + "-linearizable",
	lwwBucket, tableBucket,
}

const roundPrefix = "round"

// soak is the state of TestSoak.
type soak struct {
	*cluster // the five members, and the spare node
	net      *network
	output   string // directory
	began    time.Time
	counts   counts

	// The roles of the nodes.
	steady    []*proc.Process // never restarted, because a restart would hide a leak
	restarted []*proc.Process // killed and drained, but keep their data
	replaced  *proc.Process   // loses its data, and is replaced
	spare     *proc.Process   // joins and leaves

	// Only the test's goroutine uses these.
	running        []*proc.Process          // the nodes that run between faults
	ids            map[*proc.Process]string // of the running nodes
	faultsInjected int
	ringStuck      bool // a change has failed, so no other can start

	root     *client.Client // the administrator, through the steady nodes
	app      *client.Client // appUser, through all members, for the whole run
	appUser  *api.User
	reader   *api.User // watches, and takes the backups
	table    *tableClient
	archive  contents // what archiveBucket must contain
	watchers []*bucketWatcher
	samples  *sampler
}

// TestSoak runs mixed workloads under faults and ring changes, for the time given by -soak. It
// works in rounds, each with its own keys and history, so that neither the nodes nor the test have a
// reason to grow. It continues after a failure, so that one run reports everything. docs/testing.md
// describes what it checks.
func TestSoak(t *testing.T) {
	if *soakDuration <= 0 {
		t.Skip("SKIPPED: runs with make soak")
	}
	s := startSoak(t)
	s.createUsers()
	s.createBuckets()

	s.began = time.Now()
	defer s.report()
	stopSampling := s.startSampling()
	defer stopSampling()
	for _, w := range s.watchers {
		defer background(t.Context(), w.run)()
	}
	stopBackups := background(t.Context(), s.backUpPeriodically)
	defer stopBackups()
	defer background(t.Context(), s.checkScheduledBackups)()
	stopGuests := background(t.Context(), s.addAndRemoveUsers)
	defer stopGuests()

	nextProfiles := soakProfileInterval
	for round := 1; round <= soakMinRounds || time.Since(s.began) < *soakDuration; round++ {
		s.deleteEarlierRounds()
		s.runRound(round)
		if elapsed := time.Since(s.began); elapsed >= nextProfiles {
			s.saveProfiles(fmt.Sprintf("%03.0fmin", elapsed.Minutes()))
			nextProfiles += soakProfileInterval
		}
	}
	s.saveProfiles("end")
	stopSampling()
	stopGuests()
	stopBackups()

	s.eventually("the archive is intact", func(ctx context.Context) error {
		return compareBucket(ctx, s.root, archiveBucket, s.archive)
	})
	s.eventually("the replicas are in sync, without hints", func(ctx context.Context) error {
		nodes := s.adminAPIs(s.running)
		return errors.Join(inspect.Equal(ctx, nodes), inspect.NoHints(ctx, nodes))
	})
	s.countNodeMetrics()
	s.restoreLastBackups()
}

// startSoak starts a secured cluster of five nodes.
func startSoak(t *testing.T) *soak {
	needMounts(t)
	volume := mountDir(t)
	mountTmpfs(t, volume, soakVolume)
	network, c := namespaces(t, 6)
	s := &soak{
		cluster:   c,
		net:       network,
		output:    *soakOutput,
		steady:    c.nodes[:2],
		restarted: c.nodes[2:4],
		replaced:  c.nodes[4],
		spare:     c.nodes[5],
		running:   slices.Clone(c.nodes[:5]),
		ids:       map[*proc.Process]string{},
	}
	if s.output == "" {
		s.output = t.ArtifactDir()
	}
	s.must(os.MkdirAll(s.output, 0o755))
	proc.MakeFounders(s.running)
	s.spare.Founders = s.running[0].Founders
	s.must(proc.Secure(c.nodes, filepath.Join(t.TempDir(), "secret")))
	for _, p := range c.nodes {
		p.Data = filepath.Join(volume, p.Name)
		p.Log = filepath.Join(s.output, p.Name+".log")
		// By default, a megabyte of growth would be only two samples in the heap profile.
		p.Env = append(p.Env, "GODEBUG=memprofilerate=16384")
		// The cache must be full before the warm-up ends. The test makes all ring changes itself.
		p.Args = []string{"--cache", "1MiB", "--auto-join", "false", "--auto-replace", "off"}
		p.Args = append(p.Args, "--backup-to", s.scheduledDir(), "--backup-interval", "40s", "--backup-keep", "1h")
	}

	ctx, cancel := context.WithTimeout(t.Context(), soakPatience)
	defer cancel()
	s.must(proc.StartAll(ctx, s.running))
	for _, p := range s.running {
		s.learnID(p)
	}
	s.awaitHealthy()
	s.root = s.connect(nil, s.steady...)
	return s
}

// clientConfig returns the configuration of a client for these nodes. nil is the administrator.
func (s *soak) clientConfig(user *api.User, nodes ...*proc.Process) client.Config {
	config, err := nodes[0].Client()
	assert.NoError(s.t, err)
	config.Timeout = soakTimeout
	for _, p := range nodes[1:] {
		config.Nodes = append(config.Nodes, p.URL())
	}
	if user != nil {
		config.User = user.Name
		config.Password = user.Password
	}
	return config
}

// connect returns a client that is closed when the test ends.
func (s *soak) connect(user *api.User, nodes ...*proc.Process) *client.Client {
	c, err := client.New(s.clientConfig(user, nodes...))
	s.must(err)
	s.t.Cleanup(c.Close)
	return c.WithoutOverloadRetries()
}

// adminAPI returns the administration API of a node.
func (s *soak) adminAPI(p *proc.Process) inspect.Node {
	return inspect.Node{Name: p.Name, URL: p.URL(), As: new(s.clientConfig(nil, p))}
}

func (s *soak) adminAPIs(nodes []*proc.Process) (all []inspect.Node) {
	for _, p := range nodes {
		all = append(all, s.adminAPI(p))
	}
	return all
}

// createUsers creates the users of the workloads, none of which is an administrator.
func (s *soak) createUsers() {
	add := func(name string, grants ...string) (user *api.User) {
		s.until(soakPatience, func(ctx context.Context) (err error) {
			user, err = s.recreateUser(ctx, name, grants...)
			return err
		})
		return user
	}
	grants := []string{"write " + archiveBucket}
	for _, bucket := range roundBuckets {
		grants = append(grants, "write "+bucket)
	}
	s.appUser = add("app", grants...)
	s.reader = add("reader", "read *")
	s.app = s.connect(s.appUser, s.running...)
}

// recreateUser creates a user. It first removes one that an attempt with an unknown outcome has left.
func (s *soak) recreateUser(ctx context.Context, name string, grants ...string) (*api.User, error) {
	_, err := admin.RemoveUser(ctx, s.root, name)
	if err != nil && statusOf(err) != http.StatusNotFound {
		return nil, err
	}
	return admin.AddUser(ctx, s.root, name, api.UserChange{Grants: grants})
}

// statusOf returns the HTTP status in an error, or 0 if there was no response.
func statusOf(err error) int {
	var problem *client.Error
	if !errors.As(err, &problem) {
		return 0
	}
	return problem.Status
}

// createBuckets sets up the buckets and their watchers.
func (s *soak) createBuckets() {
	s.until(soakPatience, func(ctx context.Context) error {
		v, err := verify.New(s.verifyConfig(nil, 0))
		if err != nil {
			return err
		}
		defer v.Close()
		return v.Prepare(ctx)
	})
	for name, settings := range map[string]api.Bucket{
		siblingsBucket: {N: 3, Resolve: "siblings", Index: []string{verify.SearchIndex}},
		lwwBucket:      {N: 3, Resolve: "lww"},
	} {
		s.until(soakPatience, func(ctx context.Context) error {
			_, err := admin.SetBucket(ctx, s.root, name, settings)
			return err
		})
	}
	s.createTable()
	s.fillArchive()
	s.until(soakPatience, func(ctx context.Context) error {
		_, err := admin.SetTransferLimit(ctx, s.root, 128<<10) // so that faults hit ring changes
		return err
	})

	reader := s.connect(s.reader, s.running...)
	for i, bucket := range roundBuckets {
		s.watchers = append(s.watchers, &bucketWatcher{s: s, client: reader.Prefer(i), bucket: bucket, seen: map[api.Key][]api.Value{}})
	}
}

// soakWorkloads are all workloads of package verify, except those that its TxnClients run.
var soakWorkloads = append(verify.Workloads(), verify.Expiring)

// verifyConfig describes the main load of a round. It takes a fraction of one processor.
func (s *soak) verifyConfig(user *api.User, round int) verify.Config {
	config := verify.Config{
		Client:             s.clientConfig(user, s.running...),
		Bucket:             siblingsBucket,
		Run:                fmt.Sprint(roundPrefix, round),
		Seed:               uint64(round),
		Workloads:          soakWorkloads,
		Clients:            11,
		TxnClients:         3,
		Keys:               8,
		Pace:               60 * time.Millisecond,
		Timeout:            soakTimeout,
		ConvergenceTimeout: soakPatience,
		SloppyPercent:      10,
		Batches:            true,
		Search:             true,
	}
	for _, p := range s.running {
		config.Nodes = append(config.Nodes, p.URL())
		config.Names = append(config.Names, p.Name)
	}
	return config
}

// runRound runs the workloads during a ring change and faults, and checks the results.
func (s *soak) runRound(round int) {
	change := soakRingChanges[(round-1)%len(soakRingChanges)]
	if s.ringStuck {
		change = noChange
	}
	if change == join {
		s.startEmpty(s.spare)
		s.running = append(s.running, s.spare)
		s.awaitHealthy()
	}

	config := s.verifyConfig(s.appUser, round)
	v, err := verify.New(config)
	s.must(err)
	defer v.Close()
	s.until(soakPatience, v.Prepare)
	stopLoad := background(s.t.Context(), func(ctx context.Context) {
		if err := v.GenerateLoad(ctx); err != nil {
			s.failf("round %d: %v", round, err)
		}
	})
	defer stopLoad()
	writers := s.newOverwriters(config.Run)
	stopWriters := background(s.t.Context(), func(ctx context.Context) {
		var group sync.WaitGroup
		for _, w := range writers {
			group.Go(func() { w.run(ctx) })
		}
		group.Wait()
	})
	defer stopWriters()

	s.disturb(change, min(soakRoundTime, *soakDuration/(2*soakMinRounds)))
	stopLoad()
	stopWriters()

	result, err := v.Finish(s.t.Context())
	s.must(err)
	s.judge(round, result)
	isConclusive := len(result.Problems) == 0
	for _, w := range writers {
		written := w.finish()
		s.reportViolations(fmt.Sprintf("round-%d-%s", round, w.bucket), written)
		if len(written.Problems) > 0 {
			s.logf("round %d has no verdict for %s: %q", round, w.bucket, written.Problems)
			isConclusive = false
		}
	}
	if !isConclusive {
		s.counts.add("rounds without a verdict", 1)
	}
	s.checkWatchers()
	s.checkIndex()
	if change == leave && !s.ringStuck {
		s.check(s.spare.Stop(soakPatience))
		s.running = s.others(s.spare)
	}
	s.counts.add("rounds", 1)
	outcomes := result.Summary.All
	s.logf("round %d: %s; %d served, %d failed, %d unknown; %s", round, result.Verdict(), outcomes.OK, outcomes.Fail, outcomes.Unknown, s.samples.latest(s.steady[0]))
}

// judge reports what the checker has found in a round, and counts the operations.
func (s *soak) judge(round int, result *verify.Result) {
	for _, op := range result.History {
		if op.Final {
			continue
		}
		s.counts.add("operations checked", 1)
		if op.WasServed() {
			workload := strings.Split(op.Key, "-")[1] // a key starts with RUN-WORKLOAD-
			s.counts.add("operations served", 1)
			s.counts.add("served: "+workload, 1)
		}
	}

	name := fmt.Sprint("round-", round)
	s.reportViolations(name, result)
	if len(result.Unconverged)+len(result.NotRead) > 0 {
		s.failf("round %d: not converged: %q; not read: %q", round, result.Unconverged, result.NotRead)
		s.saveHistory(name, result.History)
	}
}

// reportViolations fails the test and saves the history if the checker has found violations in it.
func (s *soak) reportViolations(name string, result *verify.Result) {
	violations := result.Report.Violations
	s.counts.add("violations", len(violations))
	if len(violations) == 0 {
		return
	}
	s.saveHistory(name, result.History)
	for _, v := range violations[:min(3, len(violations))] {
		v.Ops = check.Shrink(result.History, v)
		s.failf("%s, one of %d violations: %v", name, len(violations), v)
	}
}

// saveHistory writes a history for "rondo verify --check".
func (s *soak) saveHistory(name string, history []check.Op) {
	s.check(saveHistory(filepath.Join(s.output, name+".jsonl"), history))
}

// deleteEarlierRounds deletes the keys of earlier rounds, which keeps the amount of data constant.
func (s *soak) deleteEarlierRounds() {
	for _, bucket := range roundBuckets {
		s.eventually("the old keys of "+bucket+" are deleted", func(ctx context.Context) error {
			return admin.DeleteByPrefix(ctx, s.app, bucket, roundPrefix, "", func(api.BulkDeleteProgress) {})
		})
	}
}

// eventually is like cluster.until, but lets the test continue after a failure, and may be called
// from any goroutine. It reports whether the condition came to hold.
func (s *soak) eventually(what string, condition func(ctx context.Context) error) bool {
	err := poll.WaitContext(s.t.Context(), soakPatience, 500*time.Millisecond, condition)
	if err != nil && s.t.Context().Err() == nil {
		s.failf("want that %s: %v", what, err)
	}
	return err == nil
}

// check fails the test on an error, but lets it continue.
func (s *soak) check(err error) {
	s.t.Helper()
	if err != nil {
		s.failf("%v", err)
	}
}

// failf fails the test, but lets it continue.
func (s *soak) failf(format string, args ...any) {
	s.t.Helper()
	s.counts.add("failures", 1)
	s.logf("FAILURE: "+format, args...)
	s.t.Fail()
}

// logf logs a line with the time of day, which the logs of the nodes also have.
func (s *soak) logf(format string, args ...any) {
	s.t.Helper()
	s.t.Log(time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}
