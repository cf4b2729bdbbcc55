package bulk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/internal/pacing"
)

// UndoConcurrency is how many pages of keys an undo reverts at the same time.
const UndoConcurrency = 4

// ErrOutsideHistory means that a bucket lacks the states that an undo needs.
var ErrOutsideHistory = errors.New("no history")

// UndoOptions are the options of an undo.
type UndoOptions struct {
	api.UndoRequest
	Bucket    string
	Requested time.Time // what durations count back from, and the latest Until; zero means the cluster time

	// These get each key that a dry run would write, and each that is spared, as BUCKET/KEY. They may be nil. Calls do
	// not overlap.
	OnDryRun func(name string)
	OnSpared func(name string)
}

// interval returns the times of the changes to undo. It never includes the writes of the undo itself.
func (o *UndoOptions) interval(terms Terms) (Interval, error) {
	changed, err := parseInterval(o.Since, o.Until, o.Requested, terms.Since, terms.Until)
	if changed.contains(o.Requested) {
		changed.Until = o.Requested
	}
	return changed, err
}

// AdviceToContinue says how to complete an undo that has stopped. Durations would select other changes by then.
func (o *UndoOptions) AdviceToContinue(terms Terms) string {
	changed, _ := o.interval(terms) // NewUndo has checked it
	return fmt.Sprintf("to continue, repeat it with %s %s and %s %s", terms.Since, formatExactly(changed.Since), terms.Until, formatExactly(changed.Until))
}

func formatExactly(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

// UndoResult describes what an undo has done, even if it has failed.
type UndoResult struct {
	Keys     WriteCounts
	Reversal api.UndoRequest // undoes the acknowledged writes; zero if there are none
	Failures []error         // of the first MaxListedFailures failed keys
}

// Undo gives the keys that have changed in an interval the state that they had before it.
type Undo struct {
	engine  Engine
	options UndoOptions
	changed Interval
	before  time.Time // when the keys had the wanted state
	writer  *keyWriter
	stats   writeStats
}

// NewUndo checks the options against the history of the bucket, and prepares an undo.
func (e Engine) NewUndo(ctx context.Context, options UndoOptions) (*Undo, error) {
	terms := e.Terms
	switch {
	case options.Since == "":
		return nil, invalid(fmt.Errorf("%s is required: give the time at which the mistake began, or a duration before now such as 20m", terms.Since))
	case options.Keys != nil && options.Prefix != "":
		return nil, invalid(fmt.Errorf("%s excludes %s", terms.Key, terms.Prefix))
	case options.Keys != nil && (len(options.Keys) == 0 || slices.Contains(options.Keys, "")):
		return nil, invalid(fmt.Errorf("%s is empty, or has an empty key: perhaps a variable is not set", terms.Key))
	}
	buckets, err := admin.Buckets(ctx, e.Client)
	if err != nil {
		return nil, err
	}
	history, isKept := buckets.Histories[options.Bucket]
	if !isKept {
		return nil, withAdvice(fmt.Errorf("bucket %s has %w", options.Bucket, ErrOutsideHistory), "check its name and that you may read it, or restore a backup; with the setting keep_history, later changes can be undone")
	}
	if options.Requested.IsZero() {
		options.Requested = history.Until // Client.ClusterTime is not exact enough
	}
	changed, err := options.interval(terms)
	if err != nil {
		return nil, err
	}
	if changed.Since.Before(history.Since) {
		err := fmt.Errorf("bucket %s has %w before %s", options.Bucket, ErrOutsideHistory, formatExactly(history.Since))
		return nil, withAdvice(err, "use a later "+terms.Since+", or restore a backup")
	}

	u := &Undo{engine: e, options: options, changed: changed, before: changed.Since}
	if changed.Since.After(history.Since) {
		u.before = changed.Since.Add(-time.Nanosecond)
	}
	u.writer = e.newKeyWriter(options.Bucket, buckets.Buckets[options.Bucket], &u.stats)
	u.writer.reverts = true
	u.writer.savedAt = changed.Until
	u.writer.overwrite = options.Overwrite
	u.writer.dryRun = options.DryRun
	u.writer.onDryRun = options.OnDryRun
	u.writer.onSpared = options.OnSpared
	u.writer.ignoreReadOnly = true
	if !options.Overwrite {
		u.writer.changed = Interval{Until: changed.Until}
	}
	return u, nil
}

// Exact returns the selection with absolute times.
func (u *Undo) Exact() api.UndoRequest { return u.requestFor(u.changed) }

// requestFor returns a request for the same keys in an interval.
func (u *Undo) requestFor(changed Interval) api.UndoRequest {
	return api.UndoRequest{Since: formatExactly(changed.Since), Until: formatExactly(changed.Until), Prefix: u.options.Prefix, Keys: u.options.Keys}
}

// Progress counts the keys so far.
func (u *Undo) Progress() WriteCounts { return u.stats.counts() }

// Run reverts the keys. It also returns an error if it has finished, but some could not be written.
func (u *Undo) Run(ctx context.Context) (UndoResult, error) {
	pages, pagesCtx := errgroup.WithContext(ctx)
	pages.SetLimit(UndoConcurrency)
	listErr := u.forEachPageOfKeys(pagesCtx, func(keys []string) {
		pages.Go(func() error { return u.revertPage(pagesCtx, keys) })
	})
	err := cmp.Or(pages.Wait(), listErr, u.stats.failedKeysError())

	result := UndoResult{Keys: u.Progress(), Failures: u.stats.failures}
	if span := u.stats.span; span != (Interval{}) {
		result.Reversal = u.requestFor(span)
	}
	if spared := result.Keys.Spared; spared > 0 {
		u.engine.warnf("spared %s with later changes, which may still have the mistake; %s reverts those changes too", humanize.Plural(spared, "key"), u.engine.Terms.Overwrite)
	}
	if err != nil && ctx.Err() != nil && !u.options.DryRun {
		u.engine.warnf("writes that were in flight may have been applied, although they are not counted")
	}
	switch {
	case err == nil:
		return result, nil
	case ctx.Err() != nil:
		err = ErrInterrupted
	case isForbidden(err):
		return result, withAdvice(err, fmt.Sprintf("with grants on a prefix, use %s or %s", u.engine.Terms.Prefix, u.engine.Terms.Key))
	case client.IsOutsideHistory(err):
		return result, withAdvice(fmt.Errorf("the undo is incomplete, because the history no longer reaches back far enough: %w", err), "restore the remaining keys from a backup; before a long undo, raise keep_history")
	}
	return result, withAdvice(err, u.options.AdviceToContinue(u.engine.Terms))
}

// forEachPageOfKeys passes the keys that may have changed in the interval to process.
func (u *Undo) forEachPageOfKeys(ctx context.Context, process func(keys []string)) error {
	if u.options.Keys != nil {
		keys := slices.Compact(slices.Sorted(slices.Values(u.options.Keys)))
		for page := range slices.Chunk(keys, api.MaxBatch) {
			process(keyNames(page))
		}
		return nil
	}

	query := url.Values{
		"changed_since": {formatExactly(u.changed.Since)},
		"changed_until": {formatExactly(u.changed.Until)},
		"r":             {weakestLevelSeeingAllWrites(u.writer.settings)},
		"limit":         {strconv.Itoa(api.MaxBatch)},
	}
	if u.options.Prefix != "" {
		query.Set("prefix", u.options.Prefix)
	}
	for {
		var page *api.Page[api.Key]
		err := retry(ctx, maxAttempts, func() (err error) {
			page, err = admin.ListPage[api.Key](ctx, u.engine.Client, u.options.Bucket, query)
			return err
		})
		if err != nil {
			return err
		}
		process(keyNames(page.Keys))
		if page.Cursor == "" {
			return nil
		}
		query.Set("cursor", page.Cursor)
	}
}

func keyNames(keys []api.Key) (names []string) {
	for _, key := range keys {
		names = append(names, string(key))
	}
	return names
}

// revertPage gives keys their earlier state.
func (u *Undo) revertPage(ctx context.Context, keys []string) error {
	began := time.Now()
	// A listing can name a key whose only change was an abandoned proposal. That matters only if later writes are not spared.
	if u.options.Keys != nil || u.options.Overwrite {
		var changed []string
		err := u.readAt(ctx, u.changed.Until, keys, func(objects []api.Object) error {
			for _, object := range objects {
				if u.changed.contains(lastChange(&object)) {
					changed = append(changed, string(object.Key))
				} else {
					u.stats.unchanged.Add(1)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		keys = changed
	}

	err := u.readAt(ctx, u.before, keys, func(earlier []api.Object) error {
		for _, object := range earlier {
			for i := range object.Values {
				object.Values[i].Version = "" // a restored revision would make the key reject older idempotency keys
			}
		}
		return u.writer.writeMissing(ctx, earlier)
	})
	if err != nil {
		return err
	}
	return u.engine.pace(ctx, began)
}

// readAt passes the states that keys had at a time to process, in parts of a limited size. It counts a key that cannot
// be read as failed, unless the others would fail too.
func (u *Undo) readAt(ctx context.Context, at time.Time, keys []string, process func([]api.Object) error) error {
	var objects []api.Object
	size := 0
	for attempt := 0; len(keys) > 0; attempt++ {
		var again []string
		for object, err := range u.writer.clientAt(at).GetAll(ctx, u.options.Bucket, keys) {
			switch {
			case err == nil:
				objects = append(objects, *object)
				size += dataSize(object.Values)
			case client.IsTemporary(err) && attempt < maxAttempts:
				again = append(again, string(object.Key))
			case isKeyError(err) && !client.IsOutsideHistory(err) && !client.IsTemporary(err):
				u.writer.markFailed(nil, object.Key, err)
			default:
				return err
			}
			if size >= maxBatchBytes {
				if err := process(objects); err != nil {
					return err
				}
				objects = nil
				size = 0
			}
		}
		keys = again
		if len(keys) > 0 && pacing.Sleep(ctx, nodeRetry.Delay(attempt, nil)) != nil {
			return ErrInterrupted
		}
	}
	return process(objects)
}
