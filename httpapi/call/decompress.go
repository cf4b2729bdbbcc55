package call

import (
	"bytes"
	"compress/gzip"
	"compress/zlib"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/buffers"
)

// contentEncoding returns the encodings of a request's body in lower case, or "" if it has none.
func contentEncoding(header http.Header) string {
	var encodings []string
	for _, encoding := range header["Content-Encoding"] {
		if encoding != "" && !strings.EqualFold(encoding, "identity") {
			encodings = append(encodings, strings.ToLower(encoding))
		}
	}
	return strings.Join(encodings, ", ")
}

// DecompressBody replaces a compressed c.Body with its content, which may have at most limit bytes. A
// small body can cause much work, so the client should have been authenticated.
func (c *Call) DecompressBody(limit int64) error {
	encoding := contentEncoding(c.Request.Header)
	if encoding == "" {
		return nil
	}

	compressed := bytes.NewReader(c.Body)
	var reader io.Reader
	var err error
	switch encoding {
	case "gzip":
		reader, err = gzip.NewReader(compressed)
	case "deflate":
		reader, err = zlib.NewReader(compressed)
	default:
		return problem.Invalid("Content-Encoding %s is not supported: use gzip or deflate, or send the body uncompressed", problem.QuoteInput(encoding))
	}
	if err != nil {
		return decompressionError(err)
	}

	body, err := c.readDecompressed(reader, limit)
	if err != nil {
		return err
	}
	if compressed.Len() > 0 {
		return decompressionError(errors.New("there is data after the end"))
	}
	c.Body = body
	return c.chargeBodyCopies()
}

// readDecompressed reads at most limit bytes. It charges the memory before each doubling of its buffer.
func (c *Call) readDecompressed(reader io.Reader, limit int64) ([]byte, error) {
	var body []byte
	for {
		if len(body) == cap(body) {
			capacity := min(max(2*int64(len(body)), unchargedBody), limit+1)
			held := int64(len(c.Body)) + capacity
			c.Memory.Expect(BodyCopies * capacity)
			if err := c.Reserve(held); err != nil {
				return nil, err
			}
			body = buffers.Grow(body, int(capacity)-len(body))
		}

		n, err := reader.Read(body[len(body):cap(body)])
		body = body[:len(body)+n]
		switch {
		case int64(len(body)) > limit:
			return nil, problem.Reject(api.CodeTooLarge, "the decompressed body exceeds the limit of %d bytes", limit)
		case err == io.EOF:
			return body, nil
		case err != nil:
			return nil, decompressionError(err)
		}
	}
}

func decompressionError(cause error) error {
	return problem.Invalid("the body does not match its Content-Encoding: %v", cause)
}
