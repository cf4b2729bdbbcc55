package provision

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

const (
	pollInterval = 100 * time.Millisecond // while the node waits for its cluster
	maxBackoff   = 5 * time.Second        // after a failed attempt
	stepTimeout  = 10 * time.Second       // for one bucket, or one change of the ledger
)

var (
	errNotInCluster = errors.New("waiting for the cluster")
	errNothingToDo  = errors.New("nothing to do") // ends a change without a proposal
)

// Membership is this node's view of the cluster.
type Membership interface {
	// Layout returns the current layout, or nil if there is none yet.
	Layout() *ring.Layout
	// Ready reports whether this node is a member, and can reach enough others.
	Ready() (ok bool, reason string)
}

// Agreement is the consensus on the layout. *topology.Manager implements and documents it.
type Agreement interface {
	ChangeParts(ctx context.Context, change func(current *ring.Layout) (map[ring.Part][]byte, error)) error
	AwaitLayoutPropagation(ctx context.Context) (unreachable []string)
	AnyNodeEverStoredBucket(ctx context.Context, id string) (held bool, unreachable []string)
}

// Config configures a Provisioner. All fields are required.
type Config struct {
	Spec       *Spec
	Membership Membership
	Agreement  Agreement
	Buckets    *bucket.Registry
	Logger     *slog.Logger
}

// Provisioner applies a Spec to the cluster. It is safe for concurrent use.
type Provisioner struct {
	config  Config
	waiting atomic.Pointer[string] // why the Spec has not been applied yet; nil once it has
}

// New returns a provisioner. It starts nothing.
func New(config Config) *Provisioner {
	p := &Provisioner{config: config}
	if len(config.Spec.buckets) > 0 || config.Spec.HasUsers() {
		p.waiting.Store(new("provisioning buckets and users"))
	}
	return p
}

// Ready reports whether the Spec has been applied, and if not, why. It never blocks.
func (p *Provisioner) Ready() (ok bool, reason string) {
	if reason := p.waiting.Load(); reason != nil {
		return false, *reason
	}
	return true, ""
}

// IsPending reports whether a bucket is yet to be created. Requests for its keys must be refused until
// then, because the first write would make its default settings permanent. It is cheap once Ready.
func (p *Provisioner) IsPending(name string) bool {
	if p.waiting.Load() == nil {
		return false
	}
	if _, declared := p.config.Spec.buckets[name]; !declared {
		return false
	}
	return !errors.Is(p.checkUncreated(name), errNothingToDo)
}

// Run applies the Spec, and returns when it has succeeded or ctx ends.
func (p *Provisioner) Run(ctx context.Context) {
	backoff := pacing.Backoff{Initial: pollInterval, Max: maxBackoff}
	for p.waiting.Load() != nil {
		err := p.apply(ctx)
		if err == nil {
			p.waiting.Store(nil)
			return
		}
		if ctx.Err() != nil {
			return
		}
		pause := pollInterval
		if !errors.Is(err, errNotInCluster) {
			// /readyz is public, so only the log names buckets and users.
			p.waiting.Store(new("provisioning buckets and users has failed and is being retried: see the log"))
			p.config.Logger.Warn("cannot provision buckets and users; retrying", "error", err)
			pause = backoff.Next()
		}
		if pacing.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// apply makes one attempt. It continues where any earlier one has stopped, on whichever node.
func (p *Provisioner) apply(ctx context.Context) error {
	applied, err := p.currentLedger()
	if err != nil {
		return err
	}
	if applied.covers(p.config.Spec) {
		return p.logDifferences()
	}
	if ready, _ := p.config.Membership.Ready(); !ready {
		return errNotInCluster
	}

	if err := p.updateLedger(ctx, p.recordBuckets); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(p.config.Spec.buckets)) {
		if err := p.createBucket(ctx, name); err != nil && !errors.Is(err, errNothingToDo) {
			return fmt.Errorf("bucket %s: %w", name, err)
		}
	}
	if err := p.updateLedger(ctx, p.completeBucketsAndAddUsers); err != nil {
		return err
	}
	p.config.Agreement.AwaitLayoutPropagation(ctx)

	for _, user := range p.config.Spec.users.Users() {
		if grants := applied.newGrants(user); len(grants) > 0 {
			p.config.Logger.Info("recorded the grants of a user as provisioned", "user", user.Name, "grants", fmt.Sprint(grants))
		}
	}
	return p.logDifferences()
}

func (p *Provisioner) currentLedger() (*ledger, error) {
	layout := p.config.Membership.Layout()
	if layout == nil {
		return nil, errNotInCluster
	}
	return readLedger(layout)
}

// updateLedger changes the ledger and the users in one agreement. update modifies the former, and
// returns the latter. If the ledger stays the same, nothing is proposed.
func (p *Provisioner) updateLedger(ctx context.Context, update func(*ledger, *auth.List) (*auth.List, error)) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	err := p.config.Agreement.ChangeParts(ctx, func(layout *ring.Layout) (map[ring.Part][]byte, error) {
		applied, err := readLedger(layout)
		if err != nil {
			return nil, err
		}
		users, err := auth.Decode(layout.Part(ring.Users))
		if err != nil {
			return nil, err
		}
		users, err = update(applied, users)
		if err != nil {
			return nil, err
		}

		encoded, err := json.Marshal(applied)
		if err != nil {
			return nil, err
		}
		if bytes.Equal(encoded, layout.Part(ring.Provisioned)) {
			return nil, errNothingToDo
		}
		return map[ring.Part][]byte{ring.Provisioned: encoded, ring.Users: users.Encode()}, nil
	})
	if errors.Is(err, errNothingToDo) {
		return nil
	}
	return err
}

// recordBuckets gives each declared bucket a record.
func (p *Provisioner) recordBuckets(applied *ledger, users *auth.List) (*auth.List, error) {
	for name := range p.config.Spec.buckets {
		if _, recorded := applied.Buckets[name]; !recorded {
			applied.Buckets[name] = bucketRecord{Generation: p.config.Buckets.Entry(name).Generations.Current}
		}
	}
	return users, nil
}

func (p *Provisioner) completeBucketsAndAddUsers(applied *ledger, users *auth.List) (*auth.List, error) {
	for name := range p.config.Spec.buckets {
		applied.Buckets[name] = bucketRecord{Done: true}
	}
	for _, declared := range p.config.Spec.users.Users() {
		var err error
		users, err = applied.applyUser(users, declared)
		if err != nil {
			return nil, err
		}
	}
	return users, nil
}

// createBucket gives a bucket its declared settings, or returns errNothingToDo.
func (p *Provisioner) createBucket(ctx context.Context, name string) error {
	if err := p.checkUncreated(name); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	id, _ := p.config.Buckets.Resolve(name)
	if held, _ := p.config.Agreement.AnyNodeEverStoredBucket(ctx, id); held {
		return errNothingToDo // a write has created it, and resolve=lww would discard its siblings
	}

	// The check sees the layout on which the proposal is based, or a newer one, in which case the
	// proposal loses.
	err := p.config.Buckets.Update(ctx, name, func(request.Bucket) (request.Bucket, error) {
		return p.config.Spec.buckets[name], p.checkUncreated(name)
	})
	if err != nil {
		return err
	}
	p.config.Logger.Info("provisioned a bucket", "bucket", name)
	return nil
}

// checkUncreated returns errNothingToDo if a bucket has settings, has been provisioned, or has been
// dropped since its record was written.
func (p *Provisioner) checkUncreated(name string) error {
	applied, err := p.currentLedger()
	if err != nil {
		return err
	}
	record, recorded := applied.Buckets[name]
	entry := p.config.Buckets.Entry(name)
	wasDropped := recorded && record.Generation != entry.Generations.Current
	if record.Done || wasDropped || !entry.UsesDefaults {
		return errNothingToDo
	}
	return nil
}

// logDifferences warns of each declaration that is not in effect, so that none is ignored silently.
func (p *Provisioner) logDifferences() error {
	log := p.config.Logger
	for name, declared := range p.config.Spec.buckets {
		if p.config.Buckets.Entry(name).Settings != declared {
			log.Warn("a bucket was dropped or differs from --provision-file, and stays as it is: update the file, or use PATCH /v1/buckets/BUCKET", "bucket", name)
		}
	}

	users, err := auth.Decode(p.config.Membership.Layout().Part(ring.Users))
	if err != nil {
		return err
	}
	for _, declared := range p.config.Spec.users.Users() {
		current, exists := users.User(declared.Name)
		if !exists {
			log.Warn("a provisioned user was removed, and is not created again: remove it from the node's settings, or use POST /v1/users/NAME", "user", declared.Name)
			continue
		}
		if current.PasswordHash() != declared.PasswordHash() {
			log.Warn("a user's password differs from the password file, and stays as it is: to change it, use PUT /v1/users/NAME/password", "user", declared.Name)
		}
		if !slices.Equal(current.Grants, declared.Grants) {
			log.Warn("a user's grants differ from --provision-file, and stay as they are: update the file, or use PUT /v1/users/NAME", "user", declared.Name)
		}
	}
	return nil
}
