// Package textfile turns the bytes of a file that a person has saved into UTF-8 text. Windows editors
// and PowerShell add a byte order mark, or write UTF-16.
package textfile

import (
	"bytes"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// NewReader returns the text of r without its byte order mark, converted to UTF-8 if the mark announces
// UTF-16. All other bytes pass unchanged, so the caller can report invalid UTF-8. The reader waits for
// the first three bytes of r, and after that holds back no complete character.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

// Decode is NewReader for the content of a whole file.
func Decode(content []byte) []byte {
	// Neither the source nor the decoder fails: broken UTF-16 becomes U+FFFD.
	text, _ := io.ReadAll(NewReader(bytes.NewReader(content)))
	return text
}
