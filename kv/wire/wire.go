package wire

import (
	"encoding/binary"

	"github.com/lianadb/liana/kv"
)

func AppendBytes[T ~string | ~[]byte](b []byte, s T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func CutBytes(b []byte) (s, rest []byte, ok bool) {
	n, w := binary.Uvarint(b)
	if w <= 0 || n > uint64(len(b)-w) {
		return nil, nil, false
	}
	return b[w : w+int(n) : w+int(n)], b[w+int(n):], true
}

// Decoder reads the parts of a stored or proposed message. After the first
// fault it returns zeros, and err says what it was.
type Decoder struct {
	Rest []byte
	Err  error
}

func (d *Decoder) Failf(format string, args ...any) {
	if d.Err == nil {
		d.Err = kv.Corruptionf(format, args...)
	}
	d.Rest = nil
}

func (d *Decoder) Byte() byte {
	if len(d.Rest) == 0 {
		d.Failf("message: cut short")
		return 0
	}
	c := d.Rest[0]
	d.Rest = d.Rest[1:]
	return c
}

func (d *Decoder) Uvarint() uint64 {
	v, n := binary.Uvarint(d.Rest)
	if n <= 0 {
		d.Failf("message: cut short or number too long")
		return 0
	}
	d.Rest = d.Rest[n:]
	return v
}

func (d *Decoder) Varint() int64 {
	v, n := binary.Varint(d.Rest)
	if n <= 0 {
		d.Failf("message: cut short or number too long")
		return 0
	}
	d.Rest = d.Rest[n:]
	return v
}

func (d *Decoder) Uint16() uint16 {
	v := d.Uvarint()
	if v > 0xffff {
		d.Failf("message: %d does not fit 16 bits", v)
	}
	return uint16(v)
}

func (d *Decoder) Uint32() uint32 {
	v := d.Uvarint()
	if v > 0xffffffff {
		d.Failf("message: %d does not fit 32 bits", v)
	}
	return uint32(v)
}

func (d *Decoder) Bytes() []byte {
	s, rest, ok := CutBytes(d.Rest)
	if !ok {
		d.Failf("message: cut short")
		return nil
	}
	d.Rest = rest
	return s
}

// Count reads the number of items to come, each of at least one byte.
func (d *Decoder) Count() int {
	n := d.Uvarint()
	if n > uint64(len(d.Rest)) {
		d.Failf("message: %d items announced, %d bytes left", n, len(d.Rest))
		return 0
	}
	return int(n)
}

// Finish reports the first fault, or bytes left over.
func (d *Decoder) Finish() error {
	if d.Err == nil && len(d.Rest) > 0 {
		d.Failf("message: %d bytes left over", len(d.Rest))
	}
	return d.Err
}
