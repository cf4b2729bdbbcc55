package jobs

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

const (
	// operationTimeout limits one operation on the location. It exceeds the retries of the S3 store,
	// whose errors say more.
	operationTimeout = 10 * time.Minute

	// maxOperations limits the threads that a hung file system can block.
	maxOperations = 32
)

var errLocationHangs = fmt.Errorf("the backup location has not responded for %v", operationTimeout)

// guardedStore makes a store obey contexts, which file systems do not. It starts no operation after the
// context has ended, so a runner that has lost its lease stops writing and pruning. It abandons an
// operation that hangs, so the job can fail or be cancelled, and the node can shut down.
type guardedStore struct {
	store store.Store
	slots chan struct{} // one element for each operation in progress, even an abandoned one
}

func newGuardedStore(s store.Store) guardedStore {
	return guardedStore{store: s, slots: make(chan struct{}, maxOperations)}
}

func (g guardedStore) Put(ctx context.Context, name string, data []byte) error {
	_, err := guard(ctx, g.slots, func(ctx context.Context) (any, error) { return nil, g.store.Put(ctx, name, data) })
	return err
}

func (g guardedStore) Get(ctx context.Context, name string) ([]byte, error) {
	return guard(ctx, g.slots, func(ctx context.Context) ([]byte, error) { return g.store.Get(ctx, name) })
}

func (g guardedStore) List(ctx context.Context, dir string) ([]store.File, error) {
	return guard(ctx, g.slots, func(ctx context.Context) ([]store.File, error) { return g.store.List(ctx, dir) })
}

func (g guardedStore) Remove(ctx context.Context, name string) error {
	_, err := guard(ctx, g.slots, func(ctx context.Context) (any, error) { return nil, g.store.Remove(ctx, name) })
	return err
}

// guard runs an operation in a goroutine of its own, and waits until it returns or its time is up.
func guard[T any](ctx context.Context, slots chan struct{}, operation func(context.Context) (T, error)) (T, error) {
	var zero T
	ctx, cancel := context.WithTimeoutCause(ctx, operationTimeout, errLocationHangs)
	defer cancel()
	select {
	case slots <- struct{}{}:
	case <-ctx.Done():
		return zero, context.Cause(ctx)
	}

	var value T
	done := make(chan error, 1)
	go func() {
		err := context.Cause(ctx)
		if err == nil {
			value, err = operation(ctx)
		}
		<-slots
		done <- err
	}()
	select {
	case err := <-done:
		return value, err
	case <-ctx.Done():
		return zero, context.Cause(ctx)
	}
}

// A probe is a file that the runner writes and the other nodes look for.
const (
	probeDir = "probes"

	// probeAttempts gives a network file system a few seconds to show a new file on other machines.
	probeAttempts = 4
)

var (
	probeName = regexp.MustCompile(`^probes/rondo-[A-Z2-7]{26,}$`)

	// probeMethod takes the name of a probe, and reports whether the node's location lacks it.
	probeMethod = rpc.Method[string, bool]{ID: rpc.BackupProbe, Timeout: 5 * time.Second}
)

// checkShared fails if another live node has a different location. Backups would otherwise be scattered
// over the nodes' disks, and be lost with them.
func (r *runner) checkShared(ctx context.Context) error {
	m := r.manager
	probe := probeDir + "/rondo-" + rand.Text()
	if err := m.location.Put(ctx, probe, []byte(r.job.ID)); err != nil {
		return fmt.Errorf("%s cannot write to %s: %w", m.config.Name, m.config.Location, err)
	}

	lacking := r.nodesLacking(ctx, probe)
	for attempt := 1; len(lacking) > 0 && attempt < probeAttempts; attempt++ {
		if err := pacing.Sleep(ctx, time.Second); err != nil {
			return err
		}
		lacking = r.nodesLacking(ctx, probe)
	}
	// Credentials that cannot delete are enough for backups that are never pruned.
	if err := m.removeProbes(ctx); err != nil && ctx.Err() == nil {
		r.warn(fmt.Sprintf("cannot remove the test files in %s/: %v", probeDir, err))
	}
	if len(lacking) > 0 {
		return fmt.Errorf("the nodes do not share %s: %s cannot see a file that %s wrote there; give all nodes the same --backup-to (RONDO_BACKUP_TO), in S3 or on a shared volume", m.config.Location, humanize.AndList(lacking), m.config.Name)
	}
	return nil
}

// nodesLacking returns the names of the nodes that cannot find a probe.
func (r *runner) nodesLacking(ctx context.Context, probe string) (names []string) {
	config := &r.manager.config
	for _, result := range probeMethod.Survey(ctx, config.RPC, config.Nodes(), probe) {
		switch {
		case result.Err == nil && result.Response:
			names = append(names, result.Node.Name)
		case result.Err != nil && result.Node.Alive && ctx.Err() == nil:
			r.warn(fmt.Sprintf("%s has not confirmed that it can read the backups: %v", result.Node.Name, result.Err))
		}
	}
	return names
}

func (m *Manager) handleProbe(ctx context.Context, _ ring.NodeID, probe string) (isLacking bool, err error) {
	if !probeName.MatchString(probe) {
		return false, fmt.Errorf("%.60q is not the name of a probe", probe)
	}
	if m.location == nil {
		return false, nil // this node never runs a job
	}
	ctx, cancel := context.WithTimeout(ctx, probeMethod.Timeout)
	defer cancel()
	_, err = m.location.Get(ctx, probe)
	if errors.Is(err, store.ErrNotFound) {
		return true, nil
	}
	return false, err
}

// removeProbes removes all probes, including those that killed runners have left.
func (m *Manager) removeProbes(ctx context.Context) error {
	files, err := m.location.List(ctx, probeDir)
	if err != nil {
		return err
	}
	for _, file := range files {
		if !probeName.MatchString(file.Name) {
			continue
		}
		if err := m.location.Remove(ctx, file.Name); err != nil {
			return err
		}
	}
	return nil
}
