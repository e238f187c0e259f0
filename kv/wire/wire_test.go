package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"strings"
	"testing"
)

// message has one field of each type.
type message struct {
	tag   byte
	count int
	u64   uint64
	i64   int64
	u16   uint16
	u32   uint32
	text  string
}

func (m message) encode() []byte {
	b := binary.AppendUvarint([]byte{m.tag}, uint64(m.count))
	b = binary.AppendUvarint(b, m.u64)
	b = binary.AppendVarint(b, m.i64)
	b = binary.AppendUvarint(b, uint64(m.u16))
	b = binary.AppendUvarint(b, uint64(m.u32))
	return AppendBytes(b, m.text)
}

func readMessage(d *Decoder) message {
	return message{d.Byte(), d.Count(), d.Uvarint(), d.Varint(), d.Uint16(), d.Uint32(), string(d.Bytes())}
}

func TestRoundTripAndTruncation(t *testing.T) {
	want := message{7, 3, math.MaxUint64, math.MinInt64, math.MaxUint16, math.MaxUint32, "text"}
	b := want.encode()
	d := Decoder{Rest: b}
	if got := readMessage(&d); d.Finish() != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, d.Err, want)
	}
	for n := range b {
		d := Decoder{Rest: b[:n]}
		readMessage(&d)
		if !errors.Is(d.Finish(), ErrCorruption) {
			t.Errorf("first %d bytes: got %v, want ErrCorruption", n, d.Err)
		}
	}
}

func TestDecoderKeepsFirstError(t *testing.T) {
	for _, c := range []struct {
		input, want string
		read        func(*Decoder) int
	}{
		{"\x81\x80\x04x", "16 bits", func(d *Decoder) int { return int(d.Uint16()) }},
		{"\x81\x80\x80\x80\x10x", "32 bits", func(d *Decoder) int { return int(d.Uint32()) }},
		{strings.Repeat("\xff", 11), "64 bits", func(d *Decoder) int { return int(d.Uvarint()) }},
		{strings.Repeat("\xff", 11), "64 bits", func(d *Decoder) int { return int(d.Varint()) }},
		{strings.Repeat("\xff", 9) + "\x01x", "end of data", func(d *Decoder) int { return len(d.Bytes()) }},
		{"\x02x", "item count 2", (*Decoder).Count},
		{"\x00x", "trailing", (*Decoder).Count},
	} {
		d := Decoder{Rest: []byte(c.input)}
		got, err := c.read(&d), d.Finish()
		if got != 0 || !errors.Is(err, ErrCorruption) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: got %d, %v; want 0 and ErrCorruption containing %q", c.input, got, err, c.want)
		}
		if m := readMessage(&d); m != (message{}) || d.Err != err {
			t.Errorf("%q: later reads returned %+v, %v; want zeros and the first error", c.input, m, d.Err)
		}
	}
}

func TestCutBytesLimitsCapacity(t *testing.T) {
	s, rest, ok := CutBytes([]byte("\x02abcd"))
	if s = append(s, 'x'); !ok || string(s) != "abx" || string(rest) != "cd" {
		t.Errorf("after append: got %q, %q, %v; want abx, cd, true", s, rest, ok)
	}
}

func FuzzDecoder(f *testing.F) {
	f.Add(message{1, 2, 3, -4, 5, 6, "text"}.encode())
	f.Add(bytes.Repeat([]byte{0xff}, 12))
	f.Fuzz(func(t *testing.T, b []byte) {
		d := Decoder{Rest: b}
		m := readMessage(&d)
		if m.count < 0 || m.count > len(b) {
			t.Fatalf("Count = %d for %d bytes of input", m.count, len(b))
		}
		if err := d.Finish(); err != nil {
			if !errors.Is(err, ErrCorruption) {
				t.Fatalf("got %v, want ErrCorruption", err)
			}
			return
		}
		m.count = 0 // re-encoding shortens padded varints, which could invalidate the count
		d = Decoder{Rest: m.encode()}
		if got := readMessage(&d); d.Finish() != nil || got != m {
			t.Fatalf("round trip = %+v, %v; want %+v", got, d.Err, m)
		}
	})
}
