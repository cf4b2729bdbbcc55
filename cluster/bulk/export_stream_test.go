package bulk

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

type writeLog [][]byte

func (w *writeLog) Write(data []byte) (int, error) {
	*w = append(*w, bytes.Clone(data))
	return len(data), nil
}

// Whichever write is the last that a killed exporter makes, the output ends with a broken line.
func TestUnfinishedExportEndsInsideALine(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var export []byte
		for _, length := range rapid.SliceOf(rapid.IntRange(0, 30)).Draw(t, "lengths") {
			export = fmt.Appendf(export, "{\"key\":%q}\n", strings.Repeat("k", length))
		}
		var writes writeLog
		maxWrite := rapid.IntRange(8, 100).Draw(t, "maxWrite")
		stream := NewExportStream(&writes, maxWrite)
		for chunk := range slices.Chunk(export, rapid.IntRange(1, 200).Draw(t, "chunk")) {
			_, err := stream.Write(chunk)
			require.NoError(t, err)
		}

		var delivered []byte
		for _, write := range writes {
			require.LessOrEqual(t, len(write), maxWrite)
			delivered = append(delivered, write...)
			lines := bytes.Split(bytes.TrimSpace(delivered), []byte("\n"))
			require.False(t, json.Valid(lines[len(lines)-1]), "%s", delivered)
		}
		require.NoError(t, stream.End(nil))
		require.Equal(t, string(export), string(bytes.Join(writes, nil)))
	})
}
