package lookup

import (
	"fmt"
	"hash/crc32"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/syndtr/goleveldb/leveldb/util"
)

func TestFilter(t *testing.T) {
	const keys = 100_000
	inOrder := func(n int) []byte { return fmt.Appendf(nil, "i\x00\x07bucket\x00key%012d", n) }
	for _, test := range []struct {
		key func(n int) []byte
		sum uint32 // tables on disk hold these bytes
	}{
		{nthKey, 0x6ed918a8},
		{inOrder, 0xa40659f6},
	} {
		var policy tableFilter
		var filter util.Buffer
		g := policy.NewGenerator()
		for n := range keys {
			g.Add(test.key(n))
		}
		g.Generate(&filter)
		wrong := 0
		for n := range keys {
			if !policy.Contains(filter.Bytes(), test.key(n)) {
				t.Fatalf("filter contains %q: got false, want true", test.key(n))
			}
			if policy.Contains(filter.Bytes(), test.key(keys+n)) {
				wrong++
			}
		}
		assert.LessOrEqual(t, wrong, keys/400, "false positives for keys like %q", test.key(0))
		assert.Equal(t, test.sum, crc32.ChecksumIEEE(filter.Bytes()), "checksum for keys like %q", test.key(0))
	}
}
