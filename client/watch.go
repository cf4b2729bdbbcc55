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
	"time"

	"github.com/rondodb/rondo/api"
)

// silence is how long a node may say nothing to a watcher. Nodes that work say something every ten
// seconds. TCP finds out earlier about machines that are gone; see keepAlive.
const silence = 22 * time.Second

// Watch yields the keys of a bucket that begin with a prefix: first all that there are, and then
// each one when it has changed, as Get returns it but for the receipt. One that was deleted, or has
// expired, has no values.
//
// Several changes of a key may come as one, but its last state always comes, whatever happens to
// the nodes. For that, Watch reads all keys again after some failures, and yields those that
// differ. It remembers some hundred bytes for each key.
//
// Watch ends with ctx, or with the loop. An error means that no node can tell what changes now, or
// that a change could not be decoded. If the loop goes on, Watch tries again, unless the request
// itself is wrong, or a right is missing. Of the options that concern reads, it honors only R,
// which must be "local", "quorum", "each" or "all".
func (c *Client) Watch(
	ctx context.Context, bucket, prefix string,
) iter.Seq2[*api.Object, error] {
	return func(yield func(*api.Object, error) bool) {
		if err := c.options.checkWatch(); err != nil {
			yield(nil, err)
			return
		}
		w := watcher{
			Client: c, bucket: bucket, prefix: prefix, yield: yield,
			known: map[api.Key]uint64{}, seed: maphash.MakeSeed(),
		}
		broken := 0 // streams in a row that broke before their first line
		for pause := firstPause; ; pause = min(2*pause, lastPause) {
			w.heard = false
			err := w.follow(ctx)
			if ctx.Err() != nil || errors.Is(err, errLoopEnded) {
				return
			}
			var e *Error
			switch {
			case errors.Is(err, errUndecodable):
				w.mark = "" // reading all keys recovers the change that was in the line
				if !yield(nil, err) {
					return
				}
			case w.heard: // the node has stopped, or is partitioned
				pause = firstPause
				broken = 0
			case errors.As(err, &e) && e.Code == CodeNoAnswer && broken+1 < len(c.nodes):
				broken++ // the other nodes may not have been asked yet
			case err != nil:
				broken = 0
				if !yield(nil, err) || !IsTemporary(err) {
					return
				}
			}
			if !sleep(ctx, pause) {
				return
			}
		}
	}
}

var (
	errLoopEnded   = errors.New("the loop has ended")
	errUndecodable = errors.New("decode a change")
)

// watcher is one run of Watch.
type watcher struct {
	*Client
	bucket, prefix string
	yield          func(*api.Object, error) bool
	known          map[api.Key]uint64 // what was yielded last of the keys with values
	seed           maphash.Seed
	mark           string // "" = all keys must be read
	heard          bool   // a node has said something
}

// follow passes on what one node says.
func (w *watcher) follow(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silent := time.AfterFunc(silence, cancel)
	defer silent.Stop()
	query := url.Values{"prefix": {w.prefix}, "since": {w.mark}}
	if w.options.R != "" {
		query.Set("r", w.options.R)
	}
	node, err := w.stream(ctx, Request{
		Method: http.MethodGet,
		Path:   "/v1/watch/" + url.PathEscape(w.bucket),
		Query:  query,
		Each: func(line []byte) error {
			silent.Stop()
			defer silent.Reset(silence)
			w.heard = true
			var news api.Watched
			if err := json.Unmarshal(line, &news); err != nil {
				return fmt.Errorf("%w: %w", errUndecodable, err)
			}
			if news.Reset {
				w.mark = ""
				if err := w.readAll(ctx); err != nil {
					w.heard = false
					return err
				}
			}
			w.mark = cmp.Or(news.Mark, w.mark)
			if news.Key == "" {
				return nil
			}
			return w.tell(&api.Object{
				Bucket: w.bucket, Key: news.Key, Context: news.Context, Values: news.Values,
			})
		},
	})
	if err == nil {
		w.rotation.demote(node) // a node ends the stream only if it cannot serve it any more
	}
	return err
}

// readAll yields all keys that have changed since they were yielded last.
func (w *watcher) readAll(ctx context.Context) error {
	query := url.Values{"prefix": {w.prefix}, "values": {"true"}}
	there := make(map[api.Key]bool, len(w.known))
	for object, err := range pages[api.Object](ctx, w.Client, w.bucket, query, math.MaxInt,
		groupPage) {
		if err != nil {
			return err
		}
		object.Bucket = w.bucket
		there[object.Key] = true
		if err := w.tell(&object); err != nil {
			return err
		}
	}
	for key := range w.known {
		if !there[key] {
			if err := w.tell(&api.Object{Bucket: w.bucket, Key: key}); err != nil {
				return err
			}
		}
	}
	return nil
}

// tell yields a key, unless the loop has just that of it.
func (w *watcher) tell(object *api.Object) error {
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
