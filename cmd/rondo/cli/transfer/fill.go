package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// maxRounds is how often a key is tried that others keep changing.
const maxRounds = 20

// filler gives the keys of a bucket their versions, for restore and copy. A key without a value gets
// them. A key with other values is left as it is, unless it is to be overwritten. The filler reads
// first and writes each key atomically, so a run can be repeated after any interruption.
type filler struct {
	*tally
	to        string
	overwrite bool
	dry       bool // only count

	// set by aim
	client   *client.Client
	settings api.Bucket
}

// listedFailures is how many failed keys or lines a command names.
const listedFailures = 20

// tally counts keys. Several fillers may share it.
type tally struct {
	copied, same, kept, bytes atomic.Int64
	expired                   atomic.Int64 // by the clock of this machine
	wrote                     atomic.Bool  // something may be written
	clockBehind               atomic.Bool  // a restored revision was ahead of the cluster's clock

	mu       sync.Mutex // guards the next two
	failed   int
	failures []error // the first listedFailures
}

// done returns how many keys were looked at.
func (t *tally) done() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.copied.Load() + t.same.Load() + t.kept.Load() + int64(t.failed)
}

// String says what was written.
func (t *tally) String() string {
	return fmt.Sprintf("%s (%s), %s were there already", shell.Plural(t.copied.Load(), "key"),
		shell.Bytes(t.bytes.Load()), shell.Count(t.same.Load()))
}

// ended returns the error of a command that was interrupted or has failed; nil = neither.
func (t *tally) ended(ctx context.Context, command string, err error) error {
	const again = "run the same command to go on: it writes only what is missing"
	switch {
	case ctx.Err() != nil:
		return shell.Fail(shell.ExitFailure, shell.ErrInterrupted, again)
	case err != nil && t.wrote.Load():
		return shell.Fail(shell.ExitCode(err), fmt.Errorf("%s: %w", command, err), again)
	}
	return err
}

// report lists the keys that could not be written, and returns an error if there are any.
func (t *tally) report(s *shell.Session) error {
	if t.clockBehind.Load() {
		s.Note("warning: the clocks of this cluster are behind the revisions that were written. Correct them before you use locks: keys that were not written, such as released locks, get their revisions from the clock")
	}
	if n := t.expired.Load(); n > 0 {
		s.Note("left out %s: expired, by the clock of this machine", shell.Plural(n, "key"))
	}
	if t.failed == 0 {
		return nil
	}
	for _, err := range t.failures {
		s.Note("%v", err)
	}
	if more := t.failed - len(t.failures); more > 0 {
		s.Note("… and %s more", shell.Count(int64(more)))
	}
	return shell.Fail(shell.ExitFailure, fmt.Errorf("%s could not be written", shell.Plural(t.failed, "key")), "")
}

// pending has the keys of one page that are not done yet.
type pending map[api.Key]*pendingKey

type pendingKey struct {
	versions []api.Value // that the bucket should have, newest first
	sent     bool        // this run may have written them, without getting an answer
}

// setTarget makes the filler write to a bucket with these settings.
func (x *filler) setTarget(c *client.Client, settings api.Bucket) {
	x.settings = settings
	// With less, a read could miss a value, and the key would be taken for missing. Writes need it
	// too, or local reads in another region could still return what was overwritten.
	level := completeLevelOf(settings)
	x.client = c.With(client.Options{R: level, W: level})
}

// fill writes some keys. Those that cannot be written are counted as failed. An error means that
// other keys would fare no better.
func (x *filler) fill(ctx context.Context, objects []api.Object) error {
	left := pending{}
	for _, o := range objects {
		versions := unexpired(o.Values, time.Now())
		switch {
		case len(versions) > 0:
			left[o.Key] = &pendingKey{versions: versions}
		case len(o.Values) > 0:
			x.expired.Add(1)
		}
	}
	total := len(left)
	for range maxRounds {
		if len(left) == 0 {
			return nil
		}
		err := retry(ctx, maxAttempts, func() error { return x.round(ctx, left) })
		if err == nil {
			continue
		}
		allFail := len(left) == total && total > 1
		if allFail || ctx.Err() != nil || !client.IsTemporary(err) || isUnanswered(err) {
			return err
		}
		x.failAll(left, err)
	}
	x.failAll(left, errors.New("others keep changing it"))
	return nil
}

func isUnanswered(err error) bool {
	var e *client.Error
	return errors.As(err, &e) && e.Status == 0
}

// round reads the keys, and writes those that need it. It returns a temporary error only after it
// has tried all keys.
func (x *filler) round(ctx context.Context, left pending) error {
	keys := make([]string, 0, len(left))
	for key := range left {
		keys = append(keys, string(key))
	}
	var writes []api.Operation
	var temporary error
	for current, err := range x.client.GetAll(ctx, x.to, keys) {
		switch {
		case err == nil:
			if write, needed := x.decide(left, current); needed {
				writes = append(writes, write)
			}
		case client.IsTemporary(err):
			temporary = err
		case concernsKey(err):
			x.fail(left, current.Key, err)
		default:
			return err
		}
	}
	for len(writes) > 0 {
		n := batchLength(writes)
		err := x.write(ctx, left, writes[:n])
		if err != nil && !client.IsTemporary(err) {
			return err
		}
		temporary = cmp.Or(err, temporary)
		writes = writes[n:]
	}
	return temporary
}

// concernsKey reports whether an error is a node's refusal that other keys need not get.
func concernsKey(err error) bool {
	var e *client.Error
	return errors.As(err, &e) && e.Status != 0 && !refusesAll(err)
}

// decide returns the write that a key needs, given what the bucket has. If it needs none, it is done.
func (x *filler) decide(left pending, current *api.Object) (write api.Operation, needed bool) {
	key := left[current.Key]
	holdsSiblings := x.settings.Resolve == api.DefaultBucket.Resolve && x.settings.Consistency != api.Linearizable
	same := sameVersions(key.versions, current.Values, x.settings)
	switch {
	case same && key.sent:
		x.written(left, current.Key)
	case same:
		delete(left, current.Key)
		x.same.Add(1)
	case len(current.Values) > 0 && !x.overwrite:
		delete(left, current.Key)
		x.kept.Add(1)
	case len(key.versions) > 1 && !holdsSiblings:
		x.fail(left, current.Key, fmt.Errorf("it has %d versions, and this bucket holds only one of each key: use a bucket with resolve=siblings; from there, export --siblings newest and import bring one version here", len(key.versions)))
	case x.dry:
		x.written(left, current.Key)
	case len(current.Values) == 0:
		return api.Operation{Key: current.Key, Restore: key.versions, Context: client.NoContext}, true
	default:
		return api.Operation{Key: current.Key, Restore: key.versions, Context: current.Context}, true
	}
	return api.Operation{}, false
}

// batchLength returns how many of the writes go into the next request. A large one goes alone.
func batchLength(writes []api.Operation) int {
	const versionOverhead = 100 // bytes of field names, expiry and revision
	size := 0
	for i, write := range writes {
		size += len(write.Key)
		for _, v := range write.Restore {
			size += versionOverhead + len(v.ContentType) + len(v.Data)
		}
		if size > batchBytes {
			return max(i, 1)
		}
	}
	return len(writes)
}

// write sends one batch. Keys that have changed since they were read, or have failed for the moment,
// stay pending.
func (x *filler) write(ctx context.Context, left pending, writes []api.Operation) error {
	x.wrote.Store(true)
	results, batchErr := x.client.Batch(ctx, x.to, writes)
	var temporary error
	for i, write := range writes {
		err := batchErr
		if err == nil && results[i].Status != http.StatusOK {
			err = &client.Error{Problem: results[i].Problem}
		}
		var problem *client.Error
		switch {
		case err == nil:
			x.checkClock(write.Restore[0], results[i])
			x.written(left, write.Key)
		case !errors.As(err, &problem), refusesAll(err):
			return err
		case client.IsTemporary(err):
			temporary = err
			if problem.Outcome != api.NotApplied {
				left[write.Key].sent = true
			}
		case problem.Code == api.CodeConflict, problem.Code == api.CodePreconditionFailed:
			// The next round reads it again.
		case concernsKey(err):
			x.fail(left, write.Key, err)
		default:
			return err
		}
	}
	return temporary
}

// checkClock notes if a key got the next revision after its old one, instead of the present time.
func (x *filler) checkClock(old api.Value, result api.Result) {
	written := api.Value{Version: result.Version}
	if old.Revision() != 0 && written.Revision() == old.Revision()+1 {
		x.clockBehind.Store(true)
	}
}

// written counts a key as done.
func (x *filler) written(left pending, key api.Key) {
	x.copied.Add(1)
	x.bytes.Add(int64(dataSize(left[key].versions)))
	delete(left, key)
}

// fail gives up a key.
func (x *filler) fail(left pending, key api.Key, err error) {
	delete(left, key)
	x.mu.Lock()
	defer x.mu.Unlock()
	x.failed++
	if len(x.failures) < listedFailures {
		x.failures = append(x.failures, fmt.Errorf("key %s of %s: %w", shell.Quote(string(key)), x.to, err))
	}
}

func (x *filler) failAll(left pending, err error) {
	for key := range left {
		x.fail(left, key, err)
	}
}
