package format1

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/ring"
)

// convertMetadata converts what the packages gossip, paxos and topology have stored.
func convertMetadata(name string, value []byte) ([]byte, error) {
	switch name {
	case "gossip/layout":
		return convertLayout(value)
	case "gossip/form":
		return convertFormation(value)
	case "paxos/ring":
		return convertAcceptor(value)
	case "topology/doubt":
		return bytes.Replace(value, []byte(`{"doubtful":`), []byte(`{"may_have_lost_votes":`), 1), nil
	}
	return value, nil
}

// convertFormation converts the first ring that a node has accepted for a new cluster.
func convertFormation(value []byte) ([]byte, error) {
	var state struct {
		Lock *struct{ Layout json.RawMessage }
	}
	if err := json.Unmarshal(value, &state); err != nil || state.Lock == nil {
		return value, err
	}
	var layout []byte
	if err := json.Unmarshal(state.Lock.Layout, &layout); err != nil {
		return nil, err
	}
	layout, err := convertLayout(layout)
	if err != nil {
		return nil, err
	}
	quoted, err := json.Marshal(layout)
	return bytes.Replace(value, state.Lock.Layout, quoted, 1), err
}

// convertAcceptor converts the layout that a Paxos acceptor has accepted, which may still be chosen. It leaves
// a corrupt record to package paxos.
func convertAcceptor(value []byte) ([]byte, error) {
	checksummed := func(b []byte) []byte {
		return binary.BigEndian.AppendUint32(slices.Clip(b), crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
	}
	body := value[:max(len(value)-4, 0)]
	r := wire.NewReader(body, errMalformed)
	r.ReadN(1 + 8 + 8) // format, abstention and instance
	for range 2 {      // the promised and the accepted ballot
		r.ReadN(8 + 8)
		r.ReadN(uint64(r.Byte()))
	}
	if len(r.Rest()) < 4 || !bytes.Equal(value, checksummed(body)) {
		return value, nil
	}
	layout, err := convertLayout(r.Rest()[4:])
	return checksummed(appendSized(bytes.Clone(body[:len(body)-len(r.Rest())]), layout)), err
}

// convertLayout converts a layout. Compared with ring/codec.go, its flags are in the top bits of weights and of
// the phase. Its first byte is 4 if it has no parts, or 5 if it has a protocol version and parts.
func convertLayout(old []byte) ([]byte, error) {
	if _, err := ring.Decode(old); err == nil {
		return old, nil
	}
	body := old[:max(len(old)-8, 0)]
	if len(body) == 0 || binary.BigEndian.Uint64(old[len(body):]) != ring.Digest(body) {
		return nil, fmt.Errorf("%w: the layout does not match its hash", errMalformed)
	}
	c := layoutConverter{in: wire.NewReader(body, errMalformed), out: []byte{1}}
	format := c.in.Byte()
	if format < 4 {
		return nil, errors.New("its ring is from a build before commit d3451d5: run all nodes with that commit once, which moves the bucket settings into the ring")
	}
	c.copy(8) // version
	partitions := c.copyNumber(4)
	members := c.copyNumber(2)
	c.copyText() // cluster
	c.convertPlacement(members, partitions)

	const stable = 0
	phase := c.in.Byte()
	c.out = append(c.out, phase&0x7f, phase>>7)
	c.copy(8) // minimum version
	if phase != stable {
		c.convertPlacement(c.copyNumber(2), partitions)
		c.copy(16 * c.copyNumber(2)) // lost members
	}

	c.copy(8 + 8) // version of the settings, and transfer limit
	buckets, bucketsErr := convertBuckets(c.in.ReadN(c.readNumber(4)))
	c.out = appendSized(c.out, buckets)
	partsErr := c.convertParts(format)
	converted := binary.BigEndian.AppendUint64(c.out, ring.Digest(c.out))
	_, err := ring.Decode(converted)
	return converted, errors.Join(c.in.Finish(), bucketsErr, partsErr, err)
}

type layoutConverter struct {
	in  wire.Reader
	out []byte
}

func (c *layoutConverter) copy(size uint64) { c.out = append(c.out, c.in.ReadN(size)...) }
func (c *layoutConverter) copyText()        { c.copy(c.copyNumber(1)) }

func (c *layoutConverter) readNumber(size uint64) (n uint64) {
	for _, b := range c.in.ReadN(size) {
		n = n<<8 | uint64(b)
	}
	return n
}

func (c *layoutConverter) copyNumber(size uint64) uint64 {
	n := c.readNumber(size)
	c.out = append(c.out, binary.BigEndian.AppendUint64(nil, n)[8-size:]...)
	return n
}

func (c *layoutConverter) convertPlacement(members, partitions uint64) {
	for range members {
		c.copy(16) // ID
		weight := uint16(c.readNumber(2))
		c.out = append(binary.BigEndian.AppendUint16(c.out, weight&0x7fff), byte(weight>>15))
		c.copyText() // name
		c.copyText() // zone
	}
	tableSize := partitions * min(members, ring.MaxReplicas)
	if members > 256 {
		tableSize *= 2
	}
	c.copy(tableSize)
}

func (c *layoutConverter) convertParts(format byte) (err error) {
	countAt := len(c.out)
	c.out = append(c.out, 0)
	if format == 4 {
		return nil
	}
	c.in.Byte() // protocol version
	for range c.in.Byte() {
		number := c.in.Byte()
		part := c.in.ReadN(c.readNumber(4))
		if ring.Part(number) == ring.ReadOnly {
			if part, err = convertLink(part); err != nil {
				return err
			}
		}
		c.out = appendSized(append(c.out, number), part)
		c.out[countAt]++
	}
	return nil
}

// convertLink returns why clients may not write. A cluster that followed another one stays read-only.
func convertLink(part []byte) ([]byte, error) {
	var state struct {
		ReadOnly string `json:"read_only"`
		Link     struct{ Name string }
	}
	err := json.Unmarshal(part, &state)
	if state.ReadOnly == "" {
		return fmt.Appendf(nil, "this cluster followed %s until its upgrade, and no longer copies from there", state.Link.Name), err
	}
	return []byte(state.ReadOnly), err
}

// convertBuckets converts the settings of all buckets.
func convertBuckets(old []byte) ([]byte, error) {
	if len(old) == 0 {
		return nil, nil
	}
	r := wire.NewReader(old, errMalformed)
	r.ExpectVersion(1)
	w := wire.Writer{B: []byte{1}}
	for range copyListLen(&w, &r) {
		w.Bytes(r.Bytes()) // name
		convertBucket(&w, &r)
	}
	return w.B, r.Finish()
}

func convertBucket(w *wire.Writer, r *wire.Reader) {
	var usesDefaults, sloppy, lww, hasTTL, changing, hasGroup, merge, hasIndex bool
	in := wire.Codec{Reader: *r, Reading: true}
	in.Bools(&usesDefaults, &sloppy, &lww, &hasTTL, &changing, &hasGroup, &merge, &hasIndex)
	*r = in.Reader
	n := r.Byte()
	levels := r.ReadN(3)
	changeRevision := r.Fixed64()
	changedBy := r.Bytes()
	var ttl uint64
	var group string
	var indexes []string
	if hasTTL {
		ttl = r.Uvarint()
	}
	if hasGroup {
		group = r.Text()
	}
	if hasIndex {
		for index := range strings.SplitSeq(r.Text(), "\n") {
			indexes = append(indexes, ConvertIndex(index))
		}
	}

	isUnused := changeRevision == 1<<64-1
	w.Byte(flags(changing, isUnused, usesDefaults))
	if changing {
		w.Uvarint(changeRevision)
		w.Bytes(changedBy)
	}
	w.Byte(flags(sloppy, lww && !merge, merge && !lww, lww && merge)) // both mean linearizable
	w.Uvarint(uint64(n))
	for _, level := range levels {
		const lowestLevel = -5
		w.Uvarint(uint64(int8(level) - lowestLevel))
	}
	w.Uvarint(ttl)
	w.Text(group)
	w.Text(strings.Join(indexes, "\n"))
}

// flags returns a byte with one bit for each argument, the lowest first.
func flags(bits ...bool) (b byte) {
	for i, isSet := range bits {
		if isSet {
			b |= 1 << i
		}
	}
	return b
}

func appendSized(dst, b []byte) []byte {
	return append(binary.BigEndian.AppendUint32(dst, uint32(len(b))), b...)
}
