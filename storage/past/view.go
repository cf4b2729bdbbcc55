package past

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// View selects what replicas return from the history of a bucket.
type View struct {
	History string // the ID of the history bucket
	At      uint64 // later states are left out

	// Count is how many different times the states of a key may have. With 0, a replica returns those that
	// together make up the state at At.
	Count int

	// ChangedSince, unless 0, restricts listings to the keys that have changed from then up to At.
	ChangedSince uint64
}

const (
	// viewPrefix begins the bucket ID of a view. The names that clients use cannot contain it.
	viewPrefix = "@"

	// viewFieldsLen is the size of At, ChangedSince and Count, which follow it in hexadecimal.
	viewFieldsLen = 8 + 8 + 1

	// MaxCount is the highest View.Count.
	MaxCount = 100
)

// IsView reports whether a bucket ID is that of a view.
func IsView(id string) bool { return strings.HasPrefix(id, viewPrefix) }

// BucketID returns the bucket ID under which the view is read.
func (v View) BucketID() string {
	fields := binary.BigEndian.AppendUint64(nil, v.At)
	fields = binary.BigEndian.AppendUint64(fields, v.ChangedSince)
	return viewPrefix + hex.EncodeToString(append(fields, byte(v.Count))) + v.History
}

// ParseView is the inverse of View.BucketID. For any other ID, it returns a view without a history.
func ParseView(id string) View {
	const end = len(viewPrefix) + 2*viewFieldsLen
	if !IsView(id) || len(id) < end {
		return View{}
	}
	var fields [viewFieldsLen]byte
	if _, err := hex.Decode(fields[:], []byte(id[len(viewPrefix):end])); err != nil {
		return View{}
	}
	return View{History: id[end:], At: binary.BigEndian.Uint64(fields[:]), ChangedSince: binary.BigEndian.Uint64(fields[8:]), Count: int(fields[16])}
}

// The kinds that only items have.
const (
	// Head is the replica's current version of a register, without its value. Counter is that of the stored dot.
	Head Kind = 'h'

	// More means that the replica has left out states up to this Time.
	More Kind = 'm'
)

// Item is a part of a replica's answer for one key of a view.
type Item struct {
	ID
	Restored bool   // the entry is from a backup
	State    []byte // an encoded object, or nil
}

// The timestamps of a reply's siblings. A quorum read drops a sibling that another replica lacks, unless it is later
// than that replica's stable timestamp, which is 0 for a view.
const (
	recordedItem = 1
	restoredItem = 2
)

// NewReply returns the object with which a replica answers. Merging such objects gives the union of their items.
func NewReply(items []Item) (reply vclock.Object) {
	for _, item := range items {
		header := item.Append(nil)
		sibling := vclock.Sibling{Time: recordedItem, Metadata: header, Value: item.State}
		if item.Restored {
			sibling.Time = restoredItem
		}
		sibling.Dot = vclock.Dot{Actor: vclock.Actor(ring.LeafHash(ring.Digest(header)+sibling.Time, ring.Digest(item.State))), Counter: 1}
		if !reply.Clock.Contains(sibling.Dot) {
			reply.Clock = reply.Clock.With(sibling.Dot)
			reply.Siblings = append(reply.Siblings, sibling)
		}
	}
	slices.SortFunc(reply.Siblings, vclock.CompareNewest)
	return reply
}

// itemsOf is the inverse of NewReply. It orders the items by their times, newest first.
func itemsOf(reply vclock.Object) ([]Item, error) {
	items := make([]Item, len(reply.Siblings))
	for i, sibling := range reply.Siblings {
		if len(sibling.Metadata) != idLen {
			return nil, vclock.ErrCorrupt
		}
		items[i] = Item{ID: ParseID(sibling.Metadata), Restored: sibling.Time == restoredItem, State: sibling.Value}
	}
	slices.SortStableFunc(items, func(a, b Item) int { return cmp.Compare(b.Time, a.Time) })
	return items, nil
}
