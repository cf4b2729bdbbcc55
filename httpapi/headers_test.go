package httpapi

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/port"
)

// The line limit is exact, however a request shares its packets with the previous one.
func TestHeaderLineLimitOfPipelinedRequests(t *testing.T) {
	const requestLine = "GET /livez HTTP/1.1"
	previousRequests := map[string]string{
		"no body":    rawRequest("", "GET /livez", ""),
		"small body": rawRequest("", "PUT /v1/kv/b/k", strings.Repeat("a\n", 200)),
		"large body": rawRequest("", "PUT /v1/kv/b/k", strings.Repeat("a\n\n", 2000)),
	}
	statusByLines := map[int]int{
		port.MaxHeaderLines:     http.StatusOK,
		port.MaxHeaderLines + 1: http.StatusRequestEntityTooLarge,
	}
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, _ *Server) {
		for name, previous := range previousRequests {
			for lines, status := range statusByLines {
				request := requestLine + "\r\nHost: x\r\n" + strings.Repeat("a:\r\n", lines-3) + "\r\n"
				for _, early := range []int{0, 1, len(requestLine), len(requestLine) + 1, len(request) - 1, len(request)} {
					got := statusesAfter(t, p.Dial(), previous+request[:early], request[early:])
					if want := []int{http.StatusOK, status}; !slices.Equal(got, want) {
						t.Errorf("%s, then %d lines with %d bytes sent early: got %v, want %v", name, lines, early, got, want)
					}
				}
			}
		}
	})
}

// statusesAfter reads one response after sending each packet, and then closes the connection.
func statusesAfter(t *testing.T, conn net.Conn, packets ...string) (statuses []int) {
	t.Helper()
	defer conn.Close()
	responses := bufio.NewReader(conn)
	for _, packet := range packets {
		if packet != "" {
			go io.WriteString(conn, packet)
		}
		response, err := http.ReadResponse(responses, nil)
		require.NoError(t, err)
		_, err = io.Copy(io.Discard, response.Body)
		require.NoError(t, err)
		statuses = append(statuses, response.StatusCode)
		synctest.Wait()
	}
	return statuses
}

// Strangers keep only as many expensive connections as fit into the budget, and displace neither small
// requests nor authenticated ones.
func TestHeaderBudget(t *testing.T) {
	const (
		budget    = 256 << 10
		attackers = 20
		maxKept   = 8 // each attack costs at least 30 kB
		password  = "secret"
	)
	padding := strings.Repeat("x", 30_000)
	certificate, trust := trusted(t)
	send := func(request string) func(net.Conn) {
		return func(conn net.Conn) { io.WriteString(conn, request) }
	}
	attacks := map[string]func(net.Conn){
		"unfinished headers": send("GET /livez HTTP/1.1\r\nA: " + padding),
		"unread response":    send(rawRequest("", "GET /openapi.json", "", "A: "+padding)),
		"wrong password":     send(rawRequest("wrong", "GET /v1/kv/b/k", "", "A: "+padding)),
		"anonymous watch":    send(rawRequest("", "GET /v1/watch/b", "", "A: "+padding) + "GET"),
		"announced trailers": send("GET /livez HTTP/1.1\r\nTrailer: " + strings.Repeat("a,", 500)),
		"chunked body":       send("GET /livez HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n0\r\na:\r\n"),
		"large TLS hello":    send("\x16\x03\x01\x3f\x00" + padding[:10_000]),
		"idle after a long URL": func(conn net.Conn) {
			io.WriteString(conn, rawRequest("", "GET /livez?"+padding, ""))
			io.Copy(io.Discard, conn)
		},
		"unfinished TLS record": func(conn net.Conn) {
			tls.Client(conn, trust).Handshake()
			io.WriteString(conn, "\x17\x03\x03\x3f\x00"+padding[:10_000])
		},
	}
	configure := func(c *Config) {
		c.headerMemory = budget
		c.Certificate = certificate
		c.Anonymous = auth.Read
		c.IsAdminPassword = func(given string) bool { return given == password }
	}
	for name, attack := range attacks {
		t.Run(name, func(t *testing.T) {
			inBubble(t, newReplica(t), configure, func(t *testing.T, p *pipes, s *Server) {
				var conns connSet
				defer conns.close()
				largeRequest := rawRequest(password, "GET /v1/whoami", "", "A: "+padding)
				legitimate := map[string]net.Conn{
					"earlier probe":         conns.add(p.hold(rawRequest("", "GET /livez", ""))),
					"earlier large request": conns.add(p.hold(largeRequest)),
				}
				for range attackers {
					go attack(conns.add(p.Dial()))
					synctest.Wait()
				}
				// An evicted socket is closed at once, but net/http may pause for half a second before it
				// lets go of a connection with an unread body. No timeout ends a connection this early.
				time.Sleep(time.Second)
				kept := s.port.OpenConnections() - len(legitimate)
				assert.Positive(t, kept, "connections of the attackers")
				assert.LessOrEqual(t, kept, maxKept, "connections of the attackers")

				legitimate["later probe"] = conns.add(p.hold(rawRequest("", "GET /livez", "")))
				legitimate["later large request"] = conns.add(p.hold(largeRequest))
				for name, conn := range legitimate {
					if got := statusOn(conn); got != http.StatusOK {
						t.Errorf("%s: got status %d, want 200", name, got)
					}
				}
			})
		})
	}
}

// A request that net/http rejects itself does not keep its connection, and its headers, indefinitely.
func TestRejectedRequestEndsConnection(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, s *Server) {
		unread := p.hold("nonsense\r\n\r\n")
		defer unread.Close()
		withoutBody := p.Dial()
		defer withoutBody.Close()
		fmt.Fprint(withoutBody, "PUT / HTTP/1.1\r\nHost: x\r\nExpect: x\r\nContent-Length: 1\r\n\r\n")
		go io.Copy(io.Discard, withoutBody)

		time.Sleep(2 * port.HeaderTimeout)
		if got := s.port.OpenConnections(); got != 0 {
			t.Errorf("got %d open connections, want 0", got)
		}
	})
}
