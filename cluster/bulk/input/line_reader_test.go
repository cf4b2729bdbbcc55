package input

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestLongLines(t *testing.T) {
	r, err := newLineReader(io.MultiReader(strings.NewReader("a\r\n"), io.LimitReader(zeros{}, maxLine+10), strings.NewReader("\nlast")), 8<<20)
	require.NoError(t, err)
	for i, want := range []struct {
		text string
		err  error
		end  int64
	}{
		{"a", nil, 3}, {"", errLongLine, maxLine + 14}, {"last", nil, maxLine + 18}, {"", io.EOF, maxLine + 18},
	} {
		got, err := r.readLine(t.Context(), maxLine, nil)
		assert.Equal(t, want.text, string(got), "line %d", i+1)
		assert.ErrorIs(t, err, want.err, "line %d", i+1)
		assert.Equal(t, want.end, r.offset, "line %d", i+1)
	}
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = '0'
	}
	return len(b), nil
}
