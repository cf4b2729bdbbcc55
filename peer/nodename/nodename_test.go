package nodename

import (
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/ring"
)

const (
	oldID = "aaaaaaaa000000000000000000000000"
	newID = "bbbbbbbb000000000000000000000000"
)

func TestNamesDuringAReplacement(t *testing.T) {
	const text = oldID + ", " + newID
	var names Directory
	names.Set(oldID, "n2", true)
	assert.Equal(t, "n2, "+newID, names.ReplaceIDs(text))
	names.Set(newID, "n2", true)
	assert.Equal(t, "n2#aaaaaaaa, n2#bbbbbbbb", names.ReplaceIDs(text))
	names.Set(oldID, "n2", false)
	assert.Equal(t, "n2#aaaaaaaa, n2", names.ReplaceIDs(text))
	names.Set(newID, "n2", false)
	assert.Equal(t, "n2#aaaaaaaa, n2#bbbbbbbb", names.ReplaceIDs(text))
	assert.Equal(t, "n2", names.Name(oldID))
}

func TestLoggerLeavesClientInputAlone(t *testing.T) {
	var names Directory
	names.Set(oldID, "n2", true)
	var out strings.Builder
	log := names.Logger(slog.New(slog.NewTextHandler(&out, nil))).With("node", ring.NodeID(oldID))
	log.Warn("memberlist: Suspect "+oldID, "error", errors.New(oldID), "reason", oldID, "key", oldID)
	assert.Contains(t, out.String(), `msg="memberlist: Suspect n2" node=n2 error=n2 reason=n2 key=`+oldID)
}

func TestLoggerHidesTheKeysInErrors(t *testing.T) {
	const busy = `key "abc" of bucket b is busy`
	var out strings.Builder
	log := new(Directory).Logger(slog.New(slog.NewTextHandler(&out, nil)))
	log.Warn("failed", "cause", errors.New(busy), "error", busy, "reason", busy)
	assert.Equal(t, 3, strings.Count(out.String(), "key sha256:ba78 of bucket b"), out.String())
}
