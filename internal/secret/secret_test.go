package secret

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func digits(n int) string { return fmt.Sprintf("%064x\n", n) }

func mustNew(t *testing.T, text string) *Secret {
	t.Helper()
	s, err := New([]byte(text))
	require.NoError(t, err)
	return s
}

// These values are part of the protocol, so all builds must derive the same ones.
func TestDerivedValues(t *testing.T) {
	s, again := mustNew(t, digits(1)), mustNew(t, digits(1))
	uses, _ := s.Fingerprints()
	if want := "ab599e9a"; uses != want {
		t.Errorf("fingerprint %s, want %s", uses, want)
	}
	if got, want := s.CACertificates(), again.CACertificates(); !bytes.Equal(got, want) {
		t.Errorf("CA certificates of two nodes: got %q, want %q", got, want)
	}
	other := mustNew(t, digits(2))
	assert.True(t, s.IsAdminPassword(again.AdminPassword()), "the password of the same secret")
	assert.False(t, s.IsAdminPassword(""), "an empty password")
	assert.False(t, s.IsAdminPassword(other.AdminPassword()), "the password of another secret")
}

func TestFormat(t *testing.T) {
	for text, want := range map[string]string{
		"":                           "0 lines",
		strings.Repeat("\n", 9):      "0 lines",
		"abc":                        "openssl rand -hex 32",
		digits(1)[1:]:                "line 1",
		digits(1) + "0" + digits(2):  "line 2",
		strings.Repeat(digits(1), 5): "5 lines",
	} {
		_, err := New([]byte(text))
		assert.ErrorContains(t, err, want, "%q", text)
	}
	mustNew(t, strings.ReplaceAll(digits(1)+"\n"+digits(10), "\n", "\r\n"))
}

// Nodes that start together on one volume agree on one secret.
func TestConcurrentCreation(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	var group sync.WaitGroup
	found := make([]string, 20)
	for i := range found {
		group.Go(func() {
			s, err := Open(path, nil)
			if err != nil {
				t.Error(err)
				return
			}
			found[i] = s.AdminPassword()
		})
	}
	group.Wait()
	for _, password := range found {
		if password != found[0] {
			t.Fatalf("password of another node: got %q, want %q", password, found[0])
		}
	}
	info, err := os.Stat(path)
	require.NoError(t, err)
	assert.Equal(t, os.FileMode(0o600), info.Mode().Perm())
	names, err := os.ReadDir(filepath.Dir(path))
	require.NoError(t, err, "left behind")
	assert.Len(t, names, 1, "left behind")
}

func TestPackets(t *testing.T) {
	before, between, after := mustNew(t, digits(1)), mustNew(t, digits(2)+digits(1)),
		mustNew(t, digits(2))
	for _, c := range []struct {
		from, to *Secret
		want     error
	}{
		{before, before, nil},
		{before, between, nil},
		{between, before, ErrWrongSecret},
		{between, after, nil},
		{after, between, nil},
		{after, before, ErrWrongSecret},
	} {
		packet := c.from.Seal([]byte("hello"))
		assert.Len(t, packet, 5+Overhead)
		assert.True(t, IsSealed(packet), "sealed")
		got, err := c.to.Unseal(packet)
		assert.ErrorIs(t, err, c.want)
		if err == nil {
			assert.Equal(t, "hello", string(got))
		}
		for i := range packet {
			packet[i] ^= 1
			_, err := c.to.Unseal(packet)
			assert.Error(t, err, "byte %d can be changed", i)
			packet[i] ^= 1
		}
	}
	_, err := after.Unseal(nil)
	assert.ErrorIs(t, err, ErrWrongSecret)
}

// meet connects two identities, and returns what each learns of the other.
func meet(t *testing.T, client, server *Identity) (dialed, accepted string, err error) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() {
		for {
			plain, err := l.Accept()
			if err != nil {
				return
			}
			c, id, err := server.Accept(t.Context(), plain)
			if err != nil {
				continue
			}
			fmt.Fprintf(c, "%s\n", id)
			c.Close()
		}
	})
	defer l.Close()
	c, id, err := client.Dial(t.Context(), func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", l.Addr().String())
	})
	if err != nil {
		return "", "", err
	}
	defer c.Close()
	if id == "" { // without TLS, it sends first
		fmt.Fprint(c, "x")
	}
	seen, err := io.ReadAll(c)
	return id, strings.TrimSpace(string(seen)), err
}

func TestMutualAuthentication(t *testing.T) {
	old, both, new := mustNew(t, digits(1)), mustNew(t, digits(1)+digits(2)), mustNew(t, digits(2))
	moved := mustNew(t, digits(2)+digits(1))
	for _, c := range []struct {
		name           string
		client, server *Identity
		want           string // "tls", "plain" or "refused"
	}{
		{"same", old.Identity("a", false), old.Identity("b", false), "tls"},
		{"another secret", old.Identity("a", false), new.Identity("b", false), "refused"},
		{"rotation: added", old.Identity("a", false), both.Identity("b", false), "tls"},
		{"rotation: moved", both.Identity("a", false), moved.Identity("b", false), "tls"},
		{"rotation: dropped", moved.Identity("a", false), new.Identity("b", false), "tls"},
		{"added nowhere else", moved.Identity("a", false), old.Identity("b", false), "refused"},
		{"both open", old.Identity("a", true), old.Identity("b", true), "tls"},
		{"open, without a common secret", old.Identity("a", true), new.Identity("b", true), "plain"},
	} {
		for range 2 { // in both directions
			dialed, accepted, err := meet(t, c.client, c.server)
			switch got := [2]string{dialed, accepted}; {
			case c.want == "refused" && !errors.Is(err, ErrWrongSecret):
				t.Errorf("%s: %q, %v", c.name, got, err)
			case c.want == "tls" && (err != nil || got != [2]string{c.server.id, c.client.id}),
				c.want == "plain" && (err != nil || got != [2]string{}):
				t.Errorf("%s: %q, %v", c.name, got, err)
			}
			c.client, c.server = c.server, c.client
		}
	}
}

// A connection stays valid as long as both sides could establish it again with their current
// secrets.
func TestConnectionValidityAfterRotation(t *testing.T) {
	s := mustNew(t, digits(1)+digits(2))
	i := s.Identity("a", false)
	one, two := (*s.lines.Load())[0], (*s.lines.Load())[1]
	both := []*conn{{dialed: true, own: one, theirs: one}, {own: one, theirs: one}}
	for _, step := range []struct {
		lines            string
		dialed, accepted bool
	}{
		{digits(1) + digits(2), true, true},
		{digits(2) + digits(1), false, true},
		{digits(2), false, false},
	} {
		require.NoError(t, s.Replace([]byte(step.lines)))
		assert.Equal(t, step.dialed, i.Current(both[0]), "with %q", step.lines)
		assert.Equal(t, step.accepted, i.Current(both[1]), "with %q", step.lines)
	}
	assert.True(t, i.Current(&conn{dialed: true, own: two, theirs: two}), "a connection with the new secret is current")
	assert.False(t, i.Current(&peekedConn{}), "an unsecured connection is current")
}

// Payloads of any length arrive intact, in both directions at once.
func TestLongWrites(t *testing.T) {
	s := mustNew(t, digits(1))
	near, far := net.Pipe()
	accepted := make(chan net.Conn, 1)
	go func() {
		c, _, err := s.Identity("b", false).Accept(t.Context(), far)
		assert.NoError(t, err)
		accepted <- c
	}()
	a, _, err := s.Identity("a", false).Dial(t.Context(), func(context.Context) (net.Conn, error) {
		return near, nil
	})
	require.NoError(t, err)
	b := <-accepted
	defer a.Close()
	defer b.Close()
	var group sync.WaitGroup
	for i, ends := range [][2]net.Conn{{a, b}, {b, a}} {
		sent := make([]byte, 1<<20)
		for k := range sent {
			sent[k] = byte(i + k*7 + k>>8)
		}
		group.Go(func() {
			for from, size := 0, 1; from < len(sent); from, size = from+size, size*3 {
				part := sent[from:min(from+size, len(sent))]
				n, err := ends[0].Write(part)
				assert.NoError(t, err)
				assert.Equal(t, len(part), n)
			}
		})
		group.Go(func() {
			got := make([]byte, len(sent))
			_, err := io.ReadFull(ends[1], got)
			assert.NoError(t, err)
			assert.True(t, bytes.Equal(got, sent), "the received bytes differ from the %d sent", len(sent))
		})
	}
	group.Wait()
}

// Rejected nodes are reported, with limits on the frequency and number of reports.
func TestReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		s, other := mustNew(t, digits(1)), mustNew(t, digits(2))
		s.log = slog.New(slog.NewTextHandler(&log, nil))
		i := s.Identity("a", false)
		for range 3 {
			for _, packet := range [][]byte{other.Seal([]byte("x")), []byte("plain")} {
				_, err := i.Unseal(packet, "10.0.0.7:7072")
				assert.ErrorIs(t, err, ErrWrongSecret)
			}
			time.Sleep(reportAgain / 2)
		}
		assert.Equal(t, 2, strings.Count(log.String(), "10.0.0.7 uses another cluster secret"), "warnings in 90 s:\n%s", &log)
		assert.Contains(t, log.String(), "unless it runs with --insecure")
		log.Reset()
		for n := range 100 {
			_, _ = i.Unseal(nil, fmt.Sprintf("10.0.1.%d:7072", n))
		}
		assert.LessOrEqual(t, strings.Count(log.String(), "\n"), maxReports, "log lines for forged packets")
	})
}

func TestHTTPS(t *testing.T) {
	s := mustNew(t, digits(1))
	server := s.NewCertIssuer([]string{"db.example.com", "10.0.0.1"})
	for _, name := range []string{"localhost", ServerName, "db.example.com", "a.example.net", ""} {
		client, end := net.Pipe()
		go func() {
			c := tls.Server(end, &tls.Config{GetCertificate: server.Certificate})
			_ = c.Handshake()
		}()
		config := &tls.Config{RootCAs: s.CACertPool(), ServerName: name}
		if name == "" {
			config.ServerName = "10.0.0.1"
		}
		assert.NoError(t, tls.Client(client, config).HandshakeContext(t.Context()), "%q", name)
		client.Close()
	}
}

// A node may start before its clock is set. It must then renew its certificates instead of keeping
// them for a day.
func TestClockIsSet(t *testing.T) {
	server := mustNew(t, digits(1)).NewCertIssuer(nil)
	_, err := server.Certificate(&tls.ClientHelloInfo{ServerName: "a"})
	require.NoError(t, err)
	if at := server.issued["a"].at; at != at.Round(0) {
		t.Errorf("issue time: got %v, want no monotonic clock reading", at)
	}
}

func TestFollow(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	write := func(text string) {
		t.Helper()
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	}
	synctest.Test(t, func(t *testing.T) {
		write(digits(1))
		s, err := Open(path, nil)
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go s.WatchFile(ctx)
		first, _ := s.Fingerprints()
		second, _ := mustNew(t, digits(2)).Fingerprints()
		for _, step := range []struct{ text, uses string }{
			{digits(1) + digits(2), first},
			{"half a li", first},
			{digits(2) + digits(1), second},
			{"", second},
			{digits(2), second},
		} {
			write(step.text)
			time.Sleep(3 * pollInterval)
			if uses, _ := s.Fingerprints(); uses != step.uses {
				t.Errorf("after %q it uses %s, want %s", step.text, uses, step.uses)
			}
		}
	})
}

// If the file is missing and cannot be created, the path is probably misspelled, so the error names
// it.
func TestMissingFileIsNamed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "misspelt", "secret")
	_, err := Open(path, nil)
	assert.ErrorContains(t, err, path+" does not exist")
}
