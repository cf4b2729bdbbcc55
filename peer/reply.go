package peer

import (
	"errors"
	"fmt"

	"github.com/rondodb/rondo/peer/message"
)

const (
	smallReply = 2 << 10 // bytes; responses up to this size may use sendBufferReserve

	// sendBufferReserve is the number of bytes by which a send buffer may exceed its limit, for
	// acknowledgements and errors.
	sendBufferReserve = 1 << 20
)

var errNotReading = errors.New("the peer does not read its responses")

// respond sends a handler's result: err if that is not nil, otherwise head followed by body. For
// deferFlush, see queueResponse.
func (c *serverConn) respond(h header, head, body []byte, err error, deferFlush bool) {
	if err != nil {
		c.respondError(h, toWireError(err), deferFlush)
		return
	}
	c.queueResponse(h, 0, head, body, deferFlush)
}

// respondRead sends the result of a read.
func (c *serverConn) respondRead(h header, result message.ReadResult, err error, deferFlush bool) {
	if h.flags&flagDigestOnly != 0 {
		result.Object = nil
	}
	var space [readReplyHead]byte
	c.respond(h, appendReadReplyHead(space[:0], result), result.Object, err, deferFlush)
}

// respondError sends an error response.
func (c *serverConn) respondError(h header, f wireError, deferFlush bool) {
	c.queueResponse(h, flagError, nil, appendWireError(nil, f), deferFlush)
}

// queueResponse queues a response to the request with header h, and wakes the writer. The
// connection's reader sets deferFlush, because it flushes a whole batch of responses later.
//
// A large response uses the peer's large connection, if there is one. If that connection breaks, the
// call on the other side times out. If the peer is gone, the response is dropped.
func (c *serverConn) queueResponse(h header, flags byte, head, body []byte, deferFlush bool) {
	if len(head)+len(body) > LargePayload && c.class == classOrdinary {
		large := c.large.Load()
		if large != nil && large.lockAndAppend(h, flags, head, body) {
			large.flushAndUnlock()
			return
		}
	}

	if !c.lockAndAppend(h, flags, head, body) {
		return
	}
	if deferFlush {
		c.mu.Unlock()
		return
	}
	c.flushAndUnlock()
}

// lockAndAppend appends a response to the send buffer, or an error instead if the response is too
// large or the buffer is full. It returns false if the connection is closed. Otherwise it returns
// true with mu held.
func (c *serverConn) lockAndAppend(h header, flags byte, head, body []byte) bool {
	c.mu.Lock()
	size := frameOverhead + len(head) + len(body)
	limit := c.server.config.SendBuffer
	buffered := len(c.out)
	substitute := wireError{notApplied: h.op == OpRead}
	switch {
	case c.closed:
		c.mu.Unlock()
		return false
	case size > MaxFrame:
		substitute.outcome = codeError
		substitute.text = fmt.Sprintf("the response of %d bytes is too large", len(head)+len(body))
	case size > smallReply && buffered > 0 && buffered+size > limit:
		substitute.outcome = codeOverloaded
		substitute.text = "too many responses are waiting to be sent"
	case buffered > 0 && buffered+size > limit+sendBufferReserve:
		c.closeLocked(errNotReading)
		c.mu.Unlock()
		return false
	}
	if substitute.text != "" {
		flags = flagError
		head = nil
		body = appendWireError(nil, substitute)
	}

	c.makeRoom(frameOverhead + len(head) + len(body))
	config := &c.server.config
	c.out = beginFrame(c.out, header{op: h.op, flags: flagReply | flags, id: h.id, timeout: uint32(config.Backlog()), ringVersion: config.Clock.Report()})
	c.out = append(c.out, head...)
	c.out = append(c.out, body...)
	c.out = sealFrame(c.out, buffered)
	return true
}
