// Package textfile turns the bytes of a file that a person has saved into UTF-8 text. Windows editors
// and PowerShell add a byte order mark, or write UTF-16.
package textfile

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"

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

// ErrNotText is the error for content that no parser of text could explain.
var ErrNotText = errors.New("the content is binary, or in an encoding such as UTF-16 without a byte order mark: save it as text in UTF-8")

// Text is Decode for settings and credentials, which begin with an ASCII character. In a wider encoding
// that Decode does not know, that comes with a NUL byte, for which Text returns ErrNotText.
func Text(content []byte) ([]byte, error) {
	text := Decode(content)
	if bytes.IndexByte(text[:min(len(text), 2)], 0) >= 0 {
		return nil, ErrNotText
	}
	return text, nil
}

// ReadFile returns the Text of a file. Every error is an *fs.PathError.
func ReadFile(path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text, err := Text(content)
	if err != nil {
		return nil, &fs.PathError{Op: "read", Path: path, Err: err}
	}
	return text, nil
}

// HasMark reports whether content begins with a byte order mark. It is for messages about bytes that
// must not be altered.
func HasMark(content []byte) bool {
	return bytes.HasPrefix(content, []byte("\xef\xbb\xbf")) || bytes.HasPrefix(content, []byte("\xff\xfe")) || bytes.HasPrefix(content, []byte("\xfe\xff"))
}
