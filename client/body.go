package client

import (
	"bytes"
	"fmt"
	"io"
	"sync"
)

// maxReusedBody is the capacity in bytes up to which the buffer of a response is used again.
const maxReusedBody = 4 << 20

// freeBodies holds the buffers of pages and batches that were decoded. Reusing them halves the garbage of
// such a request.
var freeBodies = sync.Pool{New: func() any { return new([]byte) }}

// readBody reads the body of a response to r, in at most one allocation if its length is known.
func readBody(r *Request, body io.Reader, length int64) ([]byte, error) {
	var buffer []byte
	if r.dropsRaw {
		buffer = *freeBodies.Get().(*[]byte)
	}
	b := bytes.NewBuffer(buffer)
	b.Grow(int(min(max(length, 0), maxResponseBytes)) + bytes.MinRead)
	n, err := b.ReadFrom(io.LimitReader(body, maxResponseBytes+1))
	if n > maxResponseBytes {
		err = fmt.Errorf("it is more than %d bytes: ask for a smaller page", maxResponseBytes)
	}
	return b.Bytes(), err
}

// reuseBody gives up a result of readBody, to which nothing may refer any more.
func reuseBody(body []byte) {
	if cap(body) <= maxReusedBody {
		freeBodies.Put(new(body[:0]))
	}
}
