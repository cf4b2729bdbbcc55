package port

import (
	"bytes"
	"crypto/tls"
	"errors"
	"net"
	"syscall"
	"time"
)

// TLS record types: the first byte of a record.
const (
	alertRecord           = 0x15
	handshakeRecord       = 0x16
	applicationDataRecord = 0x17
)

// freeTLSBytes is how much a client without a user may send in one tlsPhase before it is charged to the
// headerBudget. A handshake needs about 2 KiB.
const freeTLSBytes = 4 << 10

// tlsPhase describes a time during which crypto/tls consumes input without returning plaintext. Left
// alone, it would buffer a handshake message of 256 KiB, even after the handshake.
type tlsPhase struct {
	maxBytes    int // of input
	costPerByte int // estimated bytes of memory
}

var (
	handshakePhase = tlsPhase{maxBytes: 16 << 10, costPerByte: 12} // the lists in a hello are parsed
	recordPhase    = tlsPhase{maxBytes: 32 << 10, costPerByte: 4}  // a record has at most 18 KiB
)

func newTLSConfig(getCertificate func(*tls.ClientHelloInfo) (*tls.Certificate, error)) *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS12,
		NextProtos:     []string{"http/1.1"},
		GetCertificate: getCertificate,

		// Small initial records let a browser render the top of a page earlier. For an API they only
		// add overhead.
		DynamicRecordSizingDisabled: true,
	}
}

// startTLS performs the handshake on a connection from which firstBytes have already been read. It
// runs in the connection's own goroutine, within HeaderTimeout.
func (c *Conn) startTLS(firstBytes []byte) error {
	// net/http has set a read deadline, but sets a write deadline only once it has a request.
	if err := c.SetWriteDeadline(time.Now().Add(HeaderTimeout)); err != nil {
		return err
	}
	c.tlsInput = &tlsInput{Conn: c.Conn, owner: c, buffered: bytes.Clone(firstBytes), phase: handshakePhase}
	tlsConn := tls.Server(c.tlsInput, c.port.tlsConfig)
	if err := tlsConn.Handshake(); err != nil {
		return err
	}
	c.tlsInput.expectRecord()

	if socket, ok := c.Conn.(syscall.Conn); ok {
		c.socket, _ = socket.SyscallConn() // fails only if the connection is closed
	}
	c.tlsConn.Store(tlsConn)
	return nil
}

// readTLS reads plaintext after the handshake.
func (c *Conn) readTLS(buf []byte) (int, error) {
	n, err := c.tlsConn.Load().Read(buf)
	if n > 0 {
		c.tlsInput.expectRecord()
	}
	return n, err
}

// tlsInput is the connection below crypto/tls. It first returns the bytes that were read to detect
// TLS, and enforces the limits of each tlsPhase.
type tlsInput struct {
	net.Conn
	owner    *Conn
	buffered []byte // not yet replayed
	phase    tlsPhase
	received int // bytes in this phase
}

// expectRecord starts the phase that ends with the next plaintext.
func (in *tlsInput) expectRecord() {
	in.phase = recordPhase
	in.received = 0
}

func (in *tlsInput) Read(buf []byte) (int, error) {
	if len(in.buffered) > 0 {
		n := copy(buf, in.buffered)
		in.buffered = in.buffered[n:]
		in.received += n
		return n, nil
	}
	remaining := in.phase.maxBytes - in.received
	if remaining <= 0 {
		return 0, errors.New("the TLS handshake message is too long")
	}

	n, err := in.Conn.Read(buf[:min(len(buf), remaining)])
	in.received += n
	if in.received > freeTLSBytes && !in.owner.hasUser.Load() {
		in.owner.port.headers.charge(in.owner, int64(in.received*in.phase.costPerByte))
	}
	return n, err
}

// isAlertRecord reports whether a record header belongs to an alert, with which a client ends a TLS
// connection. TLS 1.3 disguises alerts as application data, but their length gives them away: no HTTP
// request is that short.
func isAlertRecord(header [5]byte) bool {
	const encryptedAlertLength = 2 + 1 + 16 // the alert, its real type, the authentication tag
	recordType := header[0]
	length := int(header[3])<<8 | int(header[4])
	return recordType == alertRecord || (recordType == applicationDataRecord && length == encryptedAlertLength)
}
