package wire

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math"
	"reflect"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var errBad = errors.New("bad message")

// These encodings must never change, because they are stored on disk and exchanged between
// different versions.
func TestEncodingsAreStable(t *testing.T) {
	for name, test := range map[string]struct {
		write func(w *Writer)
		read  func(r *Reader) any
		value any
		bytes string
	}{
		"byte":            {func(w *Writer) { w.Byte(0xfe) }, func(r *Reader) any { return r.Byte() }, byte(0xfe), "fe"},
		"true":            {func(w *Writer) { w.Bool(true) }, func(r *Reader) any { return r.Flags(1) }, byte(1), "01"},
		"false":           {func(w *Writer) { w.Bool(false) }, func(r *Reader) any { return r.Flags(1) }, byte(0), "00"},
		"all flags":       {func(w *Writer) { w.Byte(0xff) }, func(r *Reader) any { return r.Flags(0xff) }, byte(0xff), "ff"},
		"zero":            {func(w *Writer) { w.Uvarint(0) }, func(r *Reader) any { return r.Uvarint() }, uint64(0), "00"},
		"one byte":        {func(w *Writer) { w.Uvarint(127) }, func(r *Reader) any { return r.Uvarint() }, uint64(127), "7f"},
		"two bytes":       {func(w *Writer) { w.Uvarint(128) }, func(r *Reader) any { return r.Uvarint() }, uint64(128), "8001"},
		"largest number":  {func(w *Writer) { w.Uvarint(math.MaxUint64) }, func(r *Reader) any { return r.Uvarint() }, uint64(math.MaxUint64), "ffffffffffffffffff01"},
		"fixed":           {func(w *Writer) { w.Fixed64(0x0102) }, func(r *Reader) any { return r.Fixed64() }, uint64(0x0102), "0000000000000102"},
		"largest fixed":   {func(w *Writer) { w.Fixed64(math.MaxUint64) }, func(r *Reader) any { return r.Fixed64() }, uint64(math.MaxUint64), "ffffffffffffffff"},
		"small":           {func(w *Writer) { w.Uvarint(9) }, func(r *Reader) any { return r.UvarintUpTo(9) }, 9, "09"},
		"small of nought": {func(w *Writer) { w.Uvarint(0) }, func(r *Reader) any { return r.UvarintUpTo(0) }, 0, "00"},
		"small of any":    {func(w *Writer) { w.Uvarint(math.MaxInt) }, func(r *Reader) any { return r.UvarintUpTo(math.MaxInt) }, math.MaxInt, "ffffffffffffffff7f"},
		"bytes":           {func(w *Writer) { w.Bytes([]byte{7, 8}) }, func(r *Reader) any { return r.Bytes() }, []byte{7, 8}, "020708"},
		"no bytes":        {func(w *Writer) { w.Bytes(nil) }, func(r *Reader) any { return r.Bytes() }, []byte{}, "00"},
		"text":            {func(w *Writer) { w.Text("ü\xff") }, func(r *Reader) any { return r.Text() }, "ü\xff", "03c3bcff"},
		"no text":         {func(w *Writer) { w.Text("") }, func(r *Reader) any { return r.Text() }, "", "00"},
		"count": {func(w *Writer) { w.Bytes([]byte("abcde")) }, func(r *Reader) any {
			return []any{r.ListLen(1), r.ReadN(5)}
		}, []any{5, []byte("abcde")}, "056162636465"},
		"version": {func(w *Writer) { w.Byte(3) }, func(r *Reader) any { r.ExpectVersion(3); return nil }, nil, "03"},
	} {
		w := Writer{B: []byte("before")}
		test.write(&w)
		assert.Equal(t, "before", string(w.B[:len("before")]), name)
		assert.Equal(t, test.bytes, hex.EncodeToString(w.B[len("before"):]), name)
		r := NewReader(w.B[len("before"):], errBad)
		got := test.read(&r)
		assert.Equal(t, test.value, got, name)
		assert.NoError(t, r.Finish(), name)
	}
}

func TestReaderRefuses(t *testing.T) {
	number := func(r *Reader) any { return r.Uvarint() }
	for name, test := range map[string]struct {
		bytes string
		read  func(r *Reader) any
		want  string
	}{
		"no byte":                 {"", func(r *Reader) any { return r.Byte() }, "cut short"},
		"7 of 8 bytes":            {"01020304050607", func(r *Reader) any { return r.Fixed64() }, "cut short"},
		"no number":               {"", number, "bad number"},
		"half a number":           {"80", number, "bad number"},
		"a number with padding":   {"8000", number, "bad number"},
		"a zero with padding":     {"808000", number, "bad number"},
		"a number of 65 bits":     {"ffffffffffffffffff02", number, "bad number"},
		"a number of 11 bytes":    {"8080808080808080808001", number, "bad number"},
		"bytes beyond the end":    {"0201", func(r *Reader) any { return r.Bytes() }, "cut short"},
		"bytes without end":       {"ffffffffffffffffff01ff", func(r *Reader) any { return r.Bytes() }, "cut short"},
		"text beyond the end":     {"0261", func(r *Reader) any { return r.Text() }, "cut short"},
		"more than is left":       {"0102", func(r *Reader) any { return r.ReadN(3) }, "cut short"},
		"a number above the most": {"0a", func(r *Reader) any { return r.UvarintUpTo(9) }, "out of range"},
		"a number beyond int":     {"ffffffffffffffffff01", func(r *Reader) any { return r.UvarintUpTo(math.MaxInt) }, "out of range"},
		"a most below zero":       {"00", func(r *Reader) any { return r.UvarintUpTo(-1) }, "out of range"},
		"3 items in 5 bytes":      {"030102030405", func(r *Reader) any { return r.ListLen(2) }, "count beyond"},
		"items without end":       {"ffffffffffffffffff0101", func(r *Reader) any { return r.ListLen(1) }, "count beyond"},
		"an unknown flag":         {"05", func(r *Reader) any { return r.Flags(3) }, "unknown flags"},
		"another version":         {"02", func(r *Reader) any { r.ExpectVersion(1); return 0 }, "version 2, this build reads 1"},
		"no version":              {"", func(r *Reader) any { r.ExpectVersion(0); return 0 }, "cut short"},
		"a byte too many":         {"0102", func(r *Reader) any { r.Byte(); _ = r.Finish(); return 0 }, "trailing bytes"},
	} {
		b, err := hex.DecodeString(test.bytes)
		require.NoError(t, err)
		r := NewReader(b, errBad)
		if got := test.read(&r); !reflect.ValueOf(got).IsZero() {
			t.Errorf("%s: got %v", name, got)
		}
		err = r.Err()
		assert.ErrorIs(t, err, errBad, name)
		assert.ErrorContains(t, err, test.want, name)
	}
}

// Two items of two bytes each fit in five bytes, and zero items fit in zero bytes.
func TestCountFits(t *testing.T) {
	for _, test := range []struct {
		bytes      []byte
		size, want int
	}{{[]byte{2, 1, 2, 3, 4, 5}, 2, 2}, {[]byte{0}, 9, 0}} {
		r := NewReader(test.bytes, errBad)
		got := r.ListLen(test.size)
		assert.Equal(t, test.want, got, "%x", test.bytes)
		assert.NoError(t, r.Err(), "%x", test.bytes)
	}
}

func TestFirstErrorStays(t *testing.T) {
	r := NewReader([]byte{1, 1, 1, 1, 1, 1, 1, 1, 1, 1}, errBad)
	r.Fail("first")
	first := r.Err()
	r.Fail("second")
	r.ExpectVersion(9)
	assert.Zero(t, r.Byte())
	assert.Zero(t, r.Flags(1))
	assert.Zero(t, r.Fixed64())
	assert.Zero(t, r.Uvarint())
	assert.Zero(t, r.UvarintUpTo(9))
	assert.Zero(t, r.ListLen(1))
	assert.Empty(t, r.Text())
	assert.Nil(t, r.Bytes())
	assert.Nil(t, r.ReadN(0))
	assert.Nil(t, r.Rest())
	assert.Same(t, first, r.Err())
	assert.Same(t, first, r.Finish())
	assert.Regexp(t, "first$", first.Error())
}

// Decoded byte slices alias the message, but appending to them does not overwrite the bytes that
// follow. Strings are copies.
func TestBytesAliasTheMessage(t *testing.T) {
	message := []byte{1, 'a', 1, 'b'}
	r := NewReader(message, errBad)
	a := r.Bytes()
	if &a[0] != &message[1] {
		t.Errorf("address of the bytes: got %p, want %p (no copy)", &a[0], &message[1])
	}
	_ = append(a, 'x')
	b := r.Text()
	message[3] = 'c'
	if b != "b" {
		t.Errorf("got %q, want b", b)
	}
}

// FuzzReader checks that any values read from any input encode back to the same bytes.
func FuzzReader(f *testing.F) {
	f.Add([]byte{0, 1, 2, 3, 4}, []byte{9, 0x80, 1, 0, 0, 0, 0, 0, 0, 0, 7, 2, 'a', 'b', 1, 'c', 'd'})
	f.Add([]byte{1}, []byte{0x80, 0})
	f.Add([]byte{3}, []byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1})
	f.Fuzz(func(t *testing.T, pieces, b []byte) {
		r := NewReader(b, errBad)
		var w Writer
		for _, p := range pieces {
			before := len(w.B)
			switch p % 6 {
			case 0:
				w.Byte(r.Byte())
			case 1:
				w.Uvarint(r.Uvarint())
			case 2:
				w.Fixed64(r.Fixed64())
			case 3:
				w.Bytes(r.Bytes())
			case 4:
				w.Text(r.Text())
			case 5:
				n := r.ListLen(int(p) + 1)
				if n*(int(p)+1) > len(r.Rest()) {
					t.Fatalf("got %d items of %d bytes, want at most %d bytes in total", n, int(p)+1, len(r.Rest()))
				}
				w.Uvarint(uint64(n))
			}
			if r.Err() != nil {
				w.B = w.B[:before]
				break
			}
		}
		if r.Err() != nil {
			assert.ErrorIs(t, r.Err(), errBad)
			assert.Nil(t, r.Rest())
		} else {
			assert.Len(t, r.Rest(), len(b)-len(w.B), "read %x, wrote %x", b, w.B)
		}
		assert.True(t, bytes.HasPrefix(b, w.B), "wrote %x, want a prefix of %x", w.B, b)
	})
}
