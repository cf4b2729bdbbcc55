package inspect

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"testing"

	"github.com/rondodb/rondo/internal/secret"
)

// Certificate returns a new certificate for HTTPS and its key, in PEM, as an operator brings them
// along. Its authority is that of a secret, which need not be the cluster's.
func Certificate(t testing.TB, by *secret.Secret, host string) (certificate, key []byte) {
	t.Helper()
	made, err := by.Server(nil).Certificate(&tls.ClientHelloInfo{ServerName: host})
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(made.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: made.Certificate[0]}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})
}
