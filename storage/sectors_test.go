package storage

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
)

func TestSectorsIgnoreHiddenBuckets(t *testing.T) {
	cfg := small(t, memdisk.New())
	s := mustOpen(t, cfg)
	defer mustClose(t, s)
	sectors := func() []api.SectorDigest {
		require.NoError(t, wait(s))
		sectors, _, ready := s.Trees().SectorDigests(allPartitions(), api.DefaultReplicas)
		require.True(t, ready)
		return sectors
	}
	mustPut(t, s, plainKey(1), "v")
	want := sectors()
	require.Len(t, want, 1)

	for i := range 20 {
		mustPut(t, s, ring.NewKey(ring.HiddenBucketPrefix+"tokens", fmt.Sprint(i)), "v")
	}
	assert.Equal(t, want, sectors(), "neither digests nor change counts may differ")
}
