package wire

import (
	"encoding/binary"
	"math"
)

// Codec encodes or decodes a message with the same code, so that the two directions cannot diverge.
// Decoded byte slices alias the input. It is not safe for concurrent use.
type Codec struct {
	Writer
	Reader
	Reading bool
}

// Message lists its fields once, in Wire. Wire must not change the message while writing it:
// several goroutines may send the same one.
type Message interface{ Wire(c *Codec) }

// Pointer is a pointer to a T that is a Message.
type Pointer[T any] interface {
	*T
	Message
}

// Marshal appends the encoding of a message to b.
func Marshal(b []byte, m Message) []byte {
	c := Codec{Writer: Writer{B: b}}
	m.Wire(&c)
	return c.B
}

// Unmarshal reads a message that takes the rest of r. After an error m must not be used.
func Unmarshal(r Reader, m Message) error {
	c := Codec{Reader: r, Reading: true}
	m.Wire(&c)
	return c.Finish()
}

// Check rejects the message being read unless ok. It does nothing while writing.
func (c *Codec) Check(ok bool, why string) {
	if c.Reading && !ok {
		c.Fail(why)
	}
}

// Bools writes or reads up to 8 flags in one byte.
func (c *Codec) Bools(flags ...*bool) {
	if c.Reading {
		f := c.Flags(byte(1<<len(flags) - 1))
		for i, v := range flags {
			*v = f>>i&1 != 0
		}
		return
	}
	var f byte
	for i, v := range flags {
		if *v {
			f |= 1 << i
		}
	}
	c.Writer.Byte(f)
}

// Uvarint writes or reads a varint.
func (c *Codec) Uvarint(v *uint64) {
	if c.Reading {
		*v = c.Reader.Uvarint()
	} else {
		c.Writer.Uvarint(*v)
	}
}

// Uint32 writes or reads a varint of up to 32 bits.
func Uint32[T ~uint32](c *Codec, v *T) {
	number := uint64(*v)
	c.Uvarint(&number)
	if c.Reading {
		c.Check(number <= math.MaxUint32, "number out of range")
		*v = T(number)
	}
}

// Fixed64 writes or reads a number of 8 bytes.
func (c *Codec) Fixed64(v *uint64) {
	if c.Reading {
		*v = c.Reader.Fixed64()
	} else {
		c.Writer.Fixed64(*v)
	}
}

// Delta writes or reads a number as its distance from a nearby one, above or below it.
func (c *Codec) Delta(v *uint64, from uint64) {
	if c.Reading {
		n := c.Reader.Uvarint() // zigzag, like binary.AppendVarint: the lowest bit is the sign
		*v = from + (n>>1 ^ -(n & 1))
	} else {
		c.B = binary.AppendVarint(c.B, int64(*v-from))
	}
}

// Bytes writes or reads bytes preceded by their length.
func (c *Codec) Bytes(v *[]byte) {
	if c.Reading {
		*v = c.Reader.Bytes()
	} else {
		c.Writer.Bytes(*v)
	}
}

// Raw writes or reads n bytes without their length.
func (c *Codec) Raw(v *[]byte, n int) {
	if c.Reading {
		*v = c.ReadN(uint64(n))
	} else {
		c.B = append(c.B, *v...)
	}
}

// Text writes or reads a string preceded by its length. What it reads is a copy.
func Text[T ~string](c *Codec, v *T) {
	if c.Reading {
		*v = T(c.Reader.Text())
	} else {
		c.Writer.Text(string(*v))
	}
}

// Int writes or reads a number from least to most, as its distance from least.
func Int[T ~int | ~int8 | ~int64 | ~uint8 | ~uint16](c *Codec, v *T, minimum, limit T) {
	if c.Reading {
		*v = minimum + T(c.UvarintUpTo(int(limit)-int(minimum)))
	} else {
		c.Writer.Uvarint(uint64(*v) - uint64(minimum))
	}
}

// List writes or reads a list preceded by its length, with items of at least size bytes (1 or
// more). Reading stops at the first error. An empty list is read as nil.
func List[T any](c *Codec, list *[]T, size int, item func(v *T)) {
	if !c.Reading {
		c.Writer.Uvarint(uint64(len(*list)))
	} else if n := c.ListLen(size); n > 0 {
		*list = make([]T, n)
	} else {
		*list = nil
	}
	for i := range *list {
		item(&(*list)[i])
		if c.Err() != nil {
			return
		}
	}
}

// Optional writes or reads a pointer that may be nil.
func Optional[T any](c *Codec, v **T, value func(v *T)) {
	present := *v != nil
	c.Bools(&present)
	IfPresent(c, present, v, value)
}

// IfPresent is Optional for a caller that has written or read the flag itself.
func IfPresent[T any](c *Codec, present bool, v **T, value func(v *T)) {
	if !present {
		return
	}
	if c.Reading {
		*v = new(T)
	}
	value(*v)
}
