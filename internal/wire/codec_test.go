package wire

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// every has a field of each kind.
type every struct {
	yes, no  bool
	number   uint64
	fixed    uint64
	near     uint64
	bytes    []byte
	raw      []byte
	text     string
	level    int8
	duration time.Duration
	list     []uint64
	there    *uint64
	none     *uint64
}

func (m *every) Wire(c *Codec) {
	c.Bools(&m.yes, &m.no)
	c.Uvarint(&m.number)
	c.Fixed64(&m.fixed)
	c.Delta(&m.near, m.fixed)
	c.Bytes(&m.bytes)
	c.Raw(&m.raw, 2)
	Text(c, &m.text)
	Int(c, &m.level, -2, 7)
	Int(c, &m.duration, 0, time.Hour)
	List(c, &m.list, 1, c.Uvarint)
	Optional(c, &m.there, c.Uvarint)
	Optional(c, &m.none, c.Uvarint)
	c.Check(m.text != "bad", "a bad text")
}

func TestCodec(t *testing.T) {
	seven := uint64(7)
	m := every{
		true, false, 300, math.MaxUint64, 1, []byte("b"), []byte("cd"), "text", -2, time.Hour,
		[]uint64{1, 2},
		&seven, nil,
	}
	b := Marshal([]byte("before"), &m)[len("before"):]
	var got every
	err := Unmarshal(NewReader(b, errBad), &got)
	require.NoError(t, err)
	assert.Equal(t, m, got)
	for i := range b {
		assert.ErrorIs(t, Unmarshal(NewReader(b[:i], errBad), &every{}), errBad, "%d bytes of %d", i, len(b))
	}
	long, beyond, bad := append(b, 0), m, m
	beyond.level, bad.text = 8, "bad"
	for want, b := range map[string][]byte{
		"trailing bytes":      long,
		"number out of range": Marshal(nil, &beyond),
		"a bad text":          Marshal(nil, &bad),
	} {
		err := Unmarshal(NewReader(b, errBad), &every{})
		assert.ErrorIs(t, err, errBad)
		assert.ErrorContains(t, err, want)
	}
}
