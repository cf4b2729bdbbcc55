package replica

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// hundredKeys is a store with the keys "00" to "99" in partition 0, whose objects have 1,000 bytes and are not cached.
type hundredKeys struct {
	Local
	afterRead func()
}

func (hundredKeys) List(_, _ string, _ []int, _ int, _ string, yield func(int, string, vclock.State) bool) error {
	for i := 0; i < 100 && yield(0, fmt.Sprintf("%02d", i), vclock.Live); i++ {
	}
	return nil
}

func (hundredKeys) Prefetch([]uint64) {}

func (hundredKeys) TryGet(ring.Key, bool) ([]byte, uint64, bool) { return nil, 0, false }

func (s hundredKeys) ReadSize(ring.Key) int {
	s.afterRead()
	return 1000
}

// Objects are read after the index, so the response must be cut back to the last one that was read.
func TestScanEndsWhereItsReadsEnd(t *testing.T) {
	layout, err := ring.NewLayout("test", 16, []ring.Member{{ID: "00000000000000000000000000000001", Name: "n1", Weight: 1}})
	require.NoError(t, err)
	for name, test := range map[string]struct {
		maxBytes int
		cancels  bool
		entries  int
	}{
		"everything fits":  {maxBytes: 1 << 20, entries: 100},
		"the page is full": {maxBytes: 4500, entries: 5},
		"the time is over": {maxBytes: 1 << 20, cancels: true, entries: groupCheckInterval},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			store := hundredKeys{afterRead: func() {
				if test.cancels {
					cancel()
				}
			}}
			query := &PageQuery{WithDigests: true, Filter: &FilterQuery{Text: `{"a":1}`, Partitions: []int{0}}}
			s := scanner{
				replica:  &Replica{store: &Store{Local: store}, config: Config{Dirty: &DirtyKeys{}}},
				layout:   layout,
				req:      &ScanRequest{Bucket: "b", Limit: 1000, MaxScanned: MaxScanned, MaxBytes: test.maxBytes, Page: query},
				response: ScanResponse{Done: true},
			}

			require.NoError(t, s.scanWithFilter(ctx, []int{0}))

			require.Len(t, s.response.Entries, test.entries)
			assert.Equal(t, test.entries == 100, s.response.Done)
			assert.Equal(t, s.response.Entries[test.entries-1].Position, s.response.Reached)
		})
	}
}
