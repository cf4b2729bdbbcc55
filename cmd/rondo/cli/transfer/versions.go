package transfer

import (
	"bytes"
	"encoding/json"
	"reflect"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
)

// unexpired returns a copy of the versions without those that have expired.
func unexpired(versions []api.Value, now time.Time) []api.Value {
	return slices.DeleteFunc(slices.Clone(versions), func(v api.Value) bool {
		return !v.Expires.IsZero() && !v.Expires.After(now)
	})
}

// dataSize returns the bytes of all versions together.
func dataSize(versions []api.Value) (size int) {
	for _, v := range versions {
		size += len(v.Data)
	}
	return size
}

// sameVersions reports whether a key of a bucket already has the wanted versions and no others, in
// any order.
func sameVersions(want, have []api.Value, bucket api.Bucket) bool {
	now := time.Now()
	have = unexpired(have, now)
	for _, w := range unexpired(want, now) {
		i := slices.IndexFunc(have, func(h api.Value) bool { return sameVersion(w, h, bucket) })
		if i < 0 {
			return false
		}
		have = slices.Delete(have, i, i+1)
	}
	return len(have) == 0
}

func sameVersion(want, have api.Value, bucket api.Bucket) bool {
	switch {
	case !want.Expires.Equal(have.Expires):
		return false
	case bucket.Consistency == api.Linearizable && have.Revision() < want.Revision():
		return false
	case bucket.Resolve == "merge": // it keeps the document, not its type and formatting
		return api.IsJSON(want.ContentType) && sameDocument(want.Data, have.Data)
	}
	return want.ContentType == have.ContentType && bytes.Equal(want.Data, have.Data)
}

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
