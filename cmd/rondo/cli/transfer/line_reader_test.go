package transfer

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLongLines(t *testing.T) {
	r, err := newLineReader(io.MultiReader(strings.NewReader("a\r\n"), io.LimitReader(zeros{}, maxLine+10), strings.NewReader("\nlast")), 0, 0)
	require.NoError(t, err)
	for i, want := range []struct {
		text string
		err  error
		end  int64
	}{
		{"a", nil, 3}, {"", errLongLine, maxLine + 14}, {"last", nil, maxLine + 18}, {"", io.EOF, maxLine + 18},
	} {
		got, err := r.readLine()
		if string(got) != want.text || !errors.Is(err, want.err) || r.offset != want.end {
			t.Errorf("line %d: got %.20q %v at %d, want %+v", i+1, got, err, r.offset, want)
		}
	}
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = '0'
	}
	return len(b), nil
}
