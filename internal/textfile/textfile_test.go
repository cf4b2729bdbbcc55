package textfile

import (
	"bufio"
	"io"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestDecode(t *testing.T) {
	for content, want := range map[string]string{
		"":                             "",
		"a":                            "a",
		"é\r\n":                        "é\r\n",
		"\xef\xbb\xbfé":                "é",
		"\xff\xfe\xe9\x00\n\x00":       "é\n",
		"\xfe\xff\xd8\x3d\xde\x00":     "😀",
		"caf\xe9":                      "caf\xe9",
		"\xef\xbb\xbfcaf\xe9":          "caf\xe9",
		"a mark \xef\xbb\xbf later on": "a mark \xef\xbb\xbf later on",
	} {
		assert.Equal(t, want, string(Decode([]byte(content))), "%q", content)
	}
}

func TestFirstLineOfAnOpenPipeArrives(t *testing.T) {
	for _, content := range []string{"{}\n", "\xef\xbb\xbf{}\n", "\xff\xfe{\x00}\x00\n\x00"} {
		r, w := io.Pipe()
		defer w.Close()
		go io.WriteString(w, content)
		line, err := bufio.NewReader(NewReader(r)).ReadString('\n')
		require.NoError(t, err)
		assert.Equal(t, "{}\n", line)
	}
}
