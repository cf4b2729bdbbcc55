package client

import (
	"cmp"
	"context"
	"iter"

	"github.com/rondodb/rondo/api"
)

// A page ends without a new token at these limits. They exceed those of a node's pages, so that a slow
// consumer reaches a token before it stalls the stream.
const (
	maxPageChanges = 5000
	maxPageBytes   = 16 << 20
)

// ChangePage is a part of what Client.Changes yields.
type ChangePage struct {
	Changes []*api.Object // to be applied in order; a deleted or expired key has no values
	Token   string        // resumes after these changes; "" while the copy is incomplete
	More    bool          // the copy has not caught up yet
}

// Changes keeps a copy of the keys that begin with prefix up to date. It is a preview. For every page,
// even an empty one, apply its changes and save its token, together. since is the saved token, or "".
// With BucketConfig.KeepChanges, a token resumes through any node.
//
// If it cannot resume, Changes yields a page with the token "", calls onReset, which must discard the
// copy, and then yields all keys. An error from onReset is yielded, and ends the sequence. Other errors
// and the options are those of Watch, but R is "quorum" by default.
func (c *Client) Changes(ctx context.Context, bucket, prefix, since string, onReset func(api.ResetReason) error) iter.Seq2[*ChangePage, error] {
	return func(yield func(*ChangePage, error) bool) {
		if onReset == nil {
			yield(nil, invalidArgument("onReset is nil: pass a function that discards your copy"))
			return
		}
		if err := c.options.checkWatch("Changes"); err != nil {
			yield(nil, err)
			return
		}
		options := c.options
		options.R = cmp.Or(options.R, "quorum") // a listing at the bucket's level could be stale
		pages := &pager{yield: yield, onReset: onReset, token: since}
		w := watcher{Client: c.With(options), bucket: bucket, prefix: prefix, consumer: pages, resumeToken: since}
		if options.R == "local" {
			options.R = "each" // the listing may fail over to another region than that of the token
		}
		w.lister = c.With(options)
		w.run(ctx, func(err error) bool { return yield(nil, err) })
	}
}

// pager is the consumer of Changes.
type pager struct {
	yield   func(*ChangePage, error) bool
	onReset func(api.ResetReason) error
	token   string        // of the previous page
	changes []*api.Object // of the next page
	size    int           // of their values
}

func (p *pager) reset(reason api.ResetReason) bool {
	p.changes = nil
	if !p.position("", true) { // after a crash, the old token must not resume a discarded copy
		return false
	}
	err := p.onReset(reason)
	if err != nil {
		p.yield(nil, err)
	}
	return err == nil
}

func (p *pager) change(object *api.Object) bool {
	isFull := len(p.changes) >= maxPageChanges || p.size >= maxPageBytes
	if isFull && !p.position(p.token, true) {
		return false
	}
	p.changes = append(p.changes, object)
	for _, value := range object.Values {
		p.size += len(value.Data)
	}
	return true
}

func (p *pager) position(token string, more bool) bool {
	page := &ChangePage{Changes: p.changes, Token: token, More: more}
	p.token = token
	p.changes = nil
	p.size = 0
	return p.yield(page, nil)
}
