package quorum

import (
	"bytes"
	"context"
	"errors"

	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

// In a bucket that merges, every version of a key is a document.Document, which includes all that
// its coordinator had of the key. Replicas, hints and repair treat it like any value. Readers are
// shown the documents of all siblings joined.

// documentOf joins the versions of a key. The document expires with the last of them; 0 = never.
func documentOf(o vclock.Object, now uint64) (d document.Document, expiry uint64, err error) {
	lasting := false
	for i := range o.Siblings {
		s := &o.Siblings[i]
		next, err := document.Decode(s.Value)
		if err != nil {
			return d, 0, err
		}
		if s.Expiry == 0 {
			lasting = true
		}
		expiry = max(expiry, s.Expiry)
		if i == 0 {
			d = next
		} else {
			d = document.Join(d, next)
		}
	}
	if lasting {
		return d, 0, nil
	}
	if len(o.Siblings) > 0 && now >= expiry {
		err = d.Put(document.Version{}, nil, d.Seen)
	}
	return d, expiry, err
}

// merged returns an object of a bucket that merges as readers see it: with one value or tombstone.
func merged(o vclock.Object, now uint64) (vclock.Object, error) {
	d, expiry, err := documentOf(o, now)
	if err != nil {
		return o, err
	}
	newest := o.Siblings[0]
	s := vclock.Sibling{Dot: newest.Dot, Time: newest.Time, Tombstone: !d.Exists()}
	if !s.Tombstone {
		s.ContentType, s.Value, s.Expiry = vclock.TypeJSON, d.AppendJSON(nil), expiry
	}
	return vclock.Object{Clock: o.Clock, Siblings: []vclock.Sibling{s}}, nil
}

// isDocument reports whether an object is of a bucket that merges.
func isDocument(o vclock.Object) bool {
	return len(o.Siblings) > 0 && o.Siblings[0].ContentType == document.Type
}

// newDocument is newVersion for a bucket that merges. The new version includes everything that is
// there, so it replaces all of it.
func (v *version) newDocument(old vclock.Object, after uint64) (vclock.Object, error) {
	past := vclock.Context{Clock: old.Clock}
	if c := v.options.Context; c != nil {
		if past = *c; v.covered { // what is still missing was collected everywhere, or is lost
			old.Clock = old.Clock.Join(c.Clock)
		} else if !old.Clock.Covers(c.Clock) { // what was read here before was collected
			return refused(&Error{
				Code: CodeUnavailable, Detail: "this node lacks what the context covers: try again",
				remedy: remedyOwner,
			})
		}
	} else if v.options.Fresh {
		past = vclock.Context{}
	}
	wall := v.now()
	at, err := stamp(wall, max(old.MaxTime(), past.Time, after))
	if err != nil {
		return refused(&Error{
			Code: CodeUnavailable, Detail: "this node cannot stamp the write: " + err.Error(),
			remedy: remedyOwner,
		})
	}
	d, expiry, err := documentOf(old, nanos(wall))
	if err != nil {
		return vclock.Object{}, err
	}
	if !v.value.Delete && v.value.ContentType != vclock.TypeJSON {
		return refused(&Error{
			Code: CodeInvalid, Detail: "a bucket that merges takes JSON objects alone, as in " +
				`{"a":1}`,
		})
	}
	existed, dot := d.Exists(), vclock.Dot{Actor: v.actor, Counter: old.Clock.Next(v.actor)}
	if err := v.apply(&d, document.Version{Dot: dot, Time: at}, past.Clock); err != nil {
		return refused(changeError(err))
	}
	d.Seen = old.Clock.With(dot)
	switch ttl := v.ttl; {
	case !d.Exists():
		expiry = vclock.Removed
	case v.value.Patch && v.value.TTL == 0 && existed: // it keeps its expiry
	case ttl > 0:
		if expiry = v.end(wall); expiry > latestTime {
			return refused(&Error{
				Code: CodeInvalid, Detail: "the value would expire after the year 2250",
			})
		}
	default:
		expiry = 0
	}
	out, _ := old.Put(v.actor, old.Clock, vclock.Sibling{
		Time: at, Expiry: expiry, ContentType: document.Type, Value: d.Encode(),
	})
	if size := vclock.EncodedSize(out); size > maxObjectSize {
		return refused(&Error{
			Code: CodeTooLarge, Detail: "the document would take more than 64 MiB",
		})
	}
	first := vclock.Clock{}.With(v.dot) // if the change is made once more
	v.dot, v.stamp, v.siblings = dot, at, 1
	if v.expiry = expiry; expiry == vclock.Removed {
		v.expiry = 0
	}
	switch {
	case v.options.ReturnValue: // the writer is shown everything
		past = old.Context()
	case v.value.Patch && v.options.Context == nil: // it has seen nothing but its patch
		past = vclock.Context{}
	}
	past.Clock = past.Clock.Join(first)
	v.context = past.With(dot, at)
	return out, nil
}

// apply makes the change of this write in a document. covers is what a PUT or DELETE replaces. Only
// the first call adds to numbers.
func (v *version) apply(d *document.Document, as document.Version, covers vclock.Clock) error {
	again := v.dot != (vclock.Dot{})
	if v.value.Patch {
		return d.Patch(as, v.value.Bytes, again)
	}
	if again {
		covers = covers.With(v.dot)
	}
	if v.value.Delete {
		return d.Put(as, nil, covers)
	}
	return d.Put(as, v.value.Bytes, covers)
}

// changeError explains to a client why a document cannot be changed.
func changeError(err error) *Error {
	e := &Error{Code: CodeInvalid, Detail: err.Error()}
	switch {
	case errors.Is(err, document.ErrTooMany):
		e.Code = CodeTooLarge
	case errors.Is(err, document.ErrNotNumber), errors.Is(err, document.ErrNoObject):
		e.Code = CodeConflict
	case errors.Is(err, document.ErrUnseen):
		e.Code = CodeConflict
		e.Detail += ": read the key again, or use PATCH, which keeps additions"
	}
	return e
}

// besideRemovable reports whether this version stands beside one that deletes, or that will expire.
// An owner that lacks this version may collect the other one, and forget what that has removed.
// This version still has it. So it must be replaced by one that includes both.
func (v *version) besideRemovable(o vclock.Object) bool {
	own, removable := false, false
	for i := range o.Siblings {
		own = own || o.Siblings[i].Dot == v.dot
		removable = removable || o.Siblings[i].Expiry != 0
	}
	return own && removable && len(o.Siblings) > 1
}

// hidden reports whether a reader of an object would miss a part of this write, because something
// stands there that was written without knowledge of it. It may have been acknowledged before this
// write began, and have a later time, stamped by a fast clock.
//
// It also reports true if a reader sees nothing at all, because concurrent deletes have each left
// what the other one removed. Each version alone has something, so listings would show the key.
func (v *version) hidden(o vclock.Object) bool {
	there := false
	for i := range o.Siblings {
		there = there || o.Siblings[i].Dot == v.dot
	}
	if !there || len(o.Siblings) == 1 { // whoever replaced this version has seen it
		return false
	}
	d, _, err := documentOf(o, nanos(v.now()))
	if err != nil {
		return false
	}
	covers := d.Seen
	if c := v.options.Context; c != nil {
		covers = c.Clock
	} else if v.options.Fresh {
		covers = vclock.Clock{}
	}
	shown := d.AppendJSON(nil)
	if len(shown) == 0 {
		return true
	}
	if v.apply(&d, document.Version{Time: o.MaxTime() + 1}, covers) != nil {
		return false // a number has grown meanwhile
	}
	return !bytes.Equal(shown, d.AppendJSON(nil))
}

// readCovered reads what the context of a write covers, if this node lacks some of it. A document
// that claimed to include that would lose additions.
func (w *write) readCovered(ctx context.Context) (vclock.Object, *Error) {
	c := w.options.Context
	if c == nil {
		return vclock.Object{}, nil
	}
	if encoded, _, err := w.c.store.Get(w.key); err == nil {
		o, err := vclock.DecodeObject(encoded)
		if len(encoded) > 0 && err == nil && o.Clock.Covers(c.Clock) {
			return vclock.Object{}, nil
		}
	}
	found, e := w.c.get(ctx, w.key, ReadOptions{Session: c, Sloppy: w.options.Sloppy})
	w.covered = e == nil
	return found.Object, e
}
