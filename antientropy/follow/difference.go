package follow

import (
	"bytes"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/storage/vclock"
)

// maxBeside is how many versions a key may have before a write refuses to add one.
const maxBeside = 100

// difference is what makes a key here show what it shows there.
type difference struct {
	here    vclock.Object     // as it was read
	missing []api.Value       // newest first
	extra   []*vclock.Sibling // shown here alone
	shown   int               // values here
}

// newDifference compares values, however often each of them is there.
func newDifference(there []api.Value, here vclock.Object) *difference {
	d := &difference{here: here, missing: slices.Clone(there)}
	for i := range here.Siblings {
		s := &here.Siblings[i]
		if s.Tombstone {
			continue
		}
		d.shown++
		at := slices.IndexFunc(d.missing, func(v api.Value) bool { return isCopy(s, v) })
		if at < 0 {
			d.extra = append(d.extra, s)
		} else {
			d.missing = slices.Delete(d.missing, at, at+1)
		}
	}
	return d
}

func isCopy(s *vclock.Sibling, v api.Value) bool {
	return s.ContentType == v.ContentType && bytes.Equal(s.Value, v.Data) &&
		s.Expiry == expiryOf(v)
}

func expiryOf(v api.Value) uint64 {
	if v.Expires.IsZero() {
		return 0
	}
	return uint64(v.Expires.UnixNano())
}

// next returns the next write; nil = there is no difference. What is missing is added first, and
// the last write replaces what is too much. So readers never miss what is there.
func (d *difference) next() *quorum.Write {
	if len(d.missing)+len(d.extra) == 0 {
		return nil
	}
	w := &quorum.Write{}
	switch last := len(d.missing) <= 1; {
	case last && len(d.extra) == d.shown && !d.here.Empty():
		c := d.here.Context() // with the tombstones
		w.Options.Context = &c
		d.extra = nil
	case last && len(d.extra) > 0:
		w.Options.Context = d.replace(len(d.extra))
	case last && d.here.Empty() && d.shown == 0: // it replaces what another node may just write
	case len(d.extra) > 0 && d.shown >= maxBeside: // there is no room for both
		w.Options.Context = d.replace(1)
	default:
		w.Options.Fresh = true
		d.shown++
	}
	if len(d.missing) == 0 {
		w.Value.Delete = true
		return w
	}
	v := d.missing[len(d.missing)-1]
	d.missing = d.missing[:len(d.missing)-1]
	w.Value = quorum.Value{
		ContentType: v.ContentType, Bytes: v.Data, TTL: -1, Expiry: expiryOf(v),
	}
	if w.Value.Expiry != 0 {
		w.Value.TTL = 0
	}
	return w
}

// replace returns a context that covers some of what is too much, and nothing else.
func (d *difference) replace(n int) *vclock.Context {
	c := &vclock.Context{}
	for _, s := range d.extra[:n] {
		c.Clock, c.Time = c.Clock.With(s.Dot), max(c.Time, s.Time)
	}
	d.extra = d.extra[n:]
	return c
}

// lasting returns the values that have not expired by a clock.
func lasting(values []api.Value, now time.Time) []api.Value {
	return slices.DeleteFunc(values, func(v api.Value) bool {
		return !v.Expires.IsZero() && !v.Expires.After(now)
	})
}
