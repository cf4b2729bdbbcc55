package backup

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestPartialCatalogHoldsOnlyNeededManifests(t *testing.T) {
	const wanted, damaged, newest = 2, 6, 9
	location := newMemory()
	for number := int64(1); number <= newest; number++ {
		b := &Backup{Format: manifestFormat, Number: number}
		manifest, err := encodeManifest(b)
		require.NoError(t, err)
		if number == damaged {
			manifest = manifest[1:]
		}
		require.NoError(t, location.Put(t.Context(), b.path(), manifest))
	}

	catalog, err := ReadPartialCatalog(t.Context(), location, func(b *Backup) bool { return b.Number == wanted })
	require.NoError(t, err)
	var numbers []int64
	for _, entry := range catalog {
		numbers = append(numbers, entry.Number)
	}
	assert.Equal(t, []int64{wanted, damaged - 1, damaged, newest}, numbers)
}

func TestCatalogForRestoreHoldsOnlyNeededManifests(t *testing.T) {
	const intact, damaged, damagedNewest = 2, 5, 9
	location := newMemory()
	names := map[int64]string{}
	for number := int64(1); number <= damagedNewest; number++ {
		b := &Backup{Format: manifestFormat, Number: number, Ended: time.Unix(number, 0)}
		names[number] = b.Name()
		manifest, err := encodeManifest(b)
		require.NoError(t, err)
		if number == damaged || number == damagedNewest {
			manifest = manifest[1:]
		}
		require.NoError(t, location.Put(t.Context(), b.path(), manifest))
	}

	for name, want := range map[string][]int64{
		"latest":       {damagedNewest - 1, damagedNewest},
		names[intact]:  {intact, damagedNewest - 1, damagedNewest},
		names[damaged]: {damaged - 1, damaged, damagedNewest - 1, damagedNewest},
	} {
		catalog, err := ReadCatalogFor(t.Context(), location, name, nil)
		require.NoError(t, err)
		var numbers []int64
		for _, entry := range catalog {
			numbers = append(numbers, entry.Number)
		}
		assert.Equal(t, want, numbers, name)
	}
}
