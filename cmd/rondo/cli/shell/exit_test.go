package shell

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// Users tend to give the name of a node where its address is needed.
func TestAdviceOnAnUnknownHost(t *testing.T) {
	err := &client.Error{
		Problem: api.Problem{Code: client.CodeUnreachable},
		Err:     &net.OpError{Op: "dial", Err: &net.DNSError{Err: "no such host", Name: "n1"}},
	}
	if got := adviceForError(&cobra.Command{}, err); !strings.Contains(got, "the node's address") {
		t.Errorf("got %q", got)
	}
}

func TestAdviceOnCertificates(t *testing.T) {
	for _, c := range []struct {
		cause error
		want  string
	}{
		{x509.UnknownAuthorityError{}, "belongs to this node's cluster"},
		{x509.HostnameError{Certificate: &x509.Certificate{}, Host: "n1"}, "that the node's certificate lists"},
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
