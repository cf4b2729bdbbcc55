package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/secret"
)

// markedEncodings are those in which Windows saves text with a byte order mark.
var markedEncodings = []encoding.Encoding{unicode.UTF8BOM, unicode.UTF16(unicode.LittleEndian, unicode.UseBOM)}

// saveAs writes text with Windows line endings, and returns the path and the content of the file.
func saveAs(t *testing.T, e encoding.Encoding, text string) (path, content string) {
	t.Helper()
	content, err := e.NewEncoder().String(strings.ReplaceAll(text, "\n", "\r\n"))
	require.NoError(t, err)
	path = filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	return path, content
}

func TestValuesSavedOnWindows(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	_, want := keysOf(t, c)
	run(shell.ExitOK, "", "buckets", "set", "stock", "--consistency", "linearizable")
	for _, e := range markedEncodings {
		person, content := saveAs(t, e, `{"city":"Tromsø"}`)
		run(shell.ExitUsage, "byte order mark", "put", "people", "ann", "@"+person)
		run(shell.ExitOK, "", "put", "people", "ann", "@"+person, "--content-type", "application/octet-stream")
		want("people", "ann", content)
		run(shell.ExitOK, "", "put", "people", "ann", "@"+person, "--content-type", "application/json")
		want("people", "ann", `{"city":"Tromsø"}`)

		note, content := saveAs(t, e, "not JSON\n")
		run(shell.ExitOK, "", "put", "people", "note", "@"+note)
		want("people", "note", content)

		txn, _ := saveAs(t, e, `[{"bucket":"stock","put":"tea","value":{"from":"Å"}}]`+"\n")
		run(shell.ExitOK, "", "txn", "@"+txn)
		patch, _ := saveAs(t, e, `{"to":"Ø"}`+"\n")
		run(shell.ExitOK, "", "patch", "stock", "tea", "@"+patch)
		want("stock", "tea", `{"from":"Å","to":"Ø"}`)
	}
	ansi, _ := saveAs(t, charmap.Windows1252, `{"city":"Tromsø"}`)
	run(shell.ExitUsage, "encoding other than UTF-8", "put", "people", "ann", "@"+ansi)
}

func TestSettingsAndCredentialsSavedOnWindows(t *testing.T) {
	t.Parallel()
	digits := strings.Repeat("ab", 32) + "\n"
	clusterSecret, err := secret.New([]byte(digits))
	require.NoError(t, err)
	for _, e := range markedEncodings {
		path, _ := saveAs(t, e, digits+"\n")
		stdout, stderr, _ := rondo(t, &fake{}, "", "ca", "--secret-file", path)
		assert.Equal(t, string(clusterSecret.CACertificates()), stdout, stderr)

		path, _ = saveAs(t, e, "name = \"tromso\"\n")
		stdout, stderr, _ = rondo(t, &fake{}, "", "config", "print", "--config", path)
		assert.Contains(t, stdout, "tromso", stderr)

		session := shell.Session{Env: func(string) (string, bool) { return "", false }}
		session.PasswordFile, _ = saveAs(t, e, "hunter2\n\n")
		password, err := session.UserPassword("ann")
		require.NoError(t, err)
		assert.Equal(t, "hunter2", password)
	}

	unmarked, _ := saveAs(t, unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM), digits)
	_, stderr, _ := rondo(t, &fake{}, "", "ca", "--secret-file", unmarked)
	assert.Contains(t, stderr, "UTF-16")
	_, stderr, _ = rondo(t, &fake{}, "", "config", "print", "--data", "/var/lib/rondo\r")
	assert.Contains(t, stderr, "CRLF")
}
