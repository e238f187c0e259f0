package onepass

import (
	"encoding/binary"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
)

// AppendVarint appends a field whose value is a varint.
func AppendVarint(b []byte, tag, v uint64) []byte {
	if tag|v < 0x80 {
		return append(b, byte(tag), byte(v))
	}
	return binary.AppendUvarint(binary.AppendUvarint(b, tag), v)
}

// AppendFixed64 appends a field whose value has eight bytes.
func AppendFixed64(b []byte, tag, v uint64) []byte {
	return binary.LittleEndian.AppendUint64(binary.AppendUvarint(b, tag), v)
}

// AppendBytes appends a field of bytes.
func AppendBytes(b []byte, tag uint64, v []byte) []byte {
	return append(AppendVarint(b, tag, uint64(len(v))), v...)
}

// AppendString appends a string field. It clears *ok if s is not valid UTF-8.
func AppendString(b []byte, tag uint64, s string, ok *bool) []byte {
	if !utf8.ValidString(s) {
		*ok = false
	}
	return append(AppendVarint(b, tag, uint64(len(s))), s...)
}

// AppendMessage appends a nested message. It clears *ok if m is not regular.
func AppendMessage(b []byte, tag uint64, m Message, ok *bool) []byte {
	b, start := Begin(b, tag)
	b, isRegular := m.AppendWire(b)
	if !isRegular {
		*ok = false
	}
	return End(b, start)
}

// Begin starts a field whose length is not known yet. The caller appends the value, and then passes start to End.
func Begin(b []byte, tag uint64) (_ []byte, start int) {
	b = AppendVarint(b, tag, 0)
	return b, len(b)
}

// End completes a field. Begin has left one byte for its length, so a long value must move. That is still faster than
// a pass that computes all lengths in advance.
func End(b []byte, start int) []byte {
	length := len(b) - start
	if length >= 0x80 {
		extra := protowire.SizeVarint(uint64(length)) - 1
		b = append(b, make([]byte, extra)...)
		copy(b[start+extra:], b[start:])
	}

	binary.PutUvarint(b[start-1:], uint64(length))
	return b
}
