package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/httpapi/port"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
)

// trusted returns a node's certificates, and the client configuration that trusts them.
func trusted(t testing.TB) (func(*tls.ClientHelloInfo) (*tls.Certificate, error), *tls.Config) {
	t.Helper()
	s, err := secret.New(fmt.Appendf(nil, "%064x", 1))
	require.NoError(t, err)
	return s.NewCertIssuer(nil).Certificate, &tls.Config{RootCAs: s.CACertPool(), ServerName: secret.ServerName}
}

// onePort serves HTTP and HTTPS, and returns a dialer for each.
func onePort(t *testing.T, change func(*Config)) (dial map[string]func(...func(*tls.Config)) (net.Conn, error), s *Server) {
	t.Helper()
	certificate, trust := trusted(t)
	url, s := serve(t, newReplica(t), func(c *Config) {
		c.Certificate = certificate
		if change != nil {
			change(c)
		}
	})
	addr := strings.TrimPrefix(url, "http://")
	return map[string]func(...func(*tls.Config)) (net.Conn, error){
		"http": func(...func(*tls.Config)) (net.Conn, error) { return net.Dial("tcp", addr) },
		"https": func(changes ...func(*tls.Config)) (net.Conn, error) {
			config := trust.Clone()
			for _, change := range changes {
				change(config)
			}
			return tls.Dial("tcp", addr, config)
		},
	}, s
}

// say sends a raw request, and reads the response.
func say(t *testing.T, c net.Conn, request string) (*http.Response, string) {
	t.Helper()
	c.SetDeadline(time.Now().Add(time.Minute))
	_, err := io.WriteString(c, request)
	require.NoError(t, err, "send %.20q", request)
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	require.NoError(t, err, "answer to %.20q", request)
	b, err := io.ReadAll(resp.Body)
	require.NoError(t, err, "answer to %.20q", request)
	return resp, string(b)
}

// HTTP and HTTPS behave alike, on the same port.
func TestBothOnOnePort(t *testing.T) {
	dials, _ := onePort(t, nil)
	value := strings.Repeat("x", 1<<20)
	for scheme, dial := range dials {
		silent, err := dials["http"]() // holds nobody up
		require.NoError(t, err)
		defer silent.Close()
		c, err := dial()
		require.NoError(t, err)
		for _, request := range []struct{ sent, status, answer string }{
			{"PUT /v1/kv/b/k?timeout=60s HTTP/1.1\r\nHost: x\r\nContent-Length: 1048576\r\n\r\n" + value, "200", ""},
			{"GET /v1/kv/b/k?raw=true HTTP/1.1\r\nHost: x\r\n\r\n", "200", value},
			{"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n", "200", ""},
			// the body has not arrived yet, and the node discards it
			{"PUT /v1/kv/b/k HTTP/1.1\r\nHost: x\r\nContent-Length: 40000000\r\n\r\n" + strings.Repeat("x", 4e7), "413", ""},
		} {
			resp, body := say(t, c, request.sent)
			what := fmt.Sprintf("%s, %.20q", scheme, request.sent)
			assert.Regexp(t, "^"+request.status, resp.Status, what)
			assert.Equal(t, "HTTP/1.1", resp.Proto, what)
			if request.answer != "" {
				assert.Equal(t, request.answer, body, what)
			}
		}
		c.Close()
		c, err = dial()
		require.NoError(t, err)
		resp, body := say(t, c, "nonsense\r\n\r\n")
		assert.Equal(t, 400, resp.StatusCode, "%s, nonsense", scheme)
		assert.Contains(t, body, `"code":"invalid_argument"`, "%s, nonsense", scheme)
		if n, err := c.Read(make([]byte, 1)); err != io.EOF { // not cut off
			t.Errorf("%s: the connection ends with %d bytes, %v, want EOF", scheme, n, err)
		}
		c.Close()
	}
}

// Old TLS versions and HTTP/2 are not negotiated, and a node without a certificate rejects TLS.
func TestHandshakes(t *testing.T) {
	dial, _ := onePort(t, nil)
	for name, test := range map[string]struct {
		change func(*tls.Config)
		works  bool
	}{
		"TLS 1.3":           {func(c *tls.Config) { c.MinVersion = tls.VersionTLS13 }, true},
		"TLS 1.2":           {func(c *tls.Config) { c.MaxVersion = tls.VersionTLS12 }, true},
		"TLS 1.1":           {func(c *tls.Config) { c.MinVersion, c.MaxVersion = tls.VersionTLS10, tls.VersionTLS11 }, false},
		"both protocols":    {func(c *tls.Config) { c.NextProtos = []string{"h2", "http/1.1"} }, true},
		"HTTP/2 alone":      {func(c *tls.Config) { c.NextProtos = []string{"h2"} }, false},
		"another authority": {func(c *tls.Config) { c.RootCAs = nil }, false},
	} {
		c, err := dial["https"](test.change)
		if test.works {
			assert.NoError(t, err, name)
		} else {
			assert.Error(t, err, name)
		}
		if err != nil {
			continue
		}
		resp, _ := say(t, c, "GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
		assert.Equal(t, 200, resp.StatusCode, name)
		c.Close()
	}
	url, _ := serve(t, newReplica(t), nil)
	var plain tls.RecordHeaderError
	_, err := tls.Dial("tcp", strings.TrimPrefix(url, "http://"), &tls.Config{ServerName: "x"})
	assert.ErrorAs(t, err, &plain, "a node without a certificate")
}

// F40: the usual timeouts also apply to the TLS handshake.
func TestSlowHandshakes(t *testing.T) {
	certificate, trust := trusted(t)
	inBubble(t, newReplica(t), func(c *Config) {
		c.Certificate = certificate
	}, func(t *testing.T, p *pipes, s *Server) {
		var group sync.WaitGroup
		for _, begin := range []func(net.Conn){
			func(c net.Conn) { c.Write([]byte{0x16}) },
			func(c net.Conn) { c.Write([]byte{0x16, 3, 1, 2, 0, 1, 0}) },
			func(c net.Conn) { // reads nothing of what the node answers
				silent := unreadConn{c, make(chan struct{})}
				go tls.Client(silent, trust).Handshake()
				time.Sleep(time.Minute)
				close(silent.over)
			},
			func(c net.Conn) { tls.Client(c, trust).Handshake() },
			func(c net.Conn) { fmt.Fprint(tls.Client(c, trust), "GET /li") },
		} {
			c := p.Dial()
			group.Go(func() {
				defer c.Close()
				began := time.Now()
				begin(c)
				io.Copy(io.Discard, c)
				assert.LessOrEqual(t, time.Since(began), time.Minute, "time until the connection ended")
			})
		}
		time.Sleep(2 * port.HeaderTimeout)
		assert.Zero(t, s.port.OpenConnections(), "open connections")
		group.Wait()
	})
}

// An endless handshake is cut off, because it could take 128 KiB of memory for each connection.
func TestLongHandshakes(t *testing.T) {
	certificate, _ := trusted(t)
	inBubble(t, newReplica(t), func(c *Config) {
		c.Certificate = certificate
	}, func(t *testing.T, p *pipes, s *Server) {
		c, began := p.Dial(), time.Now()
		defer c.Close()
		sent := 0
		for hello := []byte{1, 0, 0xff, 0xff}; sent < 1<<16; hello = hello[:0] {
			record := append([]byte{0x16, 3, 1, 4, 0}, hello...)
			n, err := c.Write(append(record, make([]byte, 1024-len(hello))...))
			sent += n
			if err != nil {
				break
			}
		}
		io.Copy(io.Discard, c)
		assert.Less(t, time.Since(began), port.HeaderTimeout, "time until the connection ended")
		assert.LessOrEqual(t, sent, 32<<10, "bytes until the connection ended")
	})
}

// Header lines are limited, because each takes much more memory than its size. Lines of the body,
// and of earlier requests on the connection, do not count.
func TestHeaderLineLimit(t *testing.T) {
	dial, _ := onePort(t, nil)
	for scheme, dial := range dial {
		c, err := dial()
		require.NoError(t, err)
		defer c.Close()
		lines := strings.Repeat("a:\r\n", port.MaxHeaderLines-4)
		body := strings.Repeat("\n", 1000)
		for range 3 {
			head := fmt.Sprintf("PUT /v1/kv/b/k HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n%s\r", len(body), lines)
			_, err := io.WriteString(c, head)
			require.NoError(t, err)
			time.Sleep(10 * time.Millisecond) // the head ends in another packet
			resp, text := say(t, c, "\n"+body)
			assert.Equal(t, http.StatusOK, resp.StatusCode, "%s: %s", scheme, text)
		}
		resp, text := say(t, c, "GET /livez HTTP/1.1\r\nHost: x\r\n"+lines+"a:\r\na:\r\na:\r\n")
		assert.Equal(t, http.StatusRequestEntityTooLarge, resp.StatusCode, scheme)
		assert.Contains(t, text, "100 lines", scheme)
	}
}

// unreadConn is a connection that stops reading for a while.
type unreadConn struct {
	net.Conn
	over chan struct{}
}

func (d unreadConn) Read([]byte) (int, error) {
	<-d.over
	return 0, io.EOF
}

// Idle TLS connections do not delay Shutdown, and their clients see the close.
func TestShutdownOfHTTPS(t *testing.T) {
	dial, s := onePort(t, nil)
	c, err := dial["https"]()
	require.NoError(t, err)
	defer c.Close()
	say(t, c, "GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
	assert.NoError(t, s.Shutdown(t.Context()))
	assert.Zero(t, s.port.OpenConnections(), "open connections")
	_, err = c.Read(make([]byte, 1))
	assert.Equal(t, io.EOF, err)
}

// A request is canceled when its client disconnects. A pipelined request on the same connection
// waits for its turn.
func TestDisconnectCancelsRequest(t *testing.T) {
	certificate, trust := trusted(t)
	f := newReplica(t)
	entered, left := make(chan struct{}), make(chan error)
	f.get = func(ctx context.Context, k ring.Key, _ quorum.ReadOptions) (quorum.ReadResult, error) {
		if k.Name == "wait" {
			entered <- struct{}{}
			select {
			case <-ctx.Done():
			case <-time.After(10 * time.Second):
			}
			left <- ctx.Err()
		}
		return quorum.ReadResult{}, nil
	}
	url, _ := serve(t, f, func(c *Config) { c.Certificate = certificate })
	for range 3 {
		c, err := tls.Dial("tcp", strings.TrimPrefix(url, "http://"), trust)
		require.NoError(t, err)
		const request = "GET /v1/kv/b/%s HTTP/1.1\r\nHost: x\r\n\r\n"
		fmt.Fprintf(c, request+request+request, "a", "b", "c") // in one record
		in := bufio.NewReader(c)
		for range 3 {
			resp, err := http.ReadResponse(in, nil)
			require.NoError(t, err)
			io.Copy(io.Discard, resp.Body)
		}
		fmt.Fprintf(c, request, "wait")
		<-entered
		c.Close()
		assert.Error(t, <-left, "the request goes on without its client")
	}
}

// remote makes connections appear to come from another machine.
type remote struct{ net.Listener }

type remoteConn struct{ net.Conn }

func (l remote) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return remoteConn{c}, err
}

func (remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, 7), Port: 9} }

func TestHTTPSOnly(t *testing.T) {
	certificate, trust := trusted(t)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: trust}}
	defer client.CloseIdleConnections()
	for _, only := range []bool{true, false} {
		for _, far := range []bool{true, false} {
			l := httptest.NewUnstartedServer(nil).Listener
			if far {
				l = remote{l}
			}
			serveOn(t, l, newReplica(t), func(c *Config) {
				c.Certificate, c.HTTPSOnly = certificate, only
			})
			for _, path := range []string{
				"/v1/kv/b", "/v1/node", "/metrics", "/nowhere", "/livez", "/readyz", "/readyz?node=n2",
			} {
				for _, scheme := range []string{"http", "https"} {
					resp, err := client.Get(scheme + "://" + l.Addr().String() + path)
					require.NoError(t, err)
					b, _ := io.ReadAll(resp.Body)
					resp.Body.Close()
					want := only && far && scheme == "http" && !strings.HasSuffix(path, "z")
					refused := bytes.Contains(b, []byte("use https://"))
					what := fmt.Sprintf("refusal of %s%s, another machine: %v, HTTPS only: %v: %s %s", scheme, path, far, only, resp.Status, b)
					assert.Equal(t, want, refused, what)
					assert.Equal(t, want, resp.StatusCode == 400, what)
				}
			}
		}
	}
}

func TestPlainHTTPLeadsToHTTPS(t *testing.T) {
	listener := remote{httptest.NewUnstartedServer(nil).Listener}
	serveOn(t, listener, newReplica(t), func(c *Config) {
		c.HTTPSOnly = true
		c.CACertificates = func() []byte { return []byte("PEM") }
	})
	host := listener.Addr().String()

	request, err := http.NewRequest(http.MethodGet, "http://"+host, nil)
	require.NoError(t, err)
	request.Header.Set("Accept", "text/html")
	response, body := send(t, request)
	assert.Equal(t, http.StatusBadRequest, response.StatusCode)
	assert.Contains(t, body, `<a href="https://`+host+`/">`)

	_, body = fetch(t, http.MethodGet, "http://"+host+caPath, "")
	assert.Equal(t, "PEM", body)
}
