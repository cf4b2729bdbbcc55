package call

import (
	"errors"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/buffers"
)

const (
	// MaxDocument is the size limit, in bytes, of request bodies that hold no values, such as the
	// grants of a user.
	MaxDocument = 64 << 10

	// BodyCopies is how many copies of a large body are in memory while it is written: as received,
	// as stored, and in the messages to two other replicas.
	BodyCopies = 4

	// unchargedBody is how many bytes of a body are read before its memory is charged.
	unchargedBody = 4 << 10

	// smallBody is the declared size up to which the buffer grows to the full size in one step.
	smallBody = 64 << 10
)

// ReadBody reads the whole request body, at most limit bytes, into c.Body. A body that is declared
// too large is rejected without being read, and a truncated one is an error.
//
// The call counts as in flight only once the body has arrived. Until then a slow client holds just
// its connection and the memory for what it has sent, and only until the call's timeout.
func (c *Call) ReadBody(limit int64) error {
	if encoding := contentEncoding(c.Request.Header); encoding != "" { // the body would be mistaken for the value
		return problem.Reject(problem.UnsupportedEncoding, "Content-Encoding %s: only identity is supported. Send the body uncompressed or, to store a compressed file, omit the header", problem.QuoteInput(encoding))
	}
	return c.ReadEncodedBody(limit)
}

// ReadEncodedBody is ReadBody for a body that may be compressed. It leaves c.Body as it was sent, so
// that a signature can be verified. The caller must then call DecompressBody.
func (c *Call) ReadEncodedBody(limit int64) error {
	if len(c.Request.Header["Content-Range"]) > 0 {
		return problem.Invalid("Content-Range is not supported: a value is written as a whole")
	}
	declared := c.Request.ContentLength // negative if unknown
	if declared > limit {
		return TooLargeError(declared, limit)
	}
	if declared == 0 {
		return c.EnterInFlight()
	}
	c.setReadDeadline(c.Start.Add(c.Timeout))

	// Wait until the body would fit, before a client that expects 100-continue sends it. The memory
	// is charged later, as the bytes arrive.
	if declared > unchargedBody {
		if err := c.Reserve(BodyCopies * declared); err != nil {
			if c.Request.Header["Expect"] == nil {
				c.discardBody(c.Request.Body)
			}
			return err
		}
		c.Memory.Shrink(1) // a request that holds memory need not queue again
	}

	body, err := c.receiveBody(declared, limit)
	if err != nil {
		return err
	}
	c.Body = body
	c.markBodyRead()

	if err := c.checkDeadline(); err != nil { // it may have passed while the body was arriving
		return err
	}
	if err := c.chargeBodyCopies(); err != nil {
		return err
	}
	return c.EnterInFlight()
}

// chargeBodyCopies charges the memory for writing c.Body.
func (c *Call) chargeBodyCopies() error {
	if len(c.Body) <= unchargedBody {
		return nil
	}
	return c.Reserve(BodyCopies * int64(len(c.Body)))
}

// receiveBody reads a body of the declared size or, if that is negative, of at most limit bytes.
// The buffer, and its charge, double as bytes arrive, because the rest may arrive slowly or never.
func (c *Call) receiveBody(declared, limit int64) ([]byte, error) {
	reader := c.Request.Body
	maxSize := declared
	expected := declared
	if declared < 0 {
		reader = http.MaxBytesReader(c.Response.writer, reader, limit)
		maxSize = limit + 1
		// The beginnings of large bodies must not fill the memory that is set aside for small requests,
		// so this body counts as medium.
		expected = c.env.Memory.Size() / 32 / BodyCopies
	}

	body := c.Body[:0]
	c.Body = nil // Grow may give up the buffer
	capacity := min(maxSize, unchargedBody)
	for int64(len(body)) < maxSize {
		if int64(len(body)) == capacity {
			capacity = min(2*capacity, maxSize)
			if declared > 0 && declared <= smallBody {
				capacity = maxSize
			}
			c.Memory.Expect(BodyCopies * max(expected, capacity))
			if err := c.Reserve(capacity); err != nil {
				c.Memory.Release()
				c.discardBody(reader)
				return nil, err
			}
		}
		body = buffers.Grow(body, int(capacity)-len(body))

		n, err := reader.Read(body[len(body):capacity])
		body = body[:len(body)+n]
		isComplete := declared < 0 || int64(len(body)) == declared
		if err == io.EOF && isComplete {
			break
		}
		if err != nil {
			return nil, bodyReadError(err, int64(len(body)), declared, limit)
		}
	}
	return body, nil
}

// RequireNoBody returns an error if the request has a body.
func (c *Call) RequireNoBody() error {
	if c.Request.ContentLength == 0 {
		return nil
	}
	if c.Request.ContentLength < 0 { // some clients and proxies send even an empty body in chunks
		if _, err := io.CopyN(io.Discard, c.Request.Body, 1); err == io.EOF {
			c.markBodyRead()
			return nil
		}
	}
	return problem.Invalid("%s %s takes no body: use query parameters", c.Request.Method, c.Request.URL.Path)
}

// discardBody reads the rest of a rejected body. A client that is still sending might otherwise
// never see the response.
func (c *Call) discardBody(body io.Reader) {
	if _, err := io.Copy(io.Discard, body); err == nil {
		c.markBodyRead()
	}
}

// markBodyRead records that the body was read to its end, so that the connection can be kept alive.
func (c *Call) markBodyRead() {
	c.bodyUnread = false
	if !c.Request.Close {
		delete(c.Response.Header(), "Connection")
	}
}

// setReadDeadline limits how long the client may take to send the body.
func (c *Call) setReadDeadline(deadline time.Time) {
	if w, ok := c.Response.writer.(interface{ SetReadDeadline(time.Time) error }); ok {
		w.SetReadDeadline(deadline)
	}
}

// TooLargeError returns the error for a body or value of size bytes that exceeds a limit.
func TooLargeError(size, limit int64) error {
	return problem.Reject(api.CodeTooLarge, "the body has %d bytes, but the limit is %d", size, limit)
}

// bodyReadError explains why a body could not be read. received bytes had arrived by then.
func bodyReadError(err error, received, declared, limit int64) error {
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		return problem.Reject(api.CodeTooLarge, "the body exceeds the limit of %d bytes", limit)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return problem.Reject(api.CodeQuorumTimeout, "the body did not arrive within the request's timeout: received %d bytes; try again, or allow a longer timeout", received)
	case declared > 0:
		return problem.Invalid("the body ended after %d of %d bytes: nothing was written", received, declared)
	}
	return problem.Invalid("cannot read the body after %d bytes: nothing was written", received)
}
