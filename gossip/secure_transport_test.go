package gossip

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memnet"
)

// secretOf returns a secret with these lines.
func secretOf(t *testing.T, lines ...int) *secret.Secret {
	t.Helper()
	s, err := secret.New(secretText(lines...))
	require.NoError(t, err)
	return s
}

func secretText(lines ...int) (text []byte) {
	for _, n := range lines {
		text = fmt.Appendf(text, "%064x\n", n)
	}
	return text
}

// know has a host use a secret from its next start on.
func (h *host) know(s *secret.Secret, open bool) {
	h.conf.Identity = s.Identity(string(h.conf.Self), open)
}

// stay wants these hosts to see each other for a minute without a break.
func (c *cluster) stay(what string, hosts ...*host) {
	c.t.Helper()
	for range 600 {
		if fault := allSee(hosts...); fault != "" {
			c.t.Fatalf("%s: %s", what, fault)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// An open cluster becomes a closed one, and then gets another secret, while it runs.
func TestClusterGetsASecret(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		restart := func(what string, change func(h *host)) {
			t.Helper()
			for _, h := range hosts {
				h.stop()
				change(h)
				h.start()
				c.within(5*time.Second, what, func() string { return allSee(hosts...) })
				c.stay(what, hosts...)
			}
		}
		restart("with a secret, and open", func(h *host) { h.know(secretOf(t, 1), true) })
		restart("closed", func(h *host) { h.know(secretOf(t, 1), false) })
		stranger := c.host(9, 3, gossipAt(1))
		stranger.start()
		c.stay("a stranger comes", hosts...)
		for _, h := range hosts {
			if n, known := h.Node(stranger.conf.Self); known {
				t.Errorf("%s knows %+v", h.conf.Name, n)
			}
		}
		stranger.kill()

		for _, lines := range [][]int{{1, 2}, {2, 1}, {2}} {
			for _, h := range hosts {
				s := h.conf.Identity.(*secret.Identity).Secret
				require.NoError(t, s.Replace(secretText(lines...)))
				c.stay(fmt.Sprintf("%s has lines %v", h.conf.Name, lines), hosts...)
			}
			_, want := hosts[0].conf.Identity.Fingerprints()
			for _, h := range hosts {
				for _, o := range hosts {
					if n, _ := h.Node(o.conf.Self); !slices.Equal(n.Secret, want) {
						t.Errorf("%s sees %s accept %v, want %v", h.conf.Name, o.conf.Name, n.Secret, want)
					}
				}
			}
		}
	})
}

// Two clusters with the same name and different secrets never mix, whichever joins which. Both log
// the reason, at a limited rate.
func TestOtherSecretsAreKeptOut(t *testing.T) {
	for _, order := range []string{"xyxyxy", "xxxyyy"} {
		inBubble(t, func(c *cluster) {
			logs := [2]*lockedBuffer{{}, {}}
			x, y := c.mixed(order, func(conf *Config, other bool) {
				line, path := 1, filepath.Join(t.TempDir(), "secret")
				if other {
					line = 2
				}
				require.NoError(t, os.WriteFile(path, secretText(line), 0o600))
				s, err := secret.Open(path, slog.New(slog.NewTextHandler(logs[line-1], nil)))
				require.NoError(t, err)
				conf.Identity = s.Identity(string(conf.Self), false)
			})
			c.within(30*time.Second, "forming", func() string {
				return oneRing(x...) + oneRing(y...)
			})
			time.Sleep(effort.Pick(2*time.Minute, 10*time.Minute))
			separate(t, x, y)
			for i, log := range logs {
				said := 0
				for n := range 3 {
					said += log.count(fmt.Sprintf("10.0.0.%d uses another cluster secret", 1+10*(1-i)+n))
				}
				assert.GreaterOrEqual(t, said, 3, "warnings about another secret, by three nodes each minute")
				assert.LessOrEqual(t, said, 3*3*11, "warnings about another secret, by three nodes each minute")
			}
		})
	}
}

// Streams that say nothing keep no node out.
func TestUnauthenticatedStreams(t *testing.T) {
	inBubble(t, func(c *cluster) {
		var hosts []*host
		for i := range 3 {
			hosts = append(hosts, c.host(i+1, 3, gossipAt(1)))
			hosts[i].know(secretOf(t, 1), false)
			hosts[i].start()
		}
		c.within(time.Minute, "forming", func() string { return oneRing(hosts...) })
		late := c.host(4, 3, gossipAt(1))
		late.know(secretOf(t, 1), false)
		for range 3 * maxUnauthenticated {
			silent, err := c.net.Host("10.0.0.66").Dial(context.Background(), gossipAt(1))
			require.NoError(t, err)
			defer silent.Close()
		}
		late.start()
		c.within(2*time.Second, "joining", func() string { return allSee(append(hosts, late)...) })
	})
}

// The traffic of a secured cluster is encrypted, and no packet exceeds the size limit.
func TestSealedPackets(t *testing.T) {
	for _, secured := range []bool{false, true} {
		inBubble(t, func(c *cluster) {
			var mu sync.Mutex
			longest, readable := 0, 0
			var hosts []*host
			for i := range 12 { // enough for full packets
				h := c.host(i+1, 12, gossipAt(1))
				if secured {
					h.know(secretOf(t, 1), false)
				}
				h.sent = func(packet []byte) {
					mu.Lock()
					defer mu.Unlock()
					longest = max(longest, len(packet))
					if bytes.Contains(packet, []byte("rondo/test")) {
						readable++
					}
				}
				h.start()
				hosts = append(hosts, h)
			}
			c.within(time.Minute, "forming", func() string { return oneRing(hosts...) })
			mu.Lock()
			defer mu.Unlock()
			const miscount = 5 // by memberlist
			assert.GreaterOrEqual(t, longest, maxPacket*2/3, "the longest packet, secured: %t", secured)
			assert.LessOrEqual(t, longest, maxPacket+miscount, "the longest packet, secured: %t", secured)
			if secured {
				assert.Zero(t, readable, "readable packets with a secret")
			} else {
				assert.NotZero(t, readable, "readable packets without a secret")
			}
		})
	}
}

// spied is a transport that records its packets.
type spied struct {
	*memnet.Transport
	sent func([]byte)
}

func (s spied) WriteTo(b []byte, addr string) (time.Time, error) {
	s.sent(b)
	return s.Transport.WriteTo(b, addr)
}

type lockedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) count(part string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Count(b.text.String(), part)
}
