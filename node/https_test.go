package node

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/httpapi/port"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// Clients that trust the cluster's CA certificate can verify every node, regardless of which
// certificate it presents to other clients.
func TestCertificates(t *testing.T) {
	cluster, err := secret.New(fmt.Appendf(nil, "%064x", 1))
	require.NoError(t, err)
	dir := t.TempDir()
	files := []string{filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")}
	other, err := secret.New(fmt.Appendf(nil, "%064x", 2))
	require.NoError(t, err)
	certificate, key := inspect.Certificate(t, other, "db.test")
	for i, b := range [][]byte{certificate, key} {
		require.NoError(t, os.WriteFile(files[i], b, 0o600))
	}
	own, err := port.LoadCertificate(files[0], files[1], nil)
	require.NoError(t, err)
	for _, test := range []struct {
		secret *secret.Secret
		https  *port.CertificateFiles
		asked  string
		issuer *secret.Secret // nil = there is no HTTPS
	}{
		{nil, nil, "", nil},
		{cluster, nil, "db.test", cluster},
		{cluster, nil, secret.ServerName, cluster},
		{nil, own, secret.ServerName, other},
		{cluster, own, "db.test", other},
		{cluster, own, "", other},
		{cluster, own, secret.ServerName, cluster},
	} {
		l := &instance{secret: test.secret, https: test.https}
		get := l.httpsCertificateSource([]string{"n1", "10.0.0.1", ".example.com"})
		if get == nil || test.issuer == nil {
			assert.Nil(t, get, "%+v", test)
			assert.Nil(t, test.issuer, "%+v", test)
			continue
		}
		got, err := get(&tls.ClientHelloInfo{ServerName: test.asked})
		require.NoError(t, err)
		leaf, err := x509.ParseCertificate(got.Certificate[0])
		require.NoError(t, err)
		if _, err := leaf.Verify(x509.VerifyOptions{Roots: test.issuer.CACertPool()}); err != nil {
			t.Errorf("asked for %q, it shows a certificate of another authority", test.asked)
		}
		if slices.Contains(leaf.DNSNames, ".example.com") {
			t.Errorf("DNS names: got %v, want no .example.com, which clients reject", leaf.DNSNames)
		}
	}
}

// An unauthenticated client cannot make a node issue a certificate for an unrelated host name.
func TestCertificateHostNames(t *testing.T) {
	cluster, err := secret.New(fmt.Appendf(nil, "%064x", 1))
	require.NoError(t, err)
	get := (&instance{secret: cluster}).httpsCertificateSource([]string{"n1", "db.example.org", ".example.com", "192.0.2.7", "2001:db8::7"})
	for name, want := range map[string]bool{
		"n1": true, "balancer": true, "db.example.org": true, "a.example.com": true,
		"rondo.shop.svc": true, "www.bank.example": false, "example.org": false,
	} {
		got, err := get(&tls.ClientHelloInfo{ServerName: name})
		require.NoError(t, err)
		leaf, err := x509.ParseCertificate(got.Certificate[0])
		require.NoError(t, err)
		if err := leaf.VerifyHostname(name); (err == nil) != want {
			t.Errorf("%s: got %v, want valid: %v", name, err, want)
		}
	}

	// A client that connects to an address sends no name.
	got, err := get(&tls.ClientHelloInfo{})
	require.NoError(t, err)
	leaf, err := x509.ParseCertificate(got.Certificate[0])
	require.NoError(t, err)
	for _, address := range []string{"192.0.2.7", "2001:db8::7"} {
		assert.NoError(t, checkHostName(address))
		assert.NoError(t, leaf.VerifyHostname(address))
	}
}

func TestCACertificateMatchesLoggedChecksum(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 1"}, func(t *testing.T, a *apiTest) {
		for _, lines := range [][]int{{0}, {0, 1}} { // the second is a rotation in progress
			require.NoError(t, a.s.writeSecret(lines...))
			a.do("wait 5s")
			body := a.ok("n1", "GET", "ca.pem", "").Body
			assert.Equal(t, len(lines), strings.Count(body, "BEGIN CERTIFICATE"))
			assert.Contains(t, a.s.log.String(), fmt.Sprintf("ca_sha256=%x", sha256.Sum256([]byte(body))))
		}
	})
}
