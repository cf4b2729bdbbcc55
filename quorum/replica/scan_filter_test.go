package replica

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/vclock"
)

// endsSoon is a context that ends after the first call of Err.
type endsSoon struct {
	context.Context
	asked bool
}

func (c *endsSoon) Err() error {
	if c.asked {
		return context.DeadlineExceeded
	}
	c.asked = true
	return nil
}

func TestFilterRulesOutOnlyWhatItHasDecided(t *testing.T) {
	filter, err := fields.ParseFilter([]byte(`{"tags":"db"}`))
	require.NoError(t, err)
	encode := func(value string) []byte {
		object, _ := vclock.Object{}.Put(9, vclock.Clock{}, vclock.Sibling{Time: 9, ContentType: vclock.TypeJSON, Value: []byte(value)})
		return vclock.AppendObject(nil, object)
	}

	inTime := scanFilter{ctx: t.Context(), filter: filter}
	assert.True(t, inTime.rulesOut(encode(`{"tags":["go"]}`)))
	assert.False(t, inTime.rulesOut(encode(`{"tags":["db"]}`)))
	assert.False(t, inTime.rulesOut([]byte("corrupt")))

	late := scanFilter{ctx: &endsSoon{Context: t.Context()}, filter: filter}
	assert.False(t, late.rulesOut(encode(`{"tags":["db"]}`)))
}
