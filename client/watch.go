package client

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"maps"
	"math"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
)

// watchIdleTimeout is how long a watch stream may be idle. A healthy node sends a heartbeat every
// ten seconds. TCP keep-alive detects a dead machine sooner.
const watchIdleTimeout = 22 * time.Second

// Watch yields the keys of a bucket that begin with prefix: first all existing keys, and then each
// key when it changes, with its values but without a receipt. A deleted or expired key has no
// values.
//
// Several changes of a key may be coalesced, but its final state is always delivered, even across
// node failures. To ensure that, Watch rereads all keys after some failures, and yields those that
// differ. It keeps a few hundred bytes per key.
//
// Watch ends when ctx ends or the caller leaves the loop. An error means that no node can serve the
// watch now, that a change could not be read or decoded, or that the bucket was dropped during two
// consecutive attempts to read its keys. If the loop continues, Watch reconnects, unless the request
// is invalid or not authorized. Of the read options, it honors only R, which must be "local",
// "quorum", "each" or "all".
func (c *Client) Watch(ctx context.Context, bucket, prefix string) iter.Seq2[*api.Object, error] {
	return c.WatchWithReady(ctx, bucket, prefix, func() {})
}

// WatchWithReady is like Watch, and calls ready once the loop has received all existing keys, even if
// there are none. It does so only once, on the goroutine of the loop.
func (c *Client) WatchWithReady(ctx context.Context, bucket, prefix string, ready func()) iter.Seq2[*api.Object, error] {
	return func(yield func(*api.Object, error) bool) {
		if err := c.options.checkWatch("Watch"); err != nil {
			yield(nil, err)
			return
		}
		filter := &stateFilter{
			bucket: bucket,
			yield:  yield,
			ready:  sync.OnceFunc(ready),
			known:  map[api.Key]uint64{},
			seed:   maphash.MakeSeed(),
		}
		w := watcher{Client: c, lister: c, bucket: bucket, prefix: prefix, consumer: filter}
		w.run(ctx, func(err error) bool { return yield(nil, err) })
	}
}

var (
	errLoopEnded   = errors.New("the loop has ended")
	errUndecodable = errors.New("decode a change")

	// errListingRejected means that a node has accepted the watch, but not the listing of the same keys.
	// A drop of the bucket between two pages causes that, because it invalidates the cursor.
	errListingRejected = errors.New("reload all keys")
)

// watchConsumer receives what a watcher reads. Its methods return false to end the watch.
type watchConsumer interface {
	// reset precedes a listing of all keys, which the next call of position completes.
	reset(reason api.ResetReason) bool
	change(object *api.Object) bool
	// position follows all changes that precede the token.
	position(token string, more bool) bool
}

// watcher is one run of Watch or Changes.
type watcher struct {
	*Client
	bucket   string
	prefix   string
	consumer watchConsumer
	lister   *Client // for the listing after a reset

	resumeToken string // the resume position; "" means that all keys must be read
	received    bool   // the current stream has delivered a line

	listingRejected bool // a listing was rejected, and none has been completed since
}

// run opens one stream after another. report returns false to end the watch.
func (w *watcher) run(ctx context.Context, report func(error) bool) {
	broken := 0 // streams in a row that broke before their first line
	backoff := retryBackoff
	for {
		w.received = false
		err := w.consumeStream(ctx, report)
		if ctx.Err() != nil || errors.Is(err, errLoopEnded) {
			return
		}
		var e *Error
		switch {
		case errors.Is(err, errListingRejected) && !w.listingRejected:
			w.listingRejected = true // the next stream lists the new bucket, so this is no failure yet
		case errors.Is(err, errUndecodable), errors.Is(err, errListingRejected):
			w.resumeToken = "" // reading all keys recovers what was missed
			if !report(err) {
				return
			}
		case w.received: // the node has stopped, or is partitioned
			backoff.Reset()
			broken = 0
		case errors.As(err, &e) && e.Code == CodeNoAnswer && broken+1 < len(w.nodes):
			broken++ // the other nodes may not have been asked yet
		case err != nil:
			broken = 0
			if !report(err) || !IsTemporary(err) {
				return
			}
		}
		delay := backoff.Next()
		if errors.As(err, &e) && e.Code == api.CodeOverloaded {
			delay = overloadDelay(e.RetryAfter, maxTimeLimit)
		}
		if !sleep(ctx, delay) {
			return
		}
	}
}

// consumeStream opens one stream, and yields its changes until it ends. The errors within it go to report.
func (w *watcher) consumeStream(ctx context.Context, report func(error) bool) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := time.AfterFunc(watchIdleTimeout, func() { cancel(errSilentStream) })
	defer silent.Stop()
	query := url.Values{"since": {w.resumeToken}}
	setUnlessEmpty(query, "prefix", w.prefix)
	if w.options.R != "" {
		query.Set("r", w.options.R)
	}
	node, err := w.streamLines(ctx, Request{
		Method: http.MethodGet,
		Path:   "/v1/watch/" + url.PathEscape(w.bucket),
		Query:  query,
		Each: func(line []byte) error {
			silent.Stop()
			defer silent.Reset(watchIdleTimeout)
			w.received = true
			event, err := decodeEvent(line)
			if err != nil {
				return fmt.Errorf("%w: %w", errUndecodable, err)
			}
			if err := w.deliver(ctx, event); err != nil {
				return err
			}
			if event.Error != nil && !report(&Error{Problem: *event.Error}) {
				return errLoopEnded
			}
			return nil
		},
	})
	if err == nil {
		w.rotation.demote(node) // a node ends the stream only if it can no longer serve it
	}
	return err
}

// deliver passes one line of a stream to the consumer.
func (w *watcher) deliver(ctx context.Context, event api.WatchEvent) error {
	if event.Reset {
		w.resumeToken = ""
		if !w.consumer.reset(event.Reason) {
			return errLoopEnded
		}
		if err := w.listAllKeys(ctx); err != nil {
			w.received = false
			return err
		}
		w.listingRejected = false
	}
	if event.Key != "" && !w.consumer.change(&api.Object{Bucket: w.bucket, Key: event.Key, Context: event.Context, Values: event.Values}) {
		return errLoopEnded
	}
	if event.Reset || event.ResumeToken != "" {
		w.resumeToken = event.ResumeToken
		if !w.consumer.position(event.ResumeToken, event.More) {
			return errLoopEnded
		}
	}
	return nil
}

func (w *watcher) listAllKeys(ctx context.Context) error {
	query := url.Values{"values": {"true"}}
	setUnlessEmpty(query, "prefix", w.prefix)
	for object, err := range paginate[api.Object](ctx, w.lister, w.bucket, query, math.MaxInt, objectPageSize) {
		if e, ok := errors.AsType[*Error](err); ok && e.Code == api.CodeInvalidArgument {
			return fmt.Errorf("%w: %w", errListingRejected, err)
		}
		if err != nil {
			return err
		}
		object.Bucket = w.bucket
		if !w.consumer.change(&object) {
			return errLoopEnded
		}
	}
	return nil
}

// stateFilter is the consumer of Watch. It hides resets by comparing each key with its previous state.
type stateFilter struct {
	bucket string
	yield  func(*api.Object, error) bool
	ready  func() // is called whenever all keys have been yielded

	known    map[api.Key]uint64 // for each existing key, a hash of the state that was yielded last
	unlisted map[api.Key]uint64 // the known keys that the listing has not had yet; nil between listings
	seed     maphash.Seed
}

func (f *stateFilter) reset(api.ResetReason) bool {
	f.unlisted = maps.Clone(f.known)
	return true
}

func (f *stateFilter) position(string, bool) bool {
	for key := range f.unlisted {
		if !f.change(&api.Object{Bucket: f.bucket, Key: key, Context: NoContext}) {
			return false
		}
	}
	f.unlisted = nil
	f.ready()
	return true
}

// change yields a key, unless the same state was yielded last.
func (f *stateFilter) change(object *api.Object) bool {
	delete(f.unlisted, object.Key)
	state := uint64(0)
	if n := len(object.Values); n > 0 {
		state = maphash.String(f.seed, object.Context) + uint64(n) // some may have expired
	}
	if f.known[object.Key] == state {
		return true
	}
	if state == 0 {
		delete(f.known, object.Key)
	} else {
		f.known[object.Key] = state
	}
	return f.yield(object, nil)
}
