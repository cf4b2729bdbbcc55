package client

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestPasswordStaysEncrypted(t *testing.T) {
	for _, test := range []struct {
		node   string
		change func(*Config)
		scheme string // of the first node; "" = refused
	}{
		{"http://10.0.0.1:7070", nil, ""},
		{"n1", nil, ""},
		{"localhost.example.com:7070", nil, ""},
		{"http://10.0.0.1", func(c *Config) { c.PlainHTTP = true }, "http"},
		{"http://10.0.0.1", func(c *Config) { c.User, c.Password = "", "" }, "http"},
		{"https://10.0.0.1", nil, "https"},
		{"10.0.0.1", func(c *Config) { c.TLS = &tls.Config{} }, "https"},
		{"http://10.0.0.1", func(c *Config) { c.TLS = &tls.Config{} }, ""},
		{"127.0.0.1:7070", nil, "http"},
		{"[::1]:7070", nil, "http"},
		{"LOCALHOST", nil, "http"},
		{"localhost", func(c *Config) { c.Password = "" }, ""},
		{"localhost", func(c *Config) { c.Password += "\n" }, ""},
		{"localhost", func(c *Config) { c.User = "" }, "http"},
		{"http://10.0.0.1", func(c *Config) { c.User = "" }, ""},
		{"localhost", func(c *Config) { c.User = "a:b" }, ""},
	} {
		for _, nodes := range [][]string{{test.node}, {"localhost", test.node}} {
			config := Config{Nodes: nodes, User: "alice", Password: "xyzzy"}
			if test.change != nil {
				test.change(&config)
			}
			c, err := New(config)
			switch {
			case err == nil && c.nodes[len(nodes)-1].Scheme != test.scheme, err != nil &&
				test.scheme != "":
				t.Errorf("%v: %v, want %q", nodes, err, test.scheme)
			case err != nil && strings.Contains(err.Error(), "xyzzy"):
				t.Errorf("the error has the password: %v", err)
			}
		}
	}
}

// An application that configures TLS expects encryption and verified nodes, with or without a password.
func TestTLSRefusesUnencryptedAddress(t *testing.T) {
	config := Config{Nodes: []string{"n1", "http://n2"}, TLS: &tls.Config{}}
	_, err := New(config)
	assert.ErrorContains(t, err, "use https://n2")

	config.PlainHTTP = true
	_, err = New(config)
	assert.NoError(t, err)
}

func TestPasswordAloneIsSentAsBearerToken(t *testing.T) {
	c, err := New(Config{Password: "xyzzy"})
	require.NoError(t, err)
	assert.Equal(t, "Bearer xyzzy", c.authorization)
}

// The password is sent only to the configured node, never to the target of a redirect.
func TestRedirectsGetNoCredentials(t *testing.T) {
	var others atomic.Int32
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		others.Add(1)
	}))
	defer other.Close()
	for _, status := range []int{301, 302, 303, 307, 308} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			user, password, _ := r.BasicAuth()
			assert.Equal(t, "alice", user)
			assert.Equal(t, "p:w", password)
			w.Header().Set("Location", other.URL)
			w.WriteHeader(status)
		}))
		c, err := New(Config{Nodes: []string{node.URL}, User: "alice", Password: "p:w"})
		require.NoError(t, err)
		if _, err := c.Get(t.Context(), "b", "k"); err == nil {
			t.Errorf("%d: taken for an answer", status)
		}
		if _, err := c.Put(t.Context(), "b", "k", nil); err == nil {
			t.Errorf("%d: taken for an answer", status)
		}
		c.Close()
		node.Close()
	}
	assert.Zero(t, others.Load(), "followed redirects")
}

// A TLS error is permanent, so its message says how to fix it.
func TestEncryptionErrors(t *testing.T) {
	answer := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Write([]byte(`{"values":[]}`))
	})
	plain, secure := httptest.NewServer(answer), httptest.NewUnstartedServer(answer)
	secure.Config.ErrorLog = nil
	secure.StartTLS()
	defer plain.Close()
	defer secure.Close()
	trust := x509.NewCertPool()
	trust.AddCert(secure.Certificate())
	for _, test := range []struct {
		node string
		tls  *tls.Config
		want string // "" = it works
	}{
		{secure.URL, &tls.Config{RootCAs: trust}, ""},
		{strings.TrimPrefix(secure.URL, "https://"), &tls.Config{RootCAs: trust}, ""},
		{secure.URL, nil, "rondo ca"},
		{secure.URL, &tls.Config{RootCAs: x509.NewCertPool()}, "rondo ca"},
		{secure.URL, &tls.Config{RootCAs: trust, ServerName: "n1.test"}, "--http-names"},
		{strings.Replace(plain.URL, "http:", "https:", 1), nil, "use http://"},
	} {
		c, err := New(Config{Nodes: []string{test.node}, TLS: test.tls})
		require.NoError(t, err)
		_, err = c.Put(t.Context(), "b", "k", nil)
		if test.want == "" {
			assert.NoError(t, err, test.node)
		} else {
			assert.ErrorContains(t, err, test.want, test.node)
			assert.False(t, IsTemporary(err), "%s: got %v, want a permanent error", test.node, err)
		}
		c.Close()
	}
}
