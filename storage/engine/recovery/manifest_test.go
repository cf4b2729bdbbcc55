package recovery

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/test/memdisk"
)

// Whatever stands in a manifest, it is read without a panic and to its end.
func FuzzManifest(f *testing.F) {
	f.Add([]byte{}, true)
	// journal 7, next file 9, and table 5 of 5 bytes in level 0, with keys from a to b
	f.Add([]byte{2, 7, 3, 9, 7, 0, 5, 5, 1, 'a', 1, 'b'}, true)
	f.Add([]byte{1, 255, 255, 255, 255, 15}, true) // a comparer with a very long name
	f.Fuzz(func(t *testing.T, b []byte, framed bool) {
		if framed {
			b = memdisk.Journal([][]byte{b})
		}
		var m manifest
		assert.NoError(t, m.read(bytes.NewReader(b)), "reading memory failed")
	})
}
