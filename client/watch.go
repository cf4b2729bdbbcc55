package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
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
// watch now, that a change could not be decoded, or that the bucket was dropped during two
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
		if err := c.options.checkWatch(); err != nil {
			yield(nil, err)
			return
		}
		w := watcher{
			Client: c,
			bucket: bucket,
			prefix: prefix,
			yield:  yield,
			ready:  sync.OnceFunc(ready),
			known:  map[api.Key]uint64{},
			seed:   maphash.MakeSeed(),
		}
		broken := 0 // streams in a row that broke before their first line
		backoff := retryBackoff
		for {
			w.received = false
			err := w.consumeStream(ctx)
			if ctx.Err() != nil || errors.Is(err, errLoopEnded) {
				return
			}
			var e *Error
			switch {
			case errors.Is(err, errListingRejected) && !w.listingRejected:
				w.listingRejected = true // the next stream lists the new bucket, so this is no failure yet
			case errors.Is(err, errUndecodable), errors.Is(err, errListingRejected):
				w.resumeToken = "" // reading all keys recovers what was missed
				if !yield(nil, err) {
					return
				}
			case w.received: // the node has stopped, or is partitioned
				backoff.Reset()
				broken = 0
			case errors.As(err, &e) && e.Code == CodeNoAnswer && broken+1 < len(c.nodes):
				broken++ // the other nodes may not have been asked yet
			case err != nil:
				broken = 0
				if !yield(nil, err) || !IsTemporary(err) {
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
}

var (
	errLoopEnded   = errors.New("the loop has ended")
	errUndecodable = errors.New("decode a change")

	// errListingRejected means that a node has accepted the watch, but not the listing of the same keys.
	// A drop of the bucket between two pages causes that, because it invalidates the cursor.
	errListingRejected = errors.New("reload all keys")
)

// watcher is one run of Watch.
type watcher struct {
	*Client
	bucket string
	prefix string
	yield  func(*api.Object, error) bool
	ready  func() // is called whenever all keys have been yielded

	known       map[api.Key]uint64 // for each existing key, a hash of the state that was yielded last
	seed        maphash.Seed
	resumeToken string // the resume position; "" means that all keys must be read
	received    bool   // the current stream has delivered a line

	listingRejected bool // a listing was rejected, and none has been completed since
}

// consumeStream opens one stream, and yields its changes until it ends.
func (w *watcher) consumeStream(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silent := time.AfterFunc(watchIdleTimeout, cancel)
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
			var event api.WatchEvent
			if err := json.Unmarshal(line, &event); err != nil {
				return fmt.Errorf("%w: %w", errUndecodable, err)
			}
			if event.Reset {
				w.resumeToken = ""
				if err := w.resyncAllKeys(ctx); err != nil {
					w.received = false
					return err
				}
				w.listingRejected = false
				w.ready()
			}
			w.resumeToken = cmp.Or(event.ResumeToken, w.resumeToken)
			if event.Key == "" {
				return nil
			}
			return w.yieldIfChanged(&api.Object{
				Bucket:  w.bucket,
				Key:     event.Key,
				Context: event.Context,
				Values:  event.Values,
			})
		},
	})
	if err == nil {
		w.rotation.demote(node) // a node ends the stream only if it can no longer serve it
	}
	return err
}

// resyncAllKeys yields all keys that have changed since they were yielded last.
func (w *watcher) resyncAllKeys(ctx context.Context) error {
	query := url.Values{"values": {"true"}}
	setUnlessEmpty(query, "prefix", w.prefix)
	exists := make(map[api.Key]bool, len(w.known))
	for object, err := range paginate[api.Object](ctx, w.Client, w.bucket, query, math.MaxInt, objectPageSize) {
		if e, ok := errors.AsType[*Error](err); ok && e.Code == api.CodeInvalidArgument {
			return fmt.Errorf("%w: %w", errListingRejected, err)
		}
		if err != nil {
			return err
		}
		object.Bucket = w.bucket
		exists[object.Key] = true
		if err := w.yieldIfChanged(&object); err != nil {
			return err
		}
	}
	for key := range w.known {
		if !exists[key] {
			if err := w.yieldIfChanged(&api.Object{Bucket: w.bucket, Key: key, Context: NoContext}); err != nil {
				return err
			}
		}
	}
	return nil
}

// yieldIfChanged yields a key, unless the same state was yielded last.
func (w *watcher) yieldIfChanged(object *api.Object) error {
	state := uint64(0)
	if n := len(object.Values); n > 0 {
		state = maphash.String(w.seed, object.Context) + uint64(n) // some may have expired
	}
	if w.known[object.Key] == state {
		return nil
	}
	if state == 0 {
		delete(w.known, object.Key)
	} else {
		w.known[object.Key] = state
	}
	if !w.yield(object, nil) {
		return errLoopEnded
	}
	return nil
}
