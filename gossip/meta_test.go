package gossip

import (
	"bytes"
	"encoding/hex"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

func someMeta(t *rapid.T) nodeMeta {
	text := func(label string, least int) string {
		return rapid.StringOfN(rapid.Rune(), least, 16, ring.MaxName).Draw(t, label)
	}
	m := nodeMeta{
		Flags:         rapid.Byte().Draw(t, "flags"),
		Weight:        uint16(rapid.IntRange(1, ring.MaxWeight).Draw(t, "weight")),
		FoundersHash:  rapid.Uint64().Draw(t, "founders"),
		SupersededBy:  rapid.Uint64().Draw(t, "superseded by"),
		Partitions:    rapid.Uint32().Draw(t, "partitions"),
		LayoutVersion: rapid.Uint64().Draw(t, "version"),
		LayoutHash:    rapid.Uint64().Draw(t, "hash"),
		NewNodesHash:  rapid.Uint64().Draw(t, "fresh"),
		Process:       rapid.Uint64().Draw(t, "process"), Name: text("name", 1),
		Zone:     text("zone", 0),
		HTTPAddr: "[::1]:7070", PeerAddr: "node-1.example:7071", Version: text("build", 0),
		Protocol: rapid.Byte().Draw(t, "protocol"),
		Security: rapid.Byte().Draw(t, "security"),
		Secret:   strings.Repeat(string(rapid.SliceOfN(rapid.Byte(), fingerprintSize, fingerprintSize).Draw(t, "line")), rapid.IntRange(0, maxSecretLines).Draw(t, "lines")),
	}
	if m.LayoutVersion > 0 {
		m.ClusterID = text("cluster", 1)
	}
	m.SettingsVersion = rapid.Uint64().Draw(t, "settings")
	return m
}

func TestMetaRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := someMeta(t)
		b := want.appendEncoded(nil, rapid.IntRange(0, maxPad).Draw(t, "padding"))
		require.LessOrEqual(t, len(b), memberlist.MetaMaxSize)
		got, err := decodeMeta(b)
		require.NoError(t, err)
		require.Equal(t, want, got)
		later := append(bytes.Clone(b), rapid.SliceOf(rapid.Byte()).Draw(t, "appended by a later release")...)
		got, err = decodeMeta(later)
		require.NoError(t, err, "later release")
		require.Equal(t, want, got, "later release")
		_, err = decodeMeta(b[:rapid.IntRange(0, len(b)-1).Draw(t, "cut")])
		require.Error(t, err, "a cut description was read")
	})
}

// Nodes of all releases read these bytes.
func TestMetaGoldenBytes(t *testing.T) {
	m := nodeMeta{
		Flags: flagWantsToJoin, Weight: 2, FoundersHash: 3, SupersededBy: 10, Partitions: 256, LayoutVersion: 4, LayoutHash: 5,
		SettingsVersion: 6, NewNodesHash: 7, Process: 8, Epoch: 9, Protocol: 1, Name: "n", Region: "r", Zone: "z", HTTPAddr: "h:1",
		PeerAddr: "p:2", Version: "v", ClusterID: "c", Secret: "abcd", Security: 0x84,
	}
	const want = "02" + "04" + "0002" + "00000100" + "0000000000000004" + "0000000000000005" +
		"0000000000000006" + "0000000000000007" + "0000000000000008" + "0000000000000009" +
		"0000000000000003" + "000000000000000a" + "01" +
		"016e" + "0172" + "017a" + "03683a31" + "03703a32" + "0176" + "0163" + "0100" + "0461626364" + "84"
	b := m.appendEncoded(nil, 1)
	if got := hex.EncodeToString(b); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	for _, format := range []byte{0, 1, 3, 4} {
		b[0] = format
		_, err := decodeMeta(b)
		assert.ErrorIs(t, err, errMetaFormat, "format %d", format)
	}
}

func FuzzDecodeMeta(f *testing.F) {
	m := nodeMeta{
		Weight: 1, Partitions: 256, LayoutVersion: 1, ClusterID: "c", Name: "n1",
		HTTPAddr: "h:1", PeerAddr: "p:2",
	}
	f.Add(m.appendEncoded(nil, 0))
	f.Add([]byte{metaFormat})
	f.Add(slices.Concat([]byte{metaFormat}, make([]byte, metaFixedSize-1), []byte{255}, make([]byte, 300))) // the longest text
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decodeMeta(b)
		if err != nil {
			return
		}
		again, err := decodeMeta(m.appendEncoded(nil, 0))
		require.NoError(t, err)
		assert.Equal(t, m, again)
	})
}

func TestConfigIsChecked(t *testing.T) {
	good := func() Config {
		return Config{
			Self: testID(1), Name: "n", Cluster: "c", HTTPAddr: "h:1", PeerAddr: "p:1",
			Bind: "127.0.0.1:0",
			Meta: &memStore{}, RPC: rpc.NewMux(testID(1), deaf{}),
		}
	}
	c := good()
	require.NoError(t, c.validate())
	long := strings.Repeat("x", 200)
	for what, change := range map[string]func(*Config){
		"node id":         func(c *Config) { c.Self = "n1" },
		"name":            func(c *Config) { c.Name = "" },
		"zone":            func(c *Config) { c.Zone = long },
		"cluster name":    func(c *Config) { c.Cluster = long },
		"HTTP address":    func(c *Config) { c.HTTPAddr = "7070" },
		"gossip address":  func(c *Config) { c.Bind = "localhost" },
		"address to join": func(c *Config) { c.Join = []string{"n2"} },
		"founders":        func(c *Config) { c.Founders = firstNames(ring.MaxMembers + 1) },
		"partitions":      func(c *Config) { c.Partitions = 12 },
		"weight":          func(c *Config) { c.Weight = 5000 },
		"protocol":        func(c *Config) { c.Protocol = 256 },
		"too long":        func(c *Config) { c.HTTPAddr, c.PeerAddr = long+":1", long+":1" },
	} {
		c := good()
		change(&c)
		assert.ErrorContains(t, c.validate(), what)
	}
}

// Whatever configuration is taken, the description fits into what memberlist carries, with every
// field at its longest.
func TestLongestMetadataFits(t *testing.T) {
	long := strings.Repeat("x", ring.MaxName)
	for n := range 200 {
		c := Config{
			Self: testID(1), Name: long, Zone: long, Cluster: long, Version: long,
			HTTPAddr: strings.Repeat("h", n) + ":65535", PeerAddr: "p:65535", Bind: "127.0.0.1:0",
			Meta: &memStore{}, RPC: rpc.NewMux(testID(1), deaf{}), Protocol: 255,
		}
		err := c.validate()
		m := nodeMeta{
			Name: c.Name, Zone: c.Zone, HTTPAddr: c.HTTPAddr, PeerAddr: c.PeerAddr,
			Version:   c.Version,
			ClusterID: long, Secret: strings.Repeat("line", maxSecretLines),
		}
		if fits := len(m.appendEncoded(nil, maxPad)) <= memberlist.MetaMaxSize; fits != (err == nil) {
			t.Errorf("HTTP address of %d bytes: got error %v, want an error: %t", len(c.HTTPAddr), err, !fits)
		}
	}
}
