package port

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
)

func newSecret(t *testing.T) *secret.Secret {
	t.Helper()
	s, err := secret.New(fmt.Appendf(nil, "%064x", 1))
	require.NoError(t, err)
	return s
}

// The read that an eviction interrupts reports its cost once more. That must not evict the next connection.
func TestEvictedConnectionIsNotChargedAgain(t *testing.T) {
	const cost = 100
	p := New(Config{HeaderMemory: cost, Logger: slog.New(slog.DiscardHandler)})
	older := &Conn{Conn: new(net.TCPConn), port: p}
	newer := &Conn{Conn: new(net.TCPConn), port: p}
	require.Empty(t, p.headers.raiseAndEvict(older, cost))
	require.Equal(t, []*Conn{older}, p.headers.raiseAndEvict(newer, cost))

	assert.Empty(t, p.headers.raiseAndEvict(older, cost), "evicted connections")
}

// Error responses of net/http are rewritten, but the output of a handler is not.
func TestReplace(t *testing.T) {
	p := New(Config{RewriteError: func([]byte) []byte { return []byte("other") }})
	side, end := net.Pipe()
	defer side.Close()
	defer end.Close()
	c := &Conn{Conn: side, port: p}
	go func() {
		c.Write([]byte("first"))
		c.BeginRequest(0)
		c.Write([]byte("again"))
	}()
	b := make([]byte, 10)
	_, err := io.ReadFull(end, b)
	require.NoError(t, err)
	assert.Equal(t, "otheragain", string(b))
}

// A disconnect is detected even while the client's last record is unread.
func TestDisconnectedHTTPS(t *testing.T) {
	s := newSecret(t)
	trust := &tls.Config{RootCAs: s.CACertPool(), ServerName: secret.ServerName}
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		l := httptest.NewUnstartedServer(nil).Listener
		defer l.Close()
		trust := trust.Clone()
		trust.MaxVersion = version
		shaken := make(chan net.Conn, 1)
		go func() {
			c, err := tls.Dial("tcp", l.Addr().String(), trust)
			assert.NoError(t, err)
			shaken <- c
		}()
		raw, err := l.Accept()
		require.NoError(t, err)
		defer raw.Close()
		require.NoError(t, tls.Server(raw, newTLSConfig(s.NewCertIssuer(nil).Certificate)).Handshake())
		client, c := <-shaken, &Conn{Conn: raw}
		assert.False(t, c.IsDisconnected(), "%x: an idle client counts as disconnected", version)
		fmt.Fprint(client, "GET / HTTP/1.1")
		time.Sleep(2 * aliveCheckInterval)
		assert.False(t, c.IsDisconnected(), "%x: a client with unread data counts as disconnected", version)
		raw.Read(make([]byte, 100))
		client.Close()
		poll.Until(t, "the disconnect", 10*time.Second, time.Millisecond, func() error {
			return poll.Expect(c.IsDisconnected(), "still connected with TLS version %x", version)
		})
	}
}

// The cached result of Disconnected expires, however often it is called.
func TestDisconnectedCacheExpires(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	require.NoError(t, err)
	side, err := l.Accept()
	require.NoError(t, err)
	defer side.Close()
	c := &Conn{Conn: side}
	assert.False(t, c.IsDisconnected(), "a connected client counts as disconnected")
	client.Close()
	poll.Until(t, "the disconnect", 10*time.Second, time.Millisecond, func() error {
		return poll.Expect(c.IsDisconnected(), "still connected")
	})
}

// New files take effect within a second. Invalid files change nothing, and are logged once.
func TestCertificateFiles(t *testing.T) {
	dir := t.TempDir()
	files := []string{filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")}
	pair := func() [2][]byte {
		certificate, key := inspect.Certificate(t, newSecret(t), "x")
		return [2][]byte{certificate, key}
	}
	var first, second [2][]byte
	synctest.Test(t, func(*testing.T) { // valid by the clock of the test below
		first = pair()
		second = pair()
	})
	write := func(which int, b []byte) {
		require.NoError(t, os.WriteFile(files[which], b, 0o600))
	}
	_, err := LoadCertificate(files[0], files[1], nil)
	assert.Error(t, err, "a missing file is accepted")
	write(0, first[0])
	write(1, second[1])
	_, err = LoadCertificate(files[0], files[1], nil)
	assert.Error(t, err, "a key of another certificate is accepted")
	write(1, first[1])
	synctest.Test(t, func(t *testing.T) {
		var logs bytes.Buffer
		f, err := LoadCertificate(files[0], files[1], slog.New(slog.NewTextHandler(&logs, nil)))
		require.NoError(t, err)
		for _, step := range []struct {
			which int
			b     []byte
			now   [2][]byte
			lines int
		}{
			{0, first[0], first, 0},
			{0, second[0], first, 1}, // without its key yet
			{0, second[0], first, 1},
			{1, second[1], second, 2},
			{1, nil, second, 3},
		} {
			write(step.which, step.b)
			ctx, cancel := context.WithTimeout(t.Context(), 2*reloadInterval)
			f.ReloadLoop(ctx)
			cancel()
			got, err := f.Certificate(nil)
			want, _ := pem.Decode(step.now[0])
			require.NoError(t, err, "after a change of %s", files[step.which])
			assert.Equal(t, want.Bytes, got.Certificate[0], "after a change of %s", files[step.which])
			if n := strings.Count(logs.String(), "\n"); n != step.lines {
				t.Errorf("%d lines, want %d: %s", n, step.lines, logs.String())
			}
		}
	})
}
