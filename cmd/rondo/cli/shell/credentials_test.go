package shell

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/secret"
)

func TestCredentials(t *testing.T) {
	dir := t.TempDir()
	file := func(name string, b []byte) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, b, 0o600))
		return path
	}
	cluster, err := secret.New(fmt.Appendf(nil, "%064x", 1))
	require.NoError(t, err)
	key, ca := file("secret", fmt.Appendf(nil, "%064x", 1)), file("ca.pem", cluster.CACertificates())
	password, none := file("password", []byte("from file\n")), filepath.Join(dir, "none")
	type env = map[string]string
	for name, test := range map[string]struct {
		flags          Credentials
		env            env
		typed          string // on a terminal; "" = there is none
		user, password string
		trusts         string // "cluster", "system" or, for an error, what it says
		node           string // where the default node is
	}{
		"nobody":                       {Credentials{}, env{}, "", "", "", "system", client.DefaultNode},
		"admin":                        {Credentials{SecretFile: key}, env{"RONDO_USER": "bob"}, "", "admin", cluster.AdminPassword(), "cluster", "https://127.0.0.1:7070"},
		"admin by the environment":     {Credentials{}, env{"RONDO_SECRET_FILE": key}, "", "admin", cluster.AdminPassword(), "cluster", "https://127.0.0.1:7070"},
		"a user beside the secret":     {Credentials{User: "alice"}, env{"RONDO_SECRET_FILE": key, "RONDO_PASSWORD": "p"}, "", "alice", "p", "cluster", "https://127.0.0.1:7070"},
		"a user with an authority":     {Credentials{User: "alice", CA: ca}, env{"RONDO_PASSWORD": "p"}, "", "alice", "p", "cluster", "https://127.0.0.1:7070"},
		"a user who needs no secret":   {Credentials{User: "alice", CA: ca}, env{"RONDO_SECRET_FILE": none, "RONDO_PASSWORD": "p"}, "", "alice", "p", "cluster", "https://127.0.0.1:7070"},
		"a user by the environment":    {Credentials{}, env{"RONDO_USER": "bob", "RONDO_PASSWORD": "p"}, "", "bob", "p", "system", client.DefaultNode},
		"a file before the variable":   {Credentials{User: "alice", PasswordFile: password}, env{"RONDO_PASSWORD": "p"}, "", "alice", "from file", "system", client.DefaultNode},
		"the file of a variable":       {Credentials{User: "alice"}, env{"RONDO_PASSWORD_FILE": password}, "", "alice", "from file", "system", client.DefaultNode},
		"a terminal":                   {Credentials{User: "alice"}, env{}, "typed\n", "alice", "typed", "system", client.DefaultNode},
		"no password":                  {Credentials{User: "alice"}, env{}, "", "", "", "set RONDO_PASSWORD", ""},
		"a secret that does not exist": {Credentials{SecretFile: none}, env{}, "", "", "", "copy the file from a node", ""},
		"an authority that is none":    {Credentials{CA: password}, env{}, "", "", "", "rondo ca", ""},
	} {
		s := &Session{
			Credentials: test.flags, Stdin: strings.NewReader(test.typed), Stderr: io.Discard,
			Env:              func(name string) (string, bool) { v, ok := test.env[name]; return v, ok },
			TerminalOverride: func(any) bool { return test.typed != "" },
		}
		for range 2 { // it asks once
			c, err := s.ClientConfig(Node{URL: s.NodeList()[0]})
			if err != nil {
				assert.Empty(t, test.user, name)
				assert.Contains(t, err.Error(), test.trusts, name)
				continue
			}
			trusts := "system"
			if c.TLS != nil && c.TLS.ServerName == secret.ServerName &&
				c.TLS.RootCAs.Equal(cluster.CACertPool()) {
				trusts = "cluster"
			}
			assert.Equal(t, test.user, c.User, name)
			assert.Equal(t, test.password, c.Password, name)
			assert.Equal(t, test.trusts, trusts, name)
			assert.Equal(t, test.node, c.Nodes[0], name)
		}
	}
	_, err = os.Stat(none)
	assert.Error(t, err, "a command has made a secret")
}

// Anyone can advertise an address, so it receives the password only if it proves its membership.
func TestAdvertisedAddresses(t *testing.T) {
	for _, test := range []struct {
		user, url string
		announced bool
		want      string
		proof     bool // it must show the cluster's own certificate
	}{
		{"alice", "https://evil.example.com", true, "https://evil.example.com", true},
		{"alice", "http://evil.example.com", true, "https://evil.example.com", true},
		{"alice", "https://127.0.0.1:7080", true, "https://127.0.0.1:7080", true},
		{"alice", "http://127.0.0.1:7080", true, "http://127.0.0.1:7080", false},
		{"alice", "https://n1.example.com", false, "https://n1.example.com", false},
		{"", "http://n2:7070", true, "http://n2:7070", false},
	} {
		s := &Session{
			Credentials: Credentials{User: test.user, PlainHTTP: true}, Stderr: new(bytes.Buffer),
			Env: func(name string) (string, bool) {
				v, ok := map[string]string{envPassword: "p"}[name]
				return v, ok
			},
		}
		c, err := s.ClientConfig(Node{URL: test.url, Advertised: test.announced})
		require.NoError(t, err)
		proof := c.TLS != nil && c.TLS.ServerName == secret.ServerName
		assert.Equal(t, test.want, c.Nodes[0], "%+v", test)
		assert.Equal(t, test.proof, proof, "%+v", test)
	}
}
