package wan

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// A stream is delayed by half a round trip. A cut holds back its data and its end, and loses nothing.
func TestStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		link := New(80 * time.Millisecond)
		defer link.Close()
		from, sender := io.Pipe()
		receiver, to := io.Pipe()
		go func() {
			link.copyDelayed(link.ctx, from, to)
			to.Close()
		}()

		began := time.Now()
		must(io.WriteString(sender, "a"))
		must(io.WriteString(sender, "b"))
		must(io.ReadFull(receiver, make([]byte, 2)))
		if got, want := time.Since(began), 40*time.Millisecond; got != want {
			t.Errorf("two writes took %v, want %v", got, want)
		}

		link.Cut()
		began = time.Now()
		time.AfterFunc(time.Minute, link.Restore)
		must(io.WriteString(sender, "c"))
		sender.Close()
		rest := string(must(io.ReadAll(receiver)))
		took := time.Since(began)
		assert.Equal(t, "c", rest, "across a cut of a minute")
		assert.Equal(t, time.Minute, took, "across a cut of a minute")
	})
}

func TestRelays(t *testing.T) {
	link := New(time.Millisecond)
	defer link.Close()

	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	client := must(net.Dial("tcp", must(link.RelayTCP(listener.Addr().String()))))
	defer client.Close()
	server := must(listener.Accept())
	must(io.WriteString(client, "ping"))
	must(io.CopyN(server, server, 4))
	server.Close()
	if got := string(must(io.ReadAll(client))); got != "ping" {
		t.Errorf("TCP: got %q, want ping", got)
	}

	socket := must(net.ListenPacket("udp", "127.0.0.1:0"))
	defer socket.Close()
	sender := must(net.Dial("udp", must(link.RelayUDP(socket.LocalAddr().String()))))
	defer sender.Close()
	must(io.WriteString(sender, "ping"))
	buffer := make([]byte, 16)
	n, _, err := socket.ReadFrom(buffer)
	require.NoError(t, err, "UDP")
	assert.Equal(t, "ping", string(buffer[:n]), "UDP")
}
