package paxos

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/rondodb/rondo/internal/wire"
)

// Limits, in bytes.
const (
	MaxValue = 8 << 20 // of a value, of a proposal's basis, and of Admission.Chosen
	MaxName  = 255     // of a register's name and a node's id, which must not be empty

	maxReason = 1 << 10 // of the reason for a refusal; longer ones are truncated
)

// Messages and records have one canonical encoding. Integers are big-endian and of fixed size:
//
//	request:  format 1 byte · kind 1 · register · instance 8 · ballot · basis · value (Accept only)
//	response: format 1 · tagReply · kind 1 · granted 1 · ballot · promised ballot · accepted ballot ·
//	          value (if one was accepted)
//	          format 1 · tagChosen · chosen value
//	          format 1 · tagRefused · reason
//	record:   format 1 · abstain 8 · instance 8 · promised ballot · accepted ballot ·
//	          value (if one was accepted) · CRC-32C 4, of everything before it
//
//	ballot: round 8 · nonce 8 · node id; names have a 1-byte length, values and texts a 4-byte one
const (
	format = 1

	tagReply   byte = 1
	tagChosen  byte = 2
	tagRefused byte = 3
)

// ErrEncoding means that the bytes are not a valid message or record of this package.
var ErrEncoding = errors.New("paxos: corrupt encoding")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// message is a request with the register and instance that it is for.
type message struct {
	register string
	instance uint64
	basis    []byte // passed to Config.Admit
	Request
}

// response is what a voter returns for a message: a reply, a chosen value or a refusal.
type response struct {
	reply   Reply
	chosen  []byte // not nil if a value has already been chosen: see Admission.Chosen
	refused string // if not empty, the reason why the voter does not participate
}

// record is what an acceptor stores for a register.
type record struct {
	abstainThrough uint64 // the acceptor refuses all instances up to this one; 0 if none
	instance       uint64 // the instance that Acceptor belongs to; 0 if there is none yet
	Acceptor
}

func (m message) encode() []byte { return encode(&m, len(m.basis)+len(m.Value)) }

// decodeMessage decodes a message that aliases b.
func decodeMessage(b []byte) (m message, err error) {
	err = decode(b, &m)
	return m, err
}

func (resp response) encode() []byte { return encode(&resp, len(resp.reply.Value)+len(resp.chosen)) }

// decodeResponse decodes a response that aliases b.
func decodeResponse(b []byte) (a response, err error) {
	err = decode(b, &a)
	return a, err
}

func (r record) encode() []byte {
	b := encode(&r, len(r.Value))
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// decodeRecord decodes a record that aliases b.
func decodeRecord(b []byte) (r record, err error) {
	n := max(len(b)-4, 0)
	err = decode(b[:n], &r)
	if err == nil && binary.BigEndian.Uint32(b[n:]) != crc32.Checksum(b[:n], castagnoli) {
		err = fmt.Errorf("%w: a record that does not match its checksum", ErrEncoding)
	}
	return r, err
}

// encode marshals a message whose values take up the given number of bytes in total.
func encode(m wire.Message, values int) []byte {
	return wire.Marshal(append(make([]byte, 0, 128+values), format), m)
}

func decode(b []byte, m wire.Message) error {
	r := wire.NewReader(b, ErrEncoding)
	r.ExpectVersion(format)
	return wire.Unmarshal(r, m)
}

func (m *message) Wire(c *wire.Codec) {
	m.Kind.wire(c)
	wireName(c, &m.register)
	c.Fixed64(&m.instance)
	m.Ballot.wire(c)
	wireValue(c, &m.basis)
	if m.Kind == Accept {
		wireValue(c, &m.Value)
	}
	c.Check(m.instance != 0 && m.register != "" && !m.Ballot.IsZero(), "a request without a register, an instance or a ballot")
}

func (resp *response) Wire(c *wire.Codec) {
	tag := tagReply
	refused := []byte(resp.refused[:min(len(resp.refused), maxReason)])
	switch {
	case resp.chosen != nil:
		tag = tagChosen
	case resp.refused != "":
		tag = tagRefused
	}
	wire.Int(c, &tag, 0, tagRefused)
	switch tag {
	case tagChosen:
		wireValue(c, &resp.chosen)
	case tagRefused:
		wireValue(c, &refused)
		c.Check(len(refused) > 0 && len(refused) <= maxReason, "a refusal without a reason")
		if c.Reading {
			resp.refused = string(refused)
		}
	case tagReply:
		r := &resp.reply
		r.Kind.wire(c)
		c.Bools(&r.Granted)
		r.Ballot.wire(c)
		wireAcceptorState(c, &r.Promised, &r.Accepted, &r.Value)
		order := r.Promised.Compare(r.Ballot)
		validGrant := r.Granted && order == 0
		validRejection := !r.Granted && order > 0
		c.Check(!r.Ballot.IsZero() && (validGrant || validRejection), "an inconsistent reply")
		isPromise := r.Granted && r.Kind == Prepare
		c.Check(r.Accepted.IsZero() || isPromise, "an accepted value in a reply that is not a promise")
	default:
		c.Fail("a response of unknown kind")
	}
}

func (r *record) Wire(c *wire.Codec) {
	c.Fixed64(&r.abstainThrough)
	c.Fixed64(&r.instance)
	wireAcceptorState(c, &r.Promised, &r.Accepted, &r.Value)
	c.Check((r.instance == 0) == r.Promised.IsZero(), "an inconsistent record")
}

func (k *Kind) wire(c *wire.Codec) {
	wire.Int(c, k, 0, Accept)
	c.Check(*k != 0, "a request of unknown kind")
}

func (b *Ballot) wire(c *wire.Codec) {
	c.Fixed64(&b.Round)
	c.Fixed64(&b.Nonce)
	wireName(c, &b.Node)
	c.Check(b.IsZero() || b.Round > 0 && b.Node != "", "a ballot without a round or without a node")
}

// wireAcceptorState encodes or decodes the state of an acceptor.
func wireAcceptorState(c *wire.Codec, promised, accepted *Ballot, v *[]byte) {
	promised.wire(c)
	accepted.wire(c)
	if !accepted.IsZero() {
		wireValue(c, v)
	}
	c.Check(accepted.Compare(*promised) <= 0, "an accepted ballot above the promised one")
}

// wireName encodes or decodes a string with a 1-byte length.
func wireName(c *wire.Codec, v *string) {
	if c.Reading {
		*v = string(c.ReadN(uint64(c.Reader.Byte())))
	} else {
		c.B = append(append(c.B, byte(len(*v))), *v...)
	}
}

// wireValue encodes or decodes bytes with a 4-byte length.
func wireValue(c *wire.Codec, v *[]byte) {
	if !c.Reading {
		c.B = binary.BigEndian.AppendUint32(c.B, uint32(len(*v)))
		c.B = append(c.B, *v...)
		return
	}
	size := c.ReadN(4)
	if size == nil {
		return
	}
	n := binary.BigEndian.Uint32(size)
	c.Check(n <= MaxValue, "a value that is too large")
	*v = c.ReadN(uint64(n))
}
