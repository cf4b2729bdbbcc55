package version

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestIgnoresValues(t *testing.T) {
	first, _ := vclock.Object{}.Put(1, vclock.Clock{}, vclock.Sibling{Time: 1, ContentType: vclock.TypeBytes})
	both, _ := first.Put(2, vclock.Clock{}, vclock.Sibling{Time: 2, ContentType: vclock.TypeJSON})

	for name, c := range map[string]struct {
		write  Write
		stored vclock.Object
		want   bool
	}{
		"a blind write":                 {Write{}, both, true},
		"a context with all versions":   {Write{Context: new(both.Context())}, both, true},
		"a context that leaves one":     {Write{Context: new(first.Context())}, both, false},
		"the same with last write wins": {Write{Type: request.LastWriteWins, DiscardsSiblings: true, Context: new(first.Context())}, both, true},
		"an empty context":              {Write{EmptyContext: true}, first, false},
		"indexed JSON":                  {Write{Indexes: "a"}, both, false},
		"bytes in an indexed bucket":    {Write{Indexes: "a"}, first, true},
		"a restore":                     {Write{Value: request.Value{Restore: &request.Restore{}}}, first, false},
		"a register":                    {Write{Type: request.Linearizable}, first, false},
		"a document":                    {Write{Type: request.Merging}, first, false},
	} {
		assert.Equal(t, c.want, c.write.IgnoresValues(c.stored), name)
	}
}
