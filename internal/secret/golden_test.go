package secret

import (
	"crypto/x509"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/golden"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	s := mustNew(t, "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f")
	lines := *s.lines.Load()
	fingerprint, _ := s.Fingerprints()
	certificate, err := s.Identity("node", false).certificate(lines[0])
	require.NoError(t, err)
	authenticate := func(der []byte) (string, error) {
		chain, err := x509.ParseCertificates(der)
		if err != nil {
			return "", err
		}
		id, _, err := verifyNodeCertificate(lines, chain)
		return id, err
	}
	golden.Check(t,
		golden.Constant("fingerprint", fingerprint),
		golden.Constant("password of admin", s.AdminPassword()),
		golden.Constant("server name", ServerName),
		golden.Readable("gossip packet", []byte("packet"), s.Seal([]byte("packet")), s.Unseal),
		golden.Readable("node certificate", "node", certificate.Certificate[0], authenticate),
	)
}
