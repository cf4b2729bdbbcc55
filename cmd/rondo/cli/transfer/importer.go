package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pacing"
)

// Limits of an import.
const (
	roundTime    = time.Second       // reading time of one round with a checkpoint
	longRound    = 10 * time.Second  // without one: the end of a round costs time
	linesBytes   = 128 << 20         // of all lines in memory; one longer line may be added
	batchLines   = 500               // lines in one request
	batchBytes   = 1 << 20           // approximate size of one request; longer lines get their own
	keptFailures = 100               // failed lines that are recorded individually
	minTTL       = time.Second       // the shortest lifetime that nodes accept
	maxTTL       = 87600 * time.Hour // the longest lifetime that nodes accept
)

// importer stores the lines of an input in rounds: it reads for a while, waits until all lines that
// it has read are stored, and records its progress.
type importer struct {
	roundTime time.Duration
	client    *client.Client
	options   *client.Options
	parallel  int
	retryFor  time.Duration
	budget    *budget.Budget
	settings  atomic.Pointer[api.BucketSettings] // of the bucket; nil = nobody has asked

	read, stored, blank, expired, retries, bytes atomic.Int64

	sample atomic.Pointer[sample]

	mu    sync.Mutex // guards the failed lines in point
	point checkpoint
}

// errGaveUp ends an import because the cluster did not accept a line for as long as the user wants
// to wait.
type errGaveUp struct {
	line int64
	wait time.Duration
	err  error
}

func (e errGaveUp) Error() string {
	return fmt.Sprintf("line %d was not acknowledged for %v; the last try: %v", e.line, e.wait,
		e.err)
}
func (e errGaveUp) Unwrap() error { return e.err }

// run stores all lines, and calls save after each round. It fails if a line cannot be stored for
// retryFor, if reading or save fails, or if ctx ends (ErrInterrupted).
func (im *importer) run(ctx context.Context, lines *lineReader, save func() error) error {
	for {
		end, err := im.round(ctx, lines)
		if err != nil {
			return err // the next import repeats the lines of this round
		}
		im.point.Offset, im.point.Line = lines.offset, lines.line
		if err := save(); err != nil {
			return fmt.Errorf("write checkpoint: %w", err)
		}
		switch {
		case end == io.EOF:
			return nil
		case ctx.Err() != nil:
			return shell.ErrInterrupted
		case errors.Is(end, io.ErrUnexpectedEOF):
			return errors.New("the compressed input is truncated: get all of it, and import it " +
				"again")
		case end != nil:
			return fmt.Errorf("read input after line %d: %w", lines.line, end)
		}
	}
}

// round reads lines for a while, and stores them in batches. It stores lines with the same key one
// after the other. end says why there are no more lines, if so. After an error, some lines that
// were read are not stored.
func (im *importer) round(ctx context.Context, lines *lineReader) (end, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var storing sync.WaitGroup
	var undone atomic.Pointer[error]
	places := make(chan struct{}, im.parallel)
	var batch []record
	size, sent := int64(0), time.Now()
	send := func() {
		if sent = time.Now(); len(batch) == 0 {
			return
		}
		records, taken := batch, size
		batch, size = nil, 0
		places <- struct{}{}
		storing.Go(func() {
			if err := im.store(ctx, records); err != nil {
				undone.CompareAndSwap(nil, &err)
				cancel(err)
			}
			im.budget.Release(taken)
			<-places
		})
	}
	keys := map[string]bool{} // of lines that may not be stored yet
	for began := time.Now(); time.Since(began) < im.roundTime && ctx.Err() == nil; {
		text, err := lines.next()
		if err != nil && !errors.Is(err, errLongLine) {
			end = err
			break
		}
		im.read.Store(lines.offset)
		if err == nil && len(bytes.TrimSpace(text)) == 0 {
			im.blank.Add(1)
			continue
		}
		var rec record
		if err == nil {
			rec, err = parseRecord(text, im.point.KeyField)
		}
		if err != nil {
			im.fail(lines.line, "", err)
			continue
		}
		rec.line = lines.line
		if again := keys[rec.key]; again || rec.needsOwnRequest() {
			if send(); again {
				storing.Wait()
				clear(keys)
			}
		}
		keys[rec.key] = true
		im.budget.Acquire(rec.size, 0)
		batch, size = append(batch, rec), size+rec.size
		if len(batch) == batchLines || size >= batchBytes || rec.needsOwnRequest() ||
			time.Since(sent) > roundTime { // of a slow input
			send()
		}
	}
	send()
	storing.Wait()
	if err := undone.Load(); err != nil {
		return end, *err
	}
	return end, nil
}

// store stores the lines of a batch. It repeats temporary failures, also on other nodes, until ctx
// ends. Each attempt begins with the first version, without a context, and so replaces what an
// attempt with an unknown outcome may have left.
func (im *importer) store(ctx context.Context, records []record) error {
	var deadline time.Time
	first := rand.IntN(1 << 20)
	for attempt := 0; attempt == 0 || ctx.Err() == nil; attempt++ {
		var err error
		// an attempt that has begun is not interrupted
		records, err = im.attempt(context.WithoutCancel(ctx), im.client.Prefer(first+attempt),
			records)
		if len(records) == 0 {
			return nil
		}
		if refusesAll(err) {
			return fmt.Errorf("line %d: %w", records[0].line, err)
		}
		im.retries.Add(int64(len(records)))
		wait := backoff(attempt, err)
		if deadline.IsZero() {
			deadline = time.Now().Add(im.retryFor)
		}
		if time.Now().Add(wait).After(deadline) {
			return errGaveUp{records[0].line, im.retryFor, err}
		}
		_ = pacing.Sleep(ctx, wait) // the loop looks at ctx
	}
	return shell.ErrInterrupted
}

// attempt makes one attempt. It returns the lines that need another one, and the error of one of
// them.
func (im *importer) attempt(
	ctx context.Context, c *client.Client, records []record,
) (again []record, why error) {
	now := time.Now()
	records = slices.DeleteFunc(slices.Clone(records), func(rec record) bool {
		if rec.expired(now) {
			im.expired.Add(1)
			return true
		}
		return false
	})
	if len(records) == 0 {
		return nil, nil
	}
	if len(records) > 1 && records[0].single {
		for _, rec := range records {
			rest, err := im.attempt(ctx, c, []record{rec})
			if refusesAll(err) {
				return rest, err
			}
			if err != nil {
				again, why = append(again, rest...), err
			}
		}
		return again, why
	}
	var results []api.Result
	var err error
	alone := records[0].needsOwnRequest()
	if alone {
		err = im.put(ctx, c, records[0])
	} else {
		writes := make([]api.Operation, len(records))
		for i, rec := range records {
			writes[i] = api.Operation{Key: api.Key(rec.key), Value: rec.values[0]}
			if ttl := im.ttl(&writes[i].Value); ttl != 0 {
				writes[i].TTL = ttlText(ttl)
			}
		}
		results, err = c.With(*im.options).Batch(ctx, im.point.Bucket, writes)
	}
	all := err // what every line gets
	if !alone && err != nil && !client.IsTemporary(err) && !refusesAll(err) {
		// a line may be to blame, unless a batch without any gets the same
		if _, all = c.With(*im.options).Batch(ctx, im.point.Bucket, nil); all == nil &&
			len(records) > 1 {
			return im.oneByOne(ctx, c, records)
		}
	}
	if results != nil && !slices.ContainsFunc(results,
		func(r api.Result) bool { return r.Status != http.StatusForbidden }) {
		all = &client.Error{Problem: results[0].Problem}
	}
	if (alone || len(records) == 1) && im.stored.Load() > 0 && isForbidden(all) {
		all = nil // the user may write other keys
	}
	if refusesAll(all) || isForbidden(all) || !alone && all != nil && !client.IsTemporary(all) {
		return records, refused{all}
	}
	for i, rec := range records {
		e := err
		if e == nil && results != nil && results[i].Status != http.StatusOK {
			e = &client.Error{Problem: results[i].Problem}
		}
		switch {
		case e == nil:
			im.stored.Add(1)
			if results != nil {
				im.sample.CompareAndSwap(nil, &sample{api.Key(rec.key), results[i].Context})
			}
			for _, v := range rec.values {
				im.bytes.Add(int64(len(v.Data)))
			}
		case refusesAll(e):
			return records[i:], refused{e}
		case client.IsTemporary(e):
			again, why = append(again, rec), e
		default:
			im.fail(rec.line, rec.key, e)
		}
	}
	return again, why
}

// forEver is the lifetime of a value that does not expire, whatever its bucket says. See
// client.Options.
const forEver = time.Duration(-1)

// takeTTL removes the expiry time from a value, and returns its remaining lifetime.
func takeTTL(v *api.Value) time.Duration {
	if v.Expires.IsZero() {
		return forEver
	}
	left := time.Until(v.Expires)
	v.Expires = time.Time{}
	return min(max(left, minTTL), maxTTL)
}

// ttlText returns a lifetime as in api.Operation.
func ttlText(ttl time.Duration) string { return max(ttl, 0).String() }

// ttl is takeTTL for a line. Where the line is the value, the bucket says how long it lives: 0.
func (im *importer) ttl(v *api.Value) time.Duration {
	if im.point.KeyField != "" {
		return 0
	}
	return takeTTL(v)
}

// oneByOne makes an attempt with a request for each line.
func (im *importer) oneByOne(
	ctx context.Context, c *client.Client, records []record,
) (again []record, why error) {
	for i := range records {
		records[i].single = true
	}
	return im.attempt(ctx, c, records)
}

// refused is an error that every line would get, until somebody has done something about it.
type refused struct{ error }

func (r refused) Unwrap() error { return r.error }

func refusesAll(err error) bool {
	var e *client.Error
	return errors.As(err, new(refused)) || errors.As(err, &e) &&
		(e.Status == http.StatusUnauthorized || e.Code == api.CodeReadOnly ||
			e.Code == api.CodeWrongCluster)
}

func isForbidden(err error) bool {
	var e *client.Error
	return errors.As(err, &e) && e.Status == http.StatusForbidden
}

// put writes the versions of a line, oldest first, which keeps their order. The first one replaces
// what is there, and the others are added to it. It leaves out versions that have expired
// meanwhile.
func (im *importer) put(ctx context.Context, c *client.Client, rec record) error {
	o := *im.options
	if n := len(rec.values); n > 1 {
		settings := im.settings.Load()
		if settings == nil {
			var err error
			if settings, err = admin.Bucket(ctx, c, im.point.Bucket); err != nil {
				return err
			}
			im.settings.Store(settings)
		}
		if settings.Consistency != "" {
			return fmt.Errorf("the line has %d versions, and a key of a linearizable bucket has "+
				"one: merge them", n)
		}
	}
	for i := len(rec.values) - 1; i >= 0; i-- {
		v := rec.values[i]
		if !v.Expires.IsZero() && time.Until(v.Expires) < minTTL {
			continue
		}
		o.ContentType, o.TTL = v.ContentType, im.ttl(&v)
		_, err := c.With(o).Put(ctx, im.point.Bucket, rec.key, v.Data)
		if err != nil && o.Context != "" {
			return fmt.Errorf("only its older versions are stored: %w", err)
		}
		if err != nil {
			return err
		}
		o.Context = client.NoContext
	}
	return nil
}

// fail records a line that can never be stored.
func (im *importer) fail(line int64, key string, err error) {
	if key != "" {
		key = shell.Quote(key)
	}
	im.mu.Lock()
	defer im.mu.Unlock()
	im.point.Failed++
	if len(im.point.Failures) < keptFailures {
		im.point.Failures = append(im.point.Failures, failure{line, key, err.Error()})
	}
}

// failed returns the number of failed lines.
func (im *importer) failed() int64 {
	im.mu.Lock()
	defer im.mu.Unlock()
	return im.point.Failed
}
