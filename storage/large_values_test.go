package storage

import (
	"bytes"
	"strings"
	"sync"
	"testing"

	"github.com/rondodb/rondo/internal/buffers"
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
				if err := s.Merge(key, encoded); err != nil {
					t.Error(err)
				}
				stored, _, err := s.Get(key)
				if err != nil {
					t.Error(err)
				}
				written = append(written, encoded)
				read = append(read, stored)
			}
			for version := range written {
				if !bytes.Equal(read[version], written[version]) {
					t.Errorf("version %d of %s has changed", version, key.Name)
				}
			}
		})
	}
	writers.Wait()
}
