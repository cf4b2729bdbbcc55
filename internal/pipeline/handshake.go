package pipeline

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// A server cannot tell whether a request has passed an HTTP proxy, and many proxies forward upgrades by
// default. However, they become a tunnel only after the status 101. directResponse is a complete, final
// response to them, so frames can follow it only if nothing in between interprets HTTP.
const (
	directResponse  = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\nCache-Control: no-store\r\nUpgrade: " + Protocol + "\r\n\r\n"
	proxiedResponse = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + Protocol + "\r\n\r\n"
)

// maxHandshakeBytes limits the headers of the response that a client reads.
const maxHandshakeBytes = 64 << 10

// IsUpgrade reports whether a request asks for a pipeline. It must have no body, in which frames could
// pass a proxy.
func IsUpgrade(r *http.Request) bool {
	isBareGet := r.Method == http.MethodGet && r.ContentLength == 0 && r.ProtoAtLeast(1, 1)
	return isBareGet && strings.EqualFold(r.Header.Get("Upgrade"), Protocol)
}

// HandshakeStatus returns the HTTP status with which Upgrade responds.
func (s *Server) HandshakeStatus() int {
	if s.config.ThroughProxies {
		return http.StatusSwitchingProtocols
	}
	return http.StatusOK
}

func (s *Server) handshakeResponse() string {
	if s.config.ThroughProxies {
		return proxiedResponse
	}
	return directResponse
}

// Handshake asks for a pipeline on a new connection. request is a GET of Path with the client's
// credentials, to which it adds the upgrade headers. After a success, NewConn must follow. Closing stream
// interrupts it.
func Handshake(stream io.ReadWriter, request *http.Request) error {
	request.Header.Set("Connection", "Upgrade")
	request.Header.Set("Upgrade", Protocol)
	if err := request.Write(stream); err != nil {
		return err
	}
	reader := bufio.NewReader(io.LimitReader(stream, maxHandshakeBytes))
	response, err := http.ReadResponse(reader, request)
	if err != nil {
		return err
	}

	// A proxy usually drops "Connection: close". If it does not, the ping of NewConn fails.
	isDirect := response.StatusCode == http.StatusOK && response.Close
	isAccepted := isDirect || response.StatusCode == http.StatusSwitchingProtocols
	if !isAccepted || response.Header.Get("Upgrade") != Protocol {
		return fmt.Errorf("the response %q does not start a pipeline", response.Status)
	}
	if reader.Buffered() > 0 { // no other frame precedes the echo of the first ping
		return ErrGoingAway
	}
	return nil
}
