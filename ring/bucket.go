package ring

import (
	"strconv"
	"strings"
	"time"
)

// generationSeparator precedes the generation in a bucket ID. Bucket names cannot contain it.
const generationSeparator = "#"

// HiddenBucketPrefix begins the names of the buckets that Rondo uses internally. The names that clients
// use cannot contain it.
const HiddenBucketPrefix = "$"

// IsHiddenBucket reports whether a bucket name or ID is internal, and must not be shown to clients.
func IsHiddenBucket(name string) bool { return strings.HasPrefix(name, HiddenBucketPrefix) }

// HistoryBucketPrefix, followed by the name of a bucket, names the bucket that holds its history. The names that
// clients choose cannot contain it.
const HistoryBucketPrefix = "~history."

// IsHistoryBucket reports whether a bucket name or ID is that of a history bucket.
func IsHistoryBucket(name string) bool { return strings.HasPrefix(name, HistoryBucketPrefix) }

// IsClientBucket reports whether a bucket name or ID is neither hidden nor that of a history bucket.
func IsClientBucket(name string) bool { return !IsHiddenBucket(name) && !IsHistoryBucket(name) }

// History describes the history that each store keeps for a bucket with keep_history. See package past.
type History struct {
	Source string        // the ID of that bucket
	Bucket string        // the ID of its history bucket
	Keep   time.Duration // how long a state is kept once it is replaced
	Since  uint64        // see bucket.HistoryState

	Restoring uint64 // likewise

	// Collected is set only by bucket.Registry.KeptHistory. New writes get later timestamps, even if it is in the future.
	Collected uint64
}

// WindowStart returns the earliest time for which the history is complete, in nanoseconds since 1970.
func (h History) WindowStart(now time.Time) uint64 {
	return max(h.Since, uint64(max(0, now.Add(-h.Keep).UnixNano())))
}

// BucketID returns the ID of one generation of a bucket. Clients use names, but keys are stored and
// replicated under IDs, so that the data of a dropped bucket can never be mistaken for that of a new
// bucket with the same name. The ID of generation 0 is the name itself.
func BucketID(name string, generation uint64) string {
	if generation == 0 {
		return name
	}
	return name + generationSeparator + strconv.FormatUint(generation, 10)
}

// SplitBucketID is the inverse of BucketID. It does not allocate. A string that BucketID cannot have
// produced is returned as a name with generation 0.
func SplitBucketID(id string) (name string, generation uint64) {
	name, suffix, found := strings.Cut(id, generationSeparator)
	if !found {
		return id, 0
	}
	generation, err := strconv.ParseUint(suffix, 10, 64)
	if err != nil || suffix[0] == '0' {
		return id, 0
	}
	return name, generation
}

// BucketName returns the name in a bucket ID.
func BucketName(id string) string {
	name, _ := SplitBucketID(id)
	return name
}

// GenerationState says how the generation in a bucket ID relates to the bucket settings of a layout.
type GenerationState uint8

// The states of a generation. Only the current one accepts reads and writes.
const (
	// GenerationCurrent is the generation that the bucket's name refers to.
	GenerationCurrent GenerationState = iota

	// GenerationFuture was started by a layout that this node does not have yet.
	GenerationFuture

	// GenerationSuperseded ended when the bucket got new storage settings without confirmation from
	// every present or former member, or ones that ended last-write-wins. It was empty on all nodes that
	// responded. Any keys that it has may be acknowledged writes, which must be saved before they are
	// deleted.
	GenerationSuperseded

	// GenerationDropped ended when the bucket was dropped. Its keys are to be deleted.
	GenerationDropped
)

// HasEnded reports whether the generation is superseded or dropped.
func (s GenerationState) HasEnded() bool {
	return s == GenerationSuperseded || s == GenerationDropped
}
