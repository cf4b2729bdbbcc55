package provision

import (
	"context"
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
	readyAfter   = 15 * time.Second       // of failed attempts, the node serves without what is missing
)

var (
	errNotInCluster = errors.New("waiting for the cluster")
	errNothingToDo  = errors.New("nothing to do") // ends a change without a proposal
	errInvalidEntry = errors.New("its entry is invalid")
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
}

// Config configures a Provisioner. All fields are required.
type Config struct {
	Spec       *Spec
	Self       ring.NodeID
	Membership Membership
	Agreement  Agreement
	Buckets    *bucket.Registry
	Logger     *slog.Logger
}

// Provisioner applies a Spec to the cluster. It is safe for concurrent use.
type Provisioner struct {
	config   Config
	ready    atomic.Bool              // the node no longer waits for provisioning
	done     atomic.Bool              // every entry has been applied
	failures atomic.Pointer[[]string] // of the last attempt

	loggedDifferences bool // used only by Run
}

// New returns a provisioner. It starts nothing.
func New(config Config) *Provisioner {
	p := &Provisioner{config: config}
	isEmpty := !config.Spec.hasFile && !config.Spec.hasAdminFile
	p.ready.Store(isEmpty)
	p.done.Store(isEmpty)
	p.failures.Store(new([]string))
	return p
}

// Ready reports whether every entry has been applied or skipped, and if not, why. It never blocks.
func (p *Provisioner) Ready() (ok bool, reason string) {
	if !p.ready.Load() {
		return false, "provisioning buckets and users"
	}
	return true, ""
}

// Warnings describes each entry that is skipped, and what to do about it. It never blocks.
func (p *Provisioner) Warnings() []string {
	var warnings []string
	for _, err := range p.config.Spec.invalid {
		warnings = append(warnings, fmt.Sprintf("an entry of the provisioning file is skipped: %v; correct it, and restart the node", err))
	}
	if !p.ready.Load() {
		return warnings
	}
	return append(warnings, *p.failures.Load()...)
}

// IsPending reports whether a bucket is yet to be created. Requests for its keys must be refused until
// then, because the first write would make its default settings permanent. It is cheap for a bucket
// that has settings, and for all buckets once nothing is left to apply.
func (p *Provisioner) IsPending(name string) bool {
	if p.done.Load() {
		return false
	}
	if _, declared := p.config.Spec.buckets[name]; !declared || !p.config.Buckets.Entry(name).UsesDefaults {
		return false
	}
	return !errors.Is(p.checkUncreated(name), errNothingToDo)
}

// Run applies the Spec until ctx ends. It keeps trying the entries that it has skipped, because an operator
// may remove the obstacle with the API. It also follows the layout, because some edits wait for other members.
func (p *Provisioner) Run(ctx context.Context) {
	if p.done.Load() {
		return // the node has no files
	}
	for _, err := range p.config.Spec.invalid {
		p.config.Logger.Warn("skipping an invalid entry of the provisioning file", "error", err)
	}
	backoff := pacing.Backoff{Initial: pollInterval, Max: maxBackoff}
	inClusterSince := time.Now()
	var settled *ring.Layout // under this one, nothing was left to apply
	for {
		layout := p.config.Membership.Layout()
		var failures []string
		var err error
		if layout == nil || layout != settled {
			failures, err = p.apply(ctx)
		}
		if ctx.Err() != nil {
			return
		}
		pause := pollInterval
		switch {
		case errors.Is(err, errNotInCluster):
			inClusterSince = time.Now()
			if p.ready.Load() {
				pause = maxBackoff
			}
		case err != nil:
			p.recordFailures([]string{fmt.Sprintf("cannot provision buckets and users: %v", err)})
			p.ready.CompareAndSwap(false, time.Since(inClusterSince) >= readyAfter)
			pause = backoff.Next()
		default:
			p.recordFailures(failures)
			p.ready.Store(true)
			if len(failures) == 0 {
				p.done.Store(true)
				settled = layout
			}
			pause = maxBackoff
		}
		if pacing.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// recordFailures saves the failures of an attempt for Warnings, and logs the new ones.
func (p *Provisioner) recordFailures(failures []string) {
	previous := *p.failures.Swap(&failures)
	for _, failure := range failures {
		if !slices.Contains(previous, failure) {
			p.config.Logger.Warn("provisioning is incomplete; retrying", "reason", failure)
		}
	}
}

// apply makes one attempt, and describes the entries that it has skipped. It continues where any
// earlier attempt has stopped, on whichever node.
func (p *Provisioner) apply(ctx context.Context) (failures []string, err error) {
	if p.config.Membership.Layout() == nil {
		return nil, errNotInCluster
	}
	if _, err := p.updateLedger(ctx, p.recordBuckets); err != nil {
		return nil, err
	}

	var existing []string
	for _, name := range slices.Sorted(maps.Keys(p.config.Spec.buckets)) {
		err := p.createBucket(ctx, name)
		switch {
		case err == nil || errors.Is(err, errNothingToDo):
			existing = append(existing, name)
		case errors.Is(err, errInvalidEntry) || p.ready.Load():
			failures = append(failures, fmt.Sprintf("bucket %s is not provisioned: %v; requests for its keys are refused until it has settings, from the file or from PATCH /v1/buckets/%s", name, err, name))
		default:
			return nil, fmt.Errorf("bucket %s: %w", name, err) // probably temporary, so its users wait
		}
	}

	outcomes := map[string]error{} // of editBucket
	for _, name := range existing {
		err := p.editBucket(ctx, name)
		if errors.Is(err, errNotInCluster) {
			return nil, err
		}
		if err != nil && !errors.Is(err, errNothingToDo) {
			failures = append(failures, fmt.Sprintf("bucket %s does not have the settings of its entry: %v; if that is permanent, undo the edit and restart the node", name, err))
		}
		outcomes[name] = err
	}

	var before, after *auth.List
	var refusedUsers []string
	unreachable, err := p.updateLedger(ctx, func(applied *ledger, users *auth.List) (_ *auth.List, err error) {
		before = users
		e := p.newEdit(applied)
		after, refusedUsers, err = p.applyUsers(applied, users, e)
		p.recordBucketEdits(applied, e, outcomes)
		applied.edits.record(applied.layout, p.config.Self, e)
		return after, err
	})
	if err != nil {
		return nil, err
	}
	p.logChangedUsers(before, after, unreachable)
	return append(failures, refusedUsers...), p.logDifferences()
}

// newEdit compares the Spec with the files that the ledger knows. An entry that is skipped stays as it was.
func (p *Provisioner) newEdit(applied *ledger) *edit {
	e := applied.edits.newEdit(applied.layout, p.config.Self)
	for _, user := range p.config.Spec.users.Users() {
		e.current.Passwords[user.Name] = applied.passwordDigest(user)
		for _, grant := range user.Grants {
			e.current.Grants[user.Name] = append(e.current.Grants[user.Name], grant.String())
		}
	}
	for name := range e.previous.Passwords {
		if applied.isSilentAbout(p.config.Spec, name) {
			e.keepUser(name)
		}
	}
	for name, settings := range p.config.Spec.buckets {
		keepEntry(e.current.Buckets, e.previous.Buckets, name)
		if settings != nil {
			e.current.Buckets[name] = digest(encodeSettings(*settings))
		}
	}
	return e
}

// recordBucketEdits records the buckets that exist, given what editBucket has returned for each.
func (p *Provisioner) recordBucketEdits(applied *ledger, e *edit, outcomes map[string]error) {
	for name, err := range outcomes {
		applied.Buckets[name] = bucketRecord{Done: true}
		declared := p.config.Spec.buckets[name]
		_, recorded := applied.edits.Buckets[name]
		switch {
		case declared != nil && (err == nil || !recorded):
			applied.edits.Buckets[name] = encodeSettings(*declared)
		case !errors.Is(err, errNothingToDo):
			keepEntry(e.current.Buckets, e.previous.Buckets, name) // so that the next attempt finds the edit again
		}
	}
}

func (p *Provisioner) currentLedger() (*ledger, error) {
	layout := p.config.Membership.Layout()
	if layout == nil {
		return nil, errNotInCluster
	}
	return readLedger(layout)
}

// updateLedger changes the ledger and the users in one agreement, and names the members that do not have it yet.
// update may be called several times. If it does not change this node's copy, no other node is contacted.
func (p *Provisioner) updateLedger(ctx context.Context, update ledgerUpdate) (unreachable []string, _ error) {
	if _, err := update.changedParts(p.config.Membership.Layout()); errors.Is(err, errNothingToDo) {
		return nil, nil
	}
	if ready, _ := p.config.Membership.Ready(); !ready {
		return nil, errNotInCluster
	}

	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	err := p.config.Agreement.ChangeParts(ctx, update.changedParts)
	if err != nil && !errors.Is(err, errNothingToDo) {
		return nil, err
	}
	return p.config.Agreement.AwaitLayoutPropagation(ctx), nil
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

// applyUsers applies the declared users, and describes those that conflict with the existing ones.
func (p *Provisioner) applyUsers(applied *ledger, users *auth.List, e *edit) (_ *auth.List, failures []string, err error) {
	spec := p.config.Spec
	isRollback := applied.edits.isRollback(e)
	users, err = applied.removeUnlisted(users, spec, e) // first, so that a renamed user can keep its password
	if err != nil {
		return nil, nil, err
	}
	for _, declared := range spec.users.Users() {
		next, err := applied.applyUser(users, declared, e, isRollback)
		if err != nil {
			e.keepUser(declared.Name) // so that the next attempt finds the edit again
			failures = append(failures, fmt.Sprintf("user %s is not provisioned: %v; correct its entry and restart the node, or if another user is in the way, remove that one with DELETE /v1/users/NAME", declared.Name, err))
			continue
		}
		users = next
		if err := applied.checkPassword(users, declared); err != nil {
			failures = append(failures, fmt.Sprintf("the password file of user %s is not in effect: %v; restart this node with the current files, or all nodes with a new password in that file", declared.Name, err))
		}
	}
	if admin, recorded := applied.edits.Users[auth.AdminName]; recorded && !spec.hasAdminFile {
		_, isListed := spec.users.User(auth.AdminName)
		admin.Listed = admin.Listed || isListed
		applied.edits.Users[auth.AdminName] = admin
	}
	return users, failures, nil
}

// createBucket gives a bucket its declared settings, or returns errNothingToDo.
func (p *Provisioner) createBucket(ctx context.Context, name string) error {
	if err := p.checkUncreated(name); err != nil {
		return err
	}
	if ready, _ := p.config.Membership.Ready(); !ready {
		return errNotInCluster
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	held, err := p.config.Buckets.HasHeldKeys(ctx, name)
	if held {
		return errNothingToDo // a write has created it, and resolve=lww would discard its siblings
	}
	settings := p.config.Spec.buckets[name]
	if settings == nil {
		return errInvalidEntry
	}
	if err != nil {
		return err
	}

	// The check sees the layout on which the proposal is based, or a newer one, in which case the
	// proposal loses.
	err = p.config.Buckets.Update(ctx, name, func(request.Bucket) (request.Bucket, error) {
		return *settings, p.checkUncreated(name)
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

// logChangedUsers logs what an agreement has changed. The unreachable members still accept what it has revoked.
func (p *Provisioner) logChangedUsers(before, after *auth.List, unreachable []string) {
	log := p.config.Logger.With("unreachable", unreachable)
	for _, user := range before.Users() {
		if _, exists := after.User(user.Name); !exists {
			log.Info("removed a user that the provisioning file no longer lists", "user", user.Name)
		}
	}
	for _, user := range after.Users() {
		old, _ := before.User(user.Name)
		hasNewPassword := old.PasswordHash() != user.PasswordHash()
		if hasNewPassword || !slices.Equal(old.Grants, user.Grants) {
			log.Info("provisioned a user", "user", user.Name, "grants", fmt.Sprint(user.Grants), "new_password", hasNewPassword)
		}
	}
}

// logDifferences warns once of each declaration that is in the ledger but not in effect, so that none is
// ignored silently.
func (p *Provisioner) logDifferences() error {
	if p.loggedDifferences {
		return nil
	}
	p.loggedDifferences = true
	applied, err := p.currentLedger()
	if err != nil {
		return err
	}
	log := p.config.Logger
	for name, declared := range p.config.Spec.buckets {
		if declared != nil && applied.Buckets[name].Done && withSortedIndexes(p.config.Buckets.Entry(name).Settings) != withSortedIndexes(*declared) {
			log.Warn("a bucket was dropped or differs from --provision-file (RONDO_PROVISION_FILE), and stays as it is: update the file, or use PATCH /v1/buckets/BUCKET", "bucket", name)
		}
	}

	users, err := auth.Decode(p.config.Membership.Layout().Part(ring.Users))
	if err != nil {
		return err
	}
	for _, declared := range p.config.Spec.users.Users() {
		if _, wasApplied := applied.Users[declared.Name]; !wasApplied {
			continue // Warnings reports it
		}
		current, exists := users.User(declared.Name)
		if !exists {
			log.Warn("a provisioned user was removed, and is not created again: remove it from the node's settings, or write a new password to its file", "user", declared.Name)
			continue
		}
		if current.PasswordHash() != declared.PasswordHash() {
			log.Warn("a user's password differs from the password file, and stays as it is: to change it, write a new password to the file, or use PUT /v1/users/NAME/password", "user", declared.Name)
		}
		if !slices.Equal(current.Grants, declared.Grants) {
			log.Warn("a user's grants differ from --provision-file (RONDO_PROVISION_FILE), and stay as they are: update the file, or use PUT /v1/users/NAME", "user", declared.Name)
		}
	}
	return nil
}
