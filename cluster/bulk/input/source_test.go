package input

import (
	"bytes"
	"compress/gzip"
	"io"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"
)

// samples have the same two records. The first ends before the "~".
var samples = map[Format]string{
	JSONLines: "{\"id\":\"é\"}\n~{\"id\":\"b\"}",
	JSON:      `[{"id":"é"}~,{"id":"b"}]`,
	CSV:       "id\r\né\r\n~b",
	TSV:       "id\né\n~b\n",
}

func TestEncodingsAndCompression(t *testing.T) {
	zstdEncoder, err := zstd.NewWriter(nil)
	require.NoError(t, err)
	for format, text := range samples {
		text = strings.Replace(text, "~", "", 1)
		little, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
		require.NoError(t, err)
		big, err := unicode.UTF16(unicode.BigEndian, unicode.UseBOM).NewEncoder().String(text)
		require.NoError(t, err)

		options := keyed(format, "id")
		want := readAll(t, text, options)
		require.Len(t, want, 2)
		assert.Contains(t, readAll(t, little[:len(little)-1], options), "stop: unexpected EOF")
		for _, encoded := range []string{"\ufeff" + text, little, big} {
			assert.Equal(t, want, readAll(t, encoded, options), "%q", encoded)

			var zipped bytes.Buffer
			writer := gzip.NewWriter(&zipped)
			_, err := io.WriteString(writer, encoded)
			require.NoError(t, err)
			require.NoError(t, writer.Close())
			for _, compressed := range []string{zipped.String(), string(zstdEncoder.EncodeAll([]byte(encoded), nil))} {
				assert.Equal(t, want, readAll(t, compressed, options), "%q", encoded)
				assert.Contains(t, readAll(t, compressed[:len(compressed)-1], options), "stop: unexpected EOF", "%q", encoded)
			}
		}
	}
}

func TestRecordIsReturnedBeforeMoreInputArrives(t *testing.T) {
	for format, text := range samples {
		first, _, _ := strings.Cut(text, "~")
		r, err := NewReader(io.MultiReader(strings.NewReader(first), forbiddenReader{t}), keyed(format, "id"))
		require.NoError(t, err)
		rec, err := r.Next(t.Context(), nil)
		require.NoError(t, err)
		assert.Equal(t, "é", rec.Key)
	}
}

type forbiddenReader struct{ t *testing.T }

func (r forbiddenReader) Read([]byte) (int, error) {
	r.t.Error("the reader waits for input that it does not need")
	return 0, io.EOF
}

func TestLongRecordsAreSkipped(t *testing.T) {
	for format, text := range samples {
		options := keyed(format, "id")
		options.MaxValue = 100
		got := readAll(t, strings.NewReplacer("é", strings.Repeat("x", 10_000), "~", "").Replace(text), options)
		require.Len(t, got, 2, format)
		assert.Contains(t, got[0], "is longer than")
		assert.Equal(t, `b {"id":"b"}`, got[1])
	}
}
