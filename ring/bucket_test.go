package ring

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestBucketID(t *testing.T) {
	for _, generation := range []uint64{0, 1, 10, 1<<64 - 1} {
		id := BucketID("carts", generation)
		name, got := SplitBucketID(id)
		assert.Equal(t, "carts", name, "%q", id)
		assert.Equal(t, generation, got, "%q", id)
	}
	// A peer could send these. None may become a second spelling of a valid ID.
	for _, id := range []string{"carts#", "carts#0", "carts#01", "carts#-1", "carts#1#1", "carts#x"} {
		name, generation := SplitBucketID(id)
		assert.Equal(t, id, name, "%q", id)
		assert.Zero(t, generation, "%q", id)
	}
}
