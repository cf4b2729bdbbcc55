package storage

import (
	"bytes"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/buffers"
	"github.com/rondodb/rondo/storage/vclock"
)

// The buffers of large values are reused. None that a caller holds may be among them.
func TestLargeValuesSurviveBufferReuse(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), WriteBuffer: 1 << 20})
	defer mustClose(t, s)

	var writers sync.WaitGroup
	for writer := range 4 {
		writers.Go(func() {
			key := plainKey(writer)
			var written, read [][]byte
			for version := range 10 {
				value := strings.Repeat(string(rune('A'+10*writer+version)), 2*buffers.Large)
				encoded := object(1, version+1, value)
				assert.NoError(t, s.Merge(key, encoded))
				stored, _, err := s.Get(key)
				assert.NoError(t, err)
				written = append(written, encoded)
				read = append(read, stored)
			}
			for version := range written {
				if !bytes.Equal(read[version], written[version]) {
					t.Errorf("version %d of %s: got %d bytes starting with %.64q, want %d bytes starting with %.64q",
						version, key.Name, len(read[version]), read[version], len(written[version]), written[version])
				}
			}
		})
	}
	writers.Wait()
}

// A batch holds the previous objects of its keys in memory, so they count towards its size, however
// small the writes are.
func TestSmallWritesOverLargeObjectsDoNotShareABatch(t *testing.T) {
	committed := 0
	s := mustOpen(t, Config{Dir: t.TempDir(), OnChange: func(_, _ string) { committed++ }})
	defer mustClose(t, s)

	var committedBefore []int
	shrink := func(old vclock.Object, _ uint64) (vclock.Object, error) {
		committedBefore = append(committedBefore, committed)
		small, _ := old.Put(s.Incarnation(), old.Clock, vclock.Sibling{Time: old.MaxTime() + 1, Value: []byte("small")})
		return small, nil
	}
	var writes []Write
	for i := range 3 {
		mustPut(t, s, plainKey(i), strings.Repeat("x", maxBatchBytes))
		writes = append(writes, Write{Key: plainKey(i), Update: shrink})
	}

	committed = 0
	s.WriteAll(writes)
	if want := []int{0, 1, 2}; !slices.Equal(committedBefore, want) {
		t.Errorf("the writes began after %v commits, want %v", committedBefore, want)
	}
	for _, write := range writes {
		wantValues(t, s, write.Key, "small")
	}
}
