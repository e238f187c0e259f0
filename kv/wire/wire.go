// Package wire encodes and decodes the fields of Liana's binary formats, such as log commands and
// stored rows. Varints are those of encoding/binary, and a byte string is prefixed with its length
// as an unsigned varint. Decoding never panics on malformed input.
package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// ErrCorruption is the same error as kv.ErrCorruption. It is defined here so that the Go client can
// decode tokens without linking storage code.
var ErrCorruption = errors.New("kv: corruption")

// AppendBytes appends s to b as a length-prefixed byte string.
func AppendBytes[T ~string | ~[]byte](b []byte, s T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// CutBytes splits a length-prefixed byte string off the front of b, or returns false if it is
// malformed. Both results alias b, but appending to s does not overwrite rest.
func CutBytes(b []byte) (s, rest []byte, ok bool) {
	n, w := binary.Uvarint(b)
	if w <= 0 || n > uint64(len(b)-w) {
		return nil, nil, false
	}
	return b[w : w+int(n) : w+int(n)], b[w+int(n):], true
}

// Decoder reads consecutive fields. A failed read and all later reads return zero values, so
// callers need to check only the result of Finish.
type Decoder struct {
	Rest []byte // unread input
	Err  error  // first error; wraps ErrCorruption
}

// Failf records a corruption error, unless there already is an error, and discards the input.
func (d *Decoder) Failf(format string, args ...any) {
	if d.Err == nil {
		d.Err = fmt.Errorf("%w: %w", ErrCorruption, fmt.Errorf(format, args...))
	}
	d.Rest = nil
}

// Byte reads one byte.
func (d *Decoder) Byte() byte {
	if len(d.Rest) == 0 {
		d.Failf("unexpected end of data")
		return 0
	}
	c := d.Rest[0]
	d.Rest = d.Rest[1:]
	return c
}

// Uvarint reads an unsigned varint.
func (d *Decoder) Uvarint() uint64 {
	v, n := binary.Uvarint(d.Rest)
	if n <= 0 {
		d.Failf("varint is truncated or overflows 64 bits")
		return 0
	}
	d.Rest = d.Rest[n:]
	return v
}

// Varint reads a zigzag-encoded signed varint.
func (d *Decoder) Varint() int64 {
	v, n := binary.Varint(d.Rest)
	if n <= 0 {
		d.Failf("varint is truncated or overflows 64 bits")
		return 0
	}
	d.Rest = d.Rest[n:]
	return v
}

// Uint16 reads an unsigned varint that must fit in 16 bits.
func (d *Decoder) Uint16() uint16 {
	v := d.Uvarint()
	if v > 0xffff {
		d.Failf("value %d overflows 16 bits", v)
		return 0
	}
	return uint16(v)
}

// Uint32 reads an unsigned varint that must fit in 32 bits.
func (d *Decoder) Uint32() uint32 {
	v := d.Uvarint()
	if v > 0xffffffff {
		d.Failf("value %d overflows 32 bits", v)
		return 0
	}
	return uint32(v)
}

// Bytes reads a length-prefixed byte string. The result aliases the input.
func (d *Decoder) Bytes() []byte {
	s, rest, ok := CutBytes(d.Rest)
	if !ok {
		d.Failf("unexpected end of data")
		return nil
	}
	d.Rest = rest
	return s
}

// Count reads the length of a list whose items take at least one byte each. It rejects a length
// greater than the number of remaining bytes, so malformed input cannot cause a huge allocation.
func (d *Decoder) Count() int {
	n := d.Uvarint()
	if n > uint64(len(d.Rest)) {
		d.Failf("item count %d exceeds the %d remaining bytes", n, len(d.Rest))
		return 0
	}
	return int(n)
}

// Finish returns the first error, or an error if unread input remains.
func (d *Decoder) Finish() error {
	if d.Err == nil && len(d.Rest) > 0 {
		d.Failf("%d unexpected trailing bytes", len(d.Rest))
	}
	return d.Err
}
