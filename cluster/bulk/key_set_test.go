package bulk

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestKeySetFindsExactlyTheRepeats(t *testing.T) {
	const keys = 2 * keyPagesInRAM * keysPerPage // the file doubles too
	dir := t.TempDir()
	set := newKeySet(dir)
	defer set.close()
	for _, wantPresent := range []bool{false, true} {
		for i := range position(keys) {
			at := i
			if wantPresent {
				at += keys
			}
			first, isPresent, err := set.add(strconv.Itoa(int(i)), at)
			if err != nil || isPresent != wantPresent || (isPresent && first != i) {
				t.Fatalf("key %d: got position %d, present %t, error %v", i, first, isPresent, err)
			}
		}
	}
	assert.Len(t, set.memory, keyPagesInRAM)
	assert.NotNil(t, set.file)
	left, err := os.ReadDir(dir)
	require.NoError(t, err)
	assert.Empty(t, left)
}

func TestOnlyLargeKeySetNeedsDisk(t *testing.T) {
	set := newKeySet(filepath.Join(t.TempDir(), "missing"))
	defer set.close()
	var err error
	added := 0
	for ; err == nil && added <= keyPagesInRAM*keysPerPage; added++ {
		_, _, err = set.add(strconv.Itoa(added), 0)
	}
	assert.ErrorIs(t, err, os.ErrNotExist)
	assert.Greater(t, added, 60_000)
}

func BenchmarkKeySet(b *testing.B) {
	set := newKeySet(b.TempDir())
	defer set.close()
	for i := 0; b.Loop(); i++ {
		if _, _, err := set.add(strconv.Itoa(i), 0); err != nil {
			b.Fatal(err)
		}
	}
}
