package bulk

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math/big"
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

// withoutExpiry returns a copy of the versions in which none expires.
func withoutExpiry(versions []api.Value) []api.Value {
	versions = slices.Clone(versions)
	for i := range versions {
		versions[i].Expires = time.Time{}
	}
	return versions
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
func sameVersions(want, have []api.Value, bucket api.Bucket, now time.Time) bool {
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
	var hashes [2]documentHash
	for i, data := range [][]byte{a, b} {
		if !json.Valid(data) { // this also limits the depth
			return false
		}
		d := json.NewDecoder(bytes.NewReader(data))
		d.UseNumber()
		hashes[i] = hashNextValue(d)
	}
	return hashes[0] == hashes[1]
}

type documentHash [sha256.Size]byte

// hashNextValue hashes the next value of valid JSON, so that formatting and field order do not matter.
// Decoding it could take thirty times its size.
func hashNextValue(d *json.Decoder) documentHash {
	token, _ := d.Token() // cannot fail for valid JSON
	hash := sha256.New()
	fmt.Fprintf(hash, "%T %v", token, token)
	switch token {
	case json.Delim('['):
		for d.More() {
			element := hashNextValue(d)
			hash.Write(element[:])
		}
		_, _ = d.Token() // the closing bracket
	case json.Delim('{'):
		var sum big.Int // of the fields' hashes, because addition is commutative
		for d.More() {
			name := hashNextValue(d)
			value := hashNextValue(d)
			field := sha256.Sum256(append(name[:], value[:]...))
			sum.Add(&sum, new(big.Int).SetBytes(field[:]))
		}
		hash.Write(sum.Bytes())
		_, _ = d.Token() // the closing brace
	}
	return documentHash(hash.Sum(nil))
}
