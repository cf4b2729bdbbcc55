package peer

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

func exampleFrame(payload []byte) []byte {
	b := beginFrame(nil, header{
		op: OpWrite, flags: flagSync, id: 0x0102030405060708, timeout: 1_500_000, ringVersion: 9,
	})
	return sealFrame(append(b, payload...), 0)
}

func encodeReadReply(result message.ReadResult) []byte {
	return append(appendReadReplyHead(nil, result), result.Object...)
}

func TestOpNames(t *testing.T) {
	for op, want := range map[Op]string{
		0: "none", 1: "read", 2: "write", 3: "coordinate", 4: "list", 5: "op 5",
		7: "prepare", 8: "ping", 9: "refuse", 10: "repair", 11: "fallback", 12: "control",
		13: "write_batch", 14: "read_batch", 16: "changes", 17: "forwarded_batch", 77: "op 77",
	} {
		if got := op.String(); got != want {
			t.Errorf("op %d: got %q, want %q", op, got, want)
		}
	}
}

func TestFrameReader(t *testing.T) {
	small, large := exampleFrame([]byte("small")),
		exampleFrame(bytes.Repeat([]byte("x"), 3*readBuffer))
	stream := bytes.Join([][]byte{small, large, small, small}, nil)
	for name, src := range map[string]io.Reader{
		"whole": bytes.NewReader(stream), "one byte": iotest.OneByteReader(bytes.NewReader(stream)),
		"halves":          iotest.HalfReader(bytes.NewReader(stream)),
		"error with data": iotest.DataErrReader(bytes.NewReader(stream)),
	} {
		r := newFrameReader(src, nil)
		for i, want := range []int{5, 3 * readBuffer, 5, 5} {
			f, err := r.next()
			require.NoError(t, err, "%s: frame %d", name, i)
			require.Equal(t, want, len(f.payload), "%s: frame %d", name, i)
			require.Equal(t, i == 1, f.owned, "%s: frame %d", name, i)
			require.Equal(t, OpWrite, f.op, "%s: frame %d", name, i)
			require.Equal(t, uint64(9), f.ringVersion, "%s: frame %d", name, i)
		}
		if _, err := r.next(); err != io.EOF {
			t.Errorf("%s: got %v at the end, want EOF", name, err)
		}
	}
	for _, whole := range [][]byte{small, large} {
		if _, err := newFrameReader(bytes.NewReader(whole[:len(whole)-1]), nil).next(); err != io.ErrUnexpectedEOF {
			t.Errorf("got %v for a cut frame, want unexpected EOF", err)
		}
	}
}

func TestFrameReaderRefuses(t *testing.T) {
	flipped := exampleFrame([]byte("payload"))
	flipped[20] ^= 4
	for name, b := range map[string][]byte{
		"huge length": {0xff, 0xff, 0xff, 0xff, 1}, "just too long": {0x10, 0, 0, 0},
		"too short": {0, 0, 0, 25}, "flipped bit": flipped,
	} {
		if _, err := newFrameReader(bytes.NewReader(b), nil).next(); !errors.Is(err, errFrame) {
			t.Errorf("%s: got %v, want a broken frame", name, err)
		}
	}
}

// A length that lies takes no more memory than about twice what arrives.
func TestFrameReaderLyingLength(t *testing.T) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	lie := append([]byte{0x0f, 0xff, 0xff, 0xfc}, make([]byte, 5<<20)...)
	if _, err := newFrameReader(bytes.NewReader(lie), nil).next(); err != io.ErrUnexpectedEOF {
		t.Errorf("got %v, want unexpected EOF", err)
	}
	runtime.ReadMemStats(&after)
	assert.LessOrEqual(t, after.TotalAlloc-before.TotalAlloc, uint64(32<<20), "bytes allocated with 256 MiB announced and 5 MiB sent")
}

func TestVoidFrame(t *testing.T) {
	raw := exampleFrame([]byte("payload"))
	markFrameWithdrawn(raw)
	f, err := parseFrame(raw)
	require.NoError(t, err)
	assert.Equal(t, OpNone, f.op)
	assert.Zero(t, f.flags)
}

func TestWireErrorText(t *testing.T) {
	b := appendWireError(nil, wireError{text: strings.Repeat("ü", maxErrorText)})
	f, err := parseWireError(b)
	require.NoError(t, err)
	assert.Equal(t, strings.Repeat("ü", maxErrorText/2), f.text)
}

func FuzzDecodeFrame(f *testing.F) {
	f.Add(exampleFrame(nil))
	f.Add(exampleFrame([]byte("payload")))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := newFrameReader(bytes.NewReader(b), nil).next()
		if err != nil {
			return
		}
		again := sealFrame(append(beginFrame(nil, got.header), got.payload...), 0)
		if !bytes.Equal(again, b[:len(again)]) {
			t.Errorf("got %x, want %x", again, b[:len(again)])
		}
	})
}

func FuzzDecodeMessages(f *testing.F) {
	f.Add(append(appendKey(nil, ring.NewKey("bucket", "name")), "object"...))
	f.Add(appendKey(nil, ring.NewKey("bucket", "group/name").InPartition(77, 256)))
	f.Add(encodeReadReply(message.ReadResult{Object: []byte("object"), Digest: 12345, StableTimestamp: 678}))
	f.Add(encodeReadReply(message.ReadResult{Digest: 12345, Dirty: true}))
	f.Add(encodeReadReply(message.ReadResult{Size: 1 << 20}))
	f.Add(append(bytes.Repeat([]byte{0x30}, readReplyHead-1), sizeOnlyReply))
	f.Add(appendWireError(nil, wireError{outcome: 4, notApplied: true, newerRing: 3, text: "old layout"}))
	f.Add(appendHello(nil, hello{
		versions: versionRange{1, 2}, cluster: "c", from: idA, to: idB, identity: "i",
	}))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		if key, rest, err := parseKey(b); err == nil {
			if again := append(appendKey(nil, key), rest...); !bytes.Equal(again, b) {
				t.Errorf("key: got %x, want %x", again, b)
			}
			if _, ok := ring.NewKey(key.Bucket, key.Name).WithToken(key.Token); ok != key.IsRelocated() {
				t.Errorf("WithToken for key %+v: got ok = %v, want %v", key, ok, key.IsRelocated())
			}
		}
		if result, err := parseReadReply(b); err == nil {
			checkParsedReadReply(t, b, result)
		}
		if fault, err := parseWireError(b); err == nil {
			if again := appendWireError(nil, fault); !bytes.Equal(again, b) {
				t.Errorf("fault: got %x, want %x", again, b)
			}
		}
		if h, err := readHello(bytes.NewReader(b)); err == nil {
			again, err := parseHello(appendHello(nil, h))
			require.NoError(t, err, "hello")
			assert.Equal(t, h, again, "hello")
		}
	})
}

// checkParsedReadReply compares a result with the bytes that it was parsed from.
func checkParsedReadReply(t *testing.T, b []byte, result message.ReadResult) {
	if result.Size == 0 {
		assert.Equal(t, b, encodeReadReply(result), "read reply")
		return
	}

	// A reply with only a size need not encode to the same bytes: its other fields are ignored, and its
	// size is capped.
	want := message.ReadResult{Size: int(min(binary.BigEndian.Uint64(b), MaxFrame))}
	assert.Equal(t, want, result, "read reply with only a size")
}

func TestNegotiate(t *testing.T) {
	mine := hello{versions: versionRange{2, 4}, cluster: "prod", from: idA, to: idB, identity: "one"}
	theirs := hello{versions: versionRange{1, 3}, cluster: "prod", from: idB, to: idA, identity: "one"}
	tests := []struct {
		name    string
		change  func(h *hello)
		version uint64
		want    string // part of the refusal
	}{
		{"highest common version", func(*hello) {}, 3, ""},
		{"newer", func(h *hello) { h.versions = versionRange{4, 9} }, 4, ""},
		{"identity not known yet", func(h *hello) { h.identity = "" }, 3, ""},
		{"too old", func(h *hello) { h.versions = versionRange{1, 1} }, 0, "speaks protocol versions 1 to 1, not 2 to 4: upgrade node " + string(idB)},
		{"too new", func(h *hello) { h.versions = versionRange{5, 6} }, 0, "speaks protocol versions 5 to 6, not 2 to 4: upgrade node " + string(idA)},
		{"other name", func(h *hello) { h.cluster = "dev" }, 0, `cluster "dev", not "prod"`},
		{"other identity", func(h *hello) { h.identity = "two" }, 0, "another cluster of the same name"},
		{"other node", func(h *hello) { h.from = "cc" }, 0, "node " + string(idB) + " was expected"},
		{"is this node", func(h *hello) { h.from, h.to = h.to, "cc" }, 0, "has reached itself at the address of node cc"},
		{"looks for another node", func(h *hello) { h.to = "cc" }, 0, "expects another node (cc)"},
		{"no node", func(h *hello) { h.from = "" }, 0, "no node id"},
	}
	for _, test := range tests {
		h := theirs
		test.change(&h)
		version, err := negotiateVersion(mine, h, idB)
		if version != test.version {
			t.Errorf("%s: got version %d, want %d", test.name, version, test.version)
		}
		if test.want == "" {
			assert.NoError(t, err, test.name)
		} else {
			assert.ErrorContains(t, err, test.want, test.name)
		}
	}
}
