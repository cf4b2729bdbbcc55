package transfer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// maxRounds is more than the versions that a key can have.
const maxRounds = 200

// filler writes versions that a bucket lacks. It reads what is there first, so it can be repeated,
// and continues where it was interrupted.
type filler struct {
	*tally
	client  *client.Client
	options client.Options // of the client
	to      string
	one     bool // the bucket shows one version of a key
	dry     bool // only count
	// choose returns the next write for a key, of its versions from newest to oldest. more is false
	// if there is none: then write is nil if the bucket has the same, else the key is left as it
	// is. touched says that this run has written a version.
	choose func(
		versions []api.Value, there *api.Object, touched bool,
	) (write *api.Operation, more bool)
}

// tally counts keys. Several fillers may share it.
type tally struct {
	copied, same, kept, bytes atomic.Int64
	wrote                     atomic.Bool // something may be written

	mu      sync.Mutex // guards the next two
	failed  int
	failure error // the first one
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

// refusals returns an error if some keys could not be written.
func (t *tally) refusals() error {
	if t.failed == 0 {
		return nil
	}
	return shell.Fail(shell.ExitFailure, fmt.Errorf("%s could not be written: %w",
		shell.Plural(t.failed, "key"), t.failure), "")
}

// copying has the keys of one page that are not done yet.
type copying struct {
	left    map[api.Key]*api.Object // with the versions that the bucket should have
	touched map[api.Key]bool        // this run has written a version
	unsure  map[api.Key]api.Value   // what it may have written
}

// aim has the filler write to a bucket with these settings.
func (x *filler) aim(c *client.Client, settings *api.Bucket) {
	x.one = settings.Resolve != api.DefaultBucket.Resolve
	if settings.Consistency != "" {
		x.one = true
	} else { // or a round could miss what the last one has written
		x.options = client.Options{R: "quorum", W: "quorum"}
	}
	x.client = c.With(x.options)
}

// fill writes what the bucket lacks of some keys. If ctx ends, it goes on until all of them are
// done, or a request fails: a key whose versions are written half would look as if somebody had
// resolved it.
func (x *filler) fill(ctx context.Context, objects []api.Object) error {
	p := &copying{map[api.Key]*api.Object{}, map[api.Key]bool{}, map[api.Key]api.Value{}}
	for i := range objects {
		o := &objects[i]
		if o.Values = x.versionsToCopy(o.Values); len(o.Values) > 0 {
			p.left[o.Key] = o
		}
	}
	whole := context.WithoutCancel(ctx)
	for n := 0; len(p.left) > 0; n++ {
		if err := retry(ctx, maxAttempts, func() error { return x.round(whole, p) }); err != nil {
			return err
		}
		for key := range p.left {
			if n == maxRounds {
				x.fail(p, key, errors.New("what is written does not stay"))
			}
		}
	}
	return nil
}

// versionsToCopy leaves out what is about to expire. The newest version comes first.
func (x *filler) versionsToCopy(values []api.Value) []api.Value {
	values = slices.DeleteFunc(values, func(v api.Value) bool {
		return !v.Expires.IsZero() && time.Until(v.Expires) < minTTL
	})
	if x.one && len(values) > 1 {
		return values[:1]
	}
	return values
}

// fail gives up a key.
func (x *filler) fail(p *copying, key api.Key, err error) {
	delete(p.left, key)
	if p.touched[key] {
		err = fmt.Errorf("only some of its versions are there: %w", err)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.failed++; x.failure == nil {
		x.failure = fmt.Errorf("key %s: %w", shell.Quote(string(key)), err)
	}
}

// refused gives up a key that cannot be written. One that has changed since it was read can, so the
// next round looks again.
func (x *filler) refused(p *copying, key api.Key, err *client.Error) {
	if err.Code != api.CodeConflict && err.Code != api.CodePreconditionFailed {
		x.fail(p, key, err)
	}
}

// round writes one version of each key that the bucket lacks, and removes the keys that lack
// none.
func (x *filler) round(ctx context.Context, p *copying) error {
	keys := make([]string, 0, len(p.left))
	for key := range p.left {
		keys = append(keys, string(key))
	}
	var writes []api.Operation
	size := 0
	send := func() error {
		if len(writes) == 0 {
			return nil
		}
		batch := writes
		writes, size = nil, 0
		return x.write(ctx, batch, p)
	}
	for there, err := range x.client.GetAll(ctx, x.to, keys) {
		if err != nil {
			return err
		}
		if p.left[there.Key] == nil {
			continue // it has failed
		}
		if v, unsure := p.unsure[there.Key]; unsure {
			delete(p.unsure, there.Key)
			if lacks([]api.Value{v}, there) < 0 {
				x.written(p, there.Key, v)
			}
		}
		touched := p.touched[there.Key]
		one, more := x.choose(p.left[there.Key].Values, there, touched)
		if !more || x.one && touched {
			delete(p.left, there.Key)
			switch {
			case touched:
				x.copied.Add(1)
			case one == nil:
				x.same.Add(1)
			default:
				x.kept.Add(1)
			}
			continue
		}
		if x.dry {
			delete(p.left, there.Key)
			x.copied.Add(1)
			x.bytes.Add(int64(len(one.Value.Data)))
			continue
		}
		if size+len(one.Value.Data) > batchBytes {
			if err := send(); err != nil {
				return err
			}
		}
		writes, size = append(writes, *one), size+len(one.Value.Data)
	}
	return send()
}

// lacks returns the index of the oldest version that is not there; -1 = all are.
func lacks(versions []api.Value, there *api.Object) int {
	for i, v := range slices.Backward(versions) {
		if !slices.ContainsFunc(there.Values, func(w api.Value) bool {
			return v.ContentType == w.ContentType && sameData(v, w)
		}) {
			return i
		}
	}
	return -1
}

// operation returns the write that adds a version to what is there.
func operation(key api.Key, v api.Value) *api.Operation {
	write := &api.Operation{Key: key, Value: v, Context: client.NoContext}
	write.TTL = ttlText(takeTTL(&write.Value))
	return write
}

// sameData reports whether two versions hold the same. A bucket that merges JSON writes it anew.
func sameData(v, w api.Value) bool {
	if bytes.Equal(v.Data, w.Data) || !api.IsJSON(v.ContentType) {
		return bytes.Equal(v.Data, w.Data)
	}
	var documents [2]any
	for i, data := range [][]byte{v.Data, w.Data} {
		d := json.NewDecoder(bytes.NewReader(data))
		d.UseNumber()
		if d.Decode(&documents[i]) != nil {
			return false
		}
	}
	return reflect.DeepEqual(documents[0], documents[1])
}

// write makes the writes of a round. What failed for the moment is returned as an error, and looked
// for by the next round.
func (x *filler) write(ctx context.Context, writes []api.Operation, p *copying) error {
	x.wrote.Store(true)
	var results []api.Result
	var err error
	single := len(writes) == 1
	if o := writes[0]; single { // it may be too large for a batch
		options := x.options
		options.Context, options.ContentType = o.Context, o.Value.ContentType
		ttl, _ := time.ParseDuration(o.TTL) // ttlText made it
		options.TTL = cmp.Or(ttl, forEver)
		_, err = x.client.With(options).Put(ctx, x.to, string(o.Key), o.Value.Data)
		results = []api.Result{{Problem: api.Problem{Status: http.StatusOK}}}
	} else {
		results, err = x.client.Batch(ctx, x.to, writes)
	}
	var again error
	for i, o := range writes {
		failed := err
		if err == nil && results[i].Status != http.StatusOK {
			failed = &client.Error{Problem: results[i].Problem}
		}
		var problem *client.Error
		switch known := errors.As(failed, &problem); {
		case failed == nil:
			x.written(p, o.Key, o.Value)
		case client.IsTemporary(failed):
			if again = failed; problem.Outcome != api.NotApplied {
				p.unsure[o.Key] = o.Value
			}
		case known && (single || err == nil):
			x.refused(p, o.Key, problem)
		default:
			return failed
		}
	}
	return again
}

// written notes that this run has written a version.
func (x *filler) written(p *copying, key api.Key, v api.Value) {
	p.touched[key] = true
	x.bytes.Add(int64(len(v.Data)))
}
