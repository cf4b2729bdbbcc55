package quorum

import (
	"slices"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/storage/vclock"
)

// Restore is what a restored key brings along besides its newest version.
type Restore struct {
	// Older has the other siblings, newest first. Only their type, value and expiry count.
	Older []vclock.Sibling
	// Revision is the one that the key had in a linearizable bucket, 0 = none.
	Revision uint64
}

// RestoreValue returns the write that gives a key these versions at once, newest first. There must be
// at least one. They keep their type, bytes and expiry, whatever the bucket's TTL and Config.MaxValue
// are. They get new dots and timestamps: with the old ones, replicas would take them for versions
// whose deletes were collected.
func RestoreValue(versions []vclock.Sibling, revision uint64) Value {
	newest := versions[0]
	v := Value{
		ContentType: newest.ContentType,
		Bytes:       newest.Value,
		Expiry:      newest.Expiry,
		Restore:     &Restore{Older: versions[1:], Revision: revision},
	}
	if v.Expiry == 0 {
		v.TTL = -1
	}
	return v
}

// older returns the siblings that the write stores besides the value itself.
func (v *Value) older() []vclock.Sibling {
	if v.Restore == nil {
		return nil
	}
	return v.Restore.Older
}

func (r *Restore) check() *Error {
	if len(r.Older) >= maxSiblings {
		return reject(CodeInvalid, "a key has at most %d versions: merge them", maxSiblings)
	}
	if r.Revision >= latestTime {
		return reject(CodeInvalid, "%d is too large for a revision", r.Revision)
	}
	for _, s := range r.Older {
		if s.ContentType == vclock.TypeDocument {
			return reject(CodeInvalid, "the Content-Type %s is reserved for merge buckets", vclock.TypeDocument)
		}
		if s.Expiry > latestTime {
			return reject(CodeInvalid, "the value would expire after the year 2250")
		}
	}
	return nil
}

// putOlder adds the older siblings of a restore, which replace what past covers. Their timestamps
// count up from at. It returns past with the new versions.
func (v *version) putOlder(o vclock.Object, past vclock.Context, at uint64) (vclock.Object, vclock.Context) {
	replaces := past.Clock
	for _, s := range slices.Backward(v.value.older()) {
		var dot vclock.Dot
		o, dot = o.Put(v.actor, replaces, vclock.Sibling{Time: at, Expiry: s.Expiry, ContentType: s.ContentType, Value: s.Value})
		past = past.With(dot, at)
		at++
	}
	return o, past
}

func (r *Restore) wire(c *wire.Codec) {
	c.Number(&r.Revision)
	wire.Each(c, &r.Older, 3, func(s *vclock.Sibling) {
		c.Number(&s.Expiry)
		wire.Text(c, &s.ContentType)
		c.Bytes(&s.Value)
	})
}
