package wire

import (
	"encoding/binary"
	"io"
	"math"
)

// Fixed64 reads a big-endian 64-bit integer.
func (d *Decoder) Fixed64() uint64 {
	if len(d.Rest) < 8 {
		d.Failf("message is truncated")
		return 0
	}
	v := binary.BigEndian.Uint64(d.Rest)
	d.Rest = d.Rest[8:]
	return v
}

// AppendBool appends one byte, which is 1 for true and 0 for false.
func AppendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

// Bool reads a value written by AppendBool.
func (d *Decoder) Bool() bool {
	c := d.Byte()
	if c > 1 {
		d.Failf("message has an invalid boolean %d", c)
	}
	return c == 1
}

// AppendShortString appends a one-byte length and s, truncated to 255 bytes.
func AppendShortString(b []byte, s string) []byte {
	s = s[:min(len(s), math.MaxUint8)]
	return append(append(b, byte(len(s))), s...)
}

// ReadShortString reads a value written by AppendShortString from a stream.
func ReadShortString(r io.Reader) (string, error) {
	var n [1]byte
	if _, err := io.ReadFull(r, n[:]); err != nil {
		return "", err
	}
	b := make([]byte, n[0])
	_, err := io.ReadFull(r, b)
	return string(b), err
}
