package shell

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/secret"
)

// Users tend to give the name of a node where its address is needed.
func TestAdviceOnAnUnknownHost(t *testing.T) {
	err := &client.Error{
		Problem: api.Problem{Code: client.CodeUnreachable},
		Err:     &net.OpError{Op: "dial", Err: &net.DNSError{Err: "no such host", Name: "n1"}},
	}
	assert.Contains(t, adviceForError(&cobra.Command{}, err), "the node's address")
}

func TestAdviceOnCertificates(t *testing.T) {
	for _, c := range []struct {
		cause error
		want  string
	}{
		{x509.UnknownAuthorityError{}, "belongs to this node's cluster"},
		{x509.HostnameError{Certificate: &x509.Certificate{}, Host: "n1"}, "that the node's certificate lists"},
		{x509.HostnameError{Certificate: &x509.Certificate{}, Host: secret.ServerName}, "the CA of the proxy's certificate"},
		{x509.CertificateInvalidError{Reason: x509.Expired}, "the clocks"},
	} {
		err := &client.Error{
			Problem: api.Problem{Code: client.CodeUnreachable},
			Err:     &tls.CertificateVerificationError{Err: c.cause},
		}
		if got := adviceForError(&cobra.Command{}, err); !strings.Contains(got, c.want) {
			t.Errorf("%T: got %q, want %q", c.cause, got, c.want)
		}
	}
}

func TestAdviceOnThePeerPort(t *testing.T) {
	clusterSecret, err := secret.New([]byte(strings.Repeat("ab", 32)))
	require.NoError(t, err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			_, _, _ = clusterSecret.Identity("n1", false).Accept(t.Context(), conn)
		}
	}()

	c, err := client.New(client.Config{Nodes: []string{listener.Addr().String()}, TLS: &tls.Config{RootCAs: clusterSecret.CACertPool()}})
	require.NoError(t, err)
	defer c.Close()
	_, err = c.Put(t.Context(), "b", "k", nil)
	assert.ErrorContains(t, err, "not its HTTP port")
	assert.Contains(t, adviceForError(&cobra.Command{}, err), "7070 by default")
}
