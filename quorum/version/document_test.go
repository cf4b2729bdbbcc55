package version

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/vclock"
)

// An update sends back the expiry that it has read. That must not undo a later extension.
func TestAbsoluteExpiryDoesNotShortenUnseenWrites(t *testing.T) {
	r := &restoreTest{T: t, kind: request.Merging}
	creation := putOf(`{"a":1}`)
	creation.TTL = time.Second
	read := r.write(vclock.Object{}, 0, creation)
	expiryAfterUpdate := func(stored vclock.Object, seen vclock.Context) uint64 {
		update := putOf(`{"a":2}`)
		update.Value.Expiry = read.Siblings[0].Expiry
		update.TTL = request.MinTTL
		update.Context = &seen
		return r.write(stored, 2*time.Second, update).Siblings[0].Expiry
	}

	for _, ttl := range []time.Duration{time.Hour, -1} {
		extension := patchOf(`{"b":1}`)
		extension.Value.TTL = ttl
		extension.TTL = max(ttl, 0)
		extended := r.write(read, time.Millisecond, extension)
		assert.Equal(t, extended.Siblings[0].Expiry, expiryAfterUpdate(extended, read.Context()), "unseen TTL %v", ttl)
		assert.Equal(t, read.Siblings[0].Expiry, expiryAfterUpdate(extended, extended.Context()), "seen TTL %v", ttl)
	}
}
