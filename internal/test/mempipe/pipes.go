// Package mempipe provides an in-memory net.Listener for tests. Unlike memnet, it needs only the
// standard library, so the tests of package client may import it.
package mempipe

import (
	"net"
	"sync"
)

// Pipes is a fault-free listener for a single server, whose clients connect with Dial. It is safe for
// concurrent use.
type Pipes struct {
	waiting chan net.Conn
	closed  chan struct{}
	end     func() // closes closed
}

// NewPipes returns a listener.
func NewPipes() *Pipes {
	p := &Pipes{waiting: make(chan net.Conn), closed: make(chan struct{})}
	p.end = sync.OnceFunc(func() { close(p.closed) })
	return p
}

// Dial returns a connection immediately. I/O on it blocks until the server accepts it, and fails if
// the listener is closed first.
func (p *Pipes) Dial() net.Conn {
	near, far := net.Pipe()
	go func() {
		select {
		case p.waiting <- far:
		case <-p.closed:
			_ = far.Close() // closing a pipe never fails
		}
	}()
	return near
}

// Accept waits for a connection.
func (p *Pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.waiting:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// Close makes Accept return net.ErrClosed.
func (p *Pipes) Close() error {
	p.end()
	return nil
}

// Addr returns a fixed loopback address.
func (*Pipes) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 7070} }
