package version

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/quorum/request"
)

func TestTimestamp(t *testing.T) {
	const at, year = 100_000e9, 365 * 24 * uint64(time.Hour)
	end := time.Unix(0, int64(request.MaxTimestamp))
	for _, test := range []struct {
		name        string
		wall        time.Time
		floor, want uint64 // 0 = refused
	}{
		{"the wall clock", time.Unix(0, at), at - 1, at},
		{"the same instant", time.Unix(0, at), at, at + 1},
		{"above what came before, however far ahead", time.Unix(0, at), at + year, at + year + 1},
		{"a clock before 1970", time.Unix(-1, 0), 7, 8},
		{"the last of all", end, 0, request.MaxTimestamp},
		{"a clock beyond the end", end.Add(1), 0, 0},
		{"nothing left", time.Unix(0, at), request.MaxTimestamp, 0},
		{"no overflow", time.Unix(0, at), ^uint64(0), 0},
	} {
		got, err := NextTimestamp(test.wall, test.floor)
		assert.Equal(t, test.want, got, test.name)
		if test.want > 0 {
			assert.NoError(t, err, test.name)
		} else {
			assert.Error(t, err, test.name)
		}
	}
}
