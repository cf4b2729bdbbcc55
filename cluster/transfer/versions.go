package transfer

import (
	"bytes"
	"encoding/json"
	"reflect"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
)

// unexpiredVersions returns a copy of the versions without those that have expired.
func unexpiredVersions(versions []api.Value, now time.Time) []api.Value {
	return slices.DeleteFunc(slices.Clone(versions), func(v api.Value) bool {
		return !v.Expires.IsZero() && !v.Expires.After(now)
	})
}

// dataSize returns the total size of the values, in bytes.
func dataSize(versions []api.Value) (size int) {
	for _, v := range versions {
		size += len(v.Data)
	}
	return size
}

// sameVersions reports whether a key has exactly the wanted versions, in any order. It ignores
// expired versions on both sides.
func sameVersions(want, have []api.Value, bucket api.Bucket) bool {
	now := time.Now()
	have = unexpiredVersions(have, now)
	for _, w := range unexpiredVersions(want, now) {
		i := slices.IndexFunc(have, func(h api.Value) bool { return sameVersion(w, h, bucket) })
		if i < 0 {
			return false
		}
		have = slices.Delete(have, i, i+1)
	}
	return len(have) == 0
}

// sameVersion reports whether a stored version is equivalent to a wanted one. In a linearizable
// bucket, its revision must also be at least as high, because revisions serve as fencing tokens.
func sameVersion(want, have api.Value, bucket api.Bucket) bool {
	switch {
	case !want.Expires.Equal(have.Expires):
		return false
	case bucket.Consistency == api.Linearizable && have.Revision() < want.Revision():
		return false
	case bucket.Resolve == "merge": // such a bucket normalizes the content type and the formatting
		return api.IsJSON(want.ContentType) && sameDocument(want.Data, have.Data)
	}
	return want.ContentType == have.ContentType && bytes.Equal(want.Data, have.Data)
}

// sameDocument reports whether two JSON documents are equal, ignoring formatting and field order.
func sameDocument(a, b []byte) bool {
	if bytes.Equal(a, b) {
		return true
	}
	var documents [2]any
	for i, data := range [][]byte{a, b} {
		d := json.NewDecoder(bytes.NewReader(data))
		d.UseNumber()
		if d.Decode(&documents[i]) != nil {
			return false
		}
	}
	return reflect.DeepEqual(documents[0], documents[1])
}
