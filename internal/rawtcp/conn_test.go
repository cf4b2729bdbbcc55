package rawtcp

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/net/nettest"

	"github.com/rondodb/rondo/internal/test/effort"
)

// connect returns the two ends of a TCP connection.
func connect(t *testing.T) (near, far *net.TCPConn) {
	t.Helper()
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	defer listener.Close()
	near, err = net.DialTCP("tcp", nil, listener.Addr().(*net.TCPAddr))
	require.NoError(t, err)
	t.Cleanup(func() { near.Close() })
	far, err = listener.AcceptTCP()
	require.NoError(t, err)
	t.Cleanup(func() { far.Close() })
	return near, far
}

func TestConnContract(t *testing.T) {
	nettest.TestConn(t, func() (net.Conn, net.Conn, func(), error) {
		near, far := connect(t)
		stop := func() {
			near.Close()
			far.Close()
		}
		return Wrap(near), Wrap(far), stop, nil
	})
}

// The peer protocol derives the outcome of a request from how many bytes a failed write has sent.
func TestInterruptedWriteCountsItsBytes(t *testing.T) {
	near, far := connect(t)
	require.NoError(t, near.SetWriteBuffer(16<<10))
	conn := Wrap(near)
	data := make([]byte, 16<<20)
	rand.Read(data)
	sent := 0
	var writer sync.WaitGroup
	writer.Go(func() {
		defer conn.Close()
		for chunk := range slices.Chunk(data, 260_001) { // just small enough for a raw write
			n, err := conn.Write(chunk)
			sent += n
			if err != nil {
				return
			}
		}
	})

	// Interrupt the first write once it has begun. It is larger than the buffers of the sockets.
	reader := bufio.NewReader(Wrap(far))
	_, err := reader.Peek(1)
	require.NoError(t, err)
	require.NoError(t, conn.SetWriteDeadline(time.Unix(1, 0)))
	writer.Wait()

	received, err := io.ReadAll(reader)
	assert.NoError(t, err)
	assert.Less(t, sent, len(data))
	assert.True(t, bytes.Equal(received, data[:sent]), "the %d received bytes differ from the %d sent", len(received), sent)
}

func TestErrorsAreThoseOfPackageNet(t *testing.T) {
	effort.RequireLinux(t, "raw system calls, and a loopback interface that delivers at once")
	faults := map[string]func(near, far *net.TCPConn) error{
		"closed":        func(near, _ *net.TCPConn) error { return near.Close() },
		"timeout":       func(near, _ *net.TCPConn) error { return near.SetDeadline(time.Unix(1, 0)) },
		"end of stream": func(_, far *net.TCPConn) error { return far.CloseWrite() },
		"reset":         func(_, far *net.TCPConn) error { return errors.Join(far.SetLinger(0), far.Close()) },
	}
	describe := func(n int, err error) string {
		if e, ok := errors.AsType[*net.OpError](err); ok {
			return fmt.Sprintf("%d, %s %s: %T %v", n, e.Op, e.Net, e.Err, e.Err)
		}
		return fmt.Sprint(n, err)
	}
	for name, inject := range faults {
		readAndWrite := func(wrap func(net.Conn) net.Conn) [2]string {
			near, far := connect(t)
			conn := wrap(near)
			require.NoError(t, inject(near, far))
			buf := make([]byte, 1)
			return [2]string{describe(conn.Read(buf)), describe(conn.Write(buf))}
		}
		want := readAndWrite(func(c net.Conn) net.Conn { return c })
		if got := readAndWrite(Wrap); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
