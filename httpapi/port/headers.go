package port

import (
	"bytes"
	"io"
	"time"
)

// MaxHeaderLines limits the lines in the headers of a request. Each line can take up to 100 times
// its size in memory, and is parsed before the client has authenticated.
const MaxHeaderLines = 100

// Estimates of the memory that net/http needs for a request, in bytes.
const (
	// mapEntryCost is for each header line, and for each name in the list of a Trailer header.
	mapEntryCost = 100

	// freeHeaderCost is what every connection may use without a charge to the headerBudget.
	freeHeaderCost = 8 << 10

	// chunkedCost is for the lines that cannot be counted because the end of a chunked body is not
	// known: one read buffer of trailers, or of the next request's headers.
	chunkedCost = 128 << 10
)

// tooManyLinesResponse is in the form that net/http uses for oversized headers, so that
// Config.RewriteError handles both.
const tooManyLinesResponse = "HTTP/1.1 431 Request Header Fields Too Large\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n"

// requestProgress describes what net/http has read of one request.
type requestProgress struct {
	headerLines   int
	headerCost    int64 // estimated bytes of memory
	bodyRemaining int64 // bytes; negative if the body is chunked
	mayHaveLength bool  // a header line began like Content-Length
	rejected      bool  // an error response was sent without a handler
}

// Read reads plaintext from the client. If a request has more than MaxHeaderLines header lines, it
// responds with 431 and returns io.EOF.
//
// Everything that net/http reads before it calls the handler counts as headers. To make that exact,
// a read stops at the end of the headers and at the end of the body. Otherwise, a client could put
// headers into net/http's buffer as a part of the previous request.
func (c *Conn) Read(buf []byte) (int, error) {
	switch {
	case isDisconnectProbe(buf): // it runs beside the handler, and must not use c.request
		return c.readBuffered(buf)
	case c.request.rejected: // after a 417, net/http would wait for the body without a deadline
		return 0, io.EOF
	case !c.inHandler.Load():
		return c.readHeaders(buf)
	case c.request.bodyRemaining > 0:
		n, err := c.readBuffered(buf[:min(int64(len(buf)), c.request.bodyRemaining)])
		c.request.bodyRemaining -= int64(n)
		return n, err
	}
	return c.readBuffered(buf)
}

// isDisconnectProbe reports whether buf belongs to the goroutine that net/http starts during each
// request, which reads one byte to detect a disconnect.
func isDisconnectProbe(buf []byte) bool { return cap(buf) == 1 }

// readHeaders reads a part of the headers, and enforces their limits.
func (c *Conn) readHeaders(buf []byte) (int, error) {
	n, err := c.readToEmptyLine(buf)
	c.request.mayHaveLength = c.request.mayHaveLength || mayNameLength(buf[:n])
	lines := bytes.Count(buf[:n], []byte("\n"))
	c.request.headerLines += lines
	if c.request.headerLines > MaxHeaderLines {
		_, _ = c.Write([]byte(tooManyLinesResponse)) // the connection ends either way
		return 0, io.EOF
	}

	mapEntries := lines + bytes.Count(buf[:n], []byte(","))
	c.request.headerCost += int64(n + mapEntries*mapEntryCost)
	if c.request.headerCost > freeHeaderCost {
		c.port.headers.charge(c, c.request.headerCost)
	}
	return n, err
}

// mayNameLength reports whether a line of data is a Content-Length header, or may become one with the next
// read. net/http removes that header from a chunked request.
func mayNameLength(data []byte) bool {
	const name = "content-length"
	for line := range bytes.Lines(data) {
		n := min(len(line), len(name))
		if bytes.EqualFold(line[:n], []byte(name)[:n]) {
			return true
		}
	}
	return false
}

// readToEmptyLine reads no further than the next empty line, and keeps the rest in c.readAhead.
func (c *Conn) readToEmptyLine(buf []byte) (int, error) {
	if c.readAhead.Len() > 0 {
		end := endOfEmptyLine(c.readAhead.Bytes())
		return c.readAhead.Read(buf[:min(len(buf), end)])
	}
	n, err := c.readPlaintext(buf)
	end := endOfEmptyLine(buf[:n])
	if end == n {
		return n, err
	}
	c.readAhead.Write(buf[end:n])
	return end, nil // a connection that has ended returns its error again
}

// endOfEmptyLine returns the offset after the first empty line, or len(data) if there is none. If data
// begins with the end of another line, the result is too small, which only costs another read.
func endOfEmptyLine(data []byte) int {
	end := 0
	for line := range bytes.Lines(data) {
		end += len(line)
		if string(line) == "\r\n" || string(line) == "\n" {
			break
		}
	}
	return end
}

// readBuffered reads from c.readAhead or, if that is empty, from the client.
func (c *Conn) readBuffered(buf []byte) (int, error) {
	if c.readAhead.Len() > 0 {
		return c.readAhead.Read(buf)
	}
	return c.readPlaintext(buf)
}

// rejectRequest prepares for an error response that no handler sends, and that ends the connection.
func (c *Conn) rejectRequest() error {
	c.request.rejected = true
	return c.SetWriteDeadline(time.Now().Add(HeaderTimeout))
}
