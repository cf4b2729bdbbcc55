package kv

import (
	"testing"

	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// A key that is written right after a drop can get the dot that it had before.
func TestETagDoesNotSurviveDrop(t *testing.T) {
	object, _ := vclock.Object{}.Put(1<<32, vclock.Clock{}, vclock.Sibling{Time: 1, Value: []byte("x")})
	before := etagOf(&call.Call{BucketID: ring.BucketID("b", 0)}, "k", object)
	after := etagOf(&call.Call{BucketID: ring.BucketID("b", 1)}, "k", object)
	if before == after {
		t.Errorf("both generations have the ETag %s", before)
	}
}
