package onepass

import (
	"encoding/binary"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
)

// Cut removes the first field from b. The field's value is in number or in data, according to its wire type. The tag
// is 0 if the field is malformed or a group.
func Cut(b []byte) (tag, number uint64, data, rest []byte) {
	tag, b = cutVarint(b)
	if len(b) == 0 {
		return 0, 0, nil, nil
	}

	switch wireType := protowire.Type(tag & 7); {
	case wireType == protowire.VarintType:
		if number, b = cutVarint(b); b != nil {
			return tag, number, nil, b
		}
	case wireType == protowire.BytesType:
		if number, b = cutVarint(b); b != nil && number <= uint64(len(b)) {
			return tag, 0, b[:number], b[number:]
		}
	case wireType == protowire.Fixed64Type && len(b) >= 8:
		return tag, binary.LittleEndian.Uint64(b), nil, b[8:]
	case wireType == protowire.Fixed32Type && len(b) >= 4:
		return tag, uint64(binary.LittleEndian.Uint32(b)), nil, b[4:]
	}
	return 0, 0, nil, nil
}

// cutVarint removes a varint from b. rest is nil if it is malformed.
func cutVarint(b []byte) (v uint64, rest []byte) {
	if len(b) > 0 && b[0] < 0x80 {
		return uint64(b[0]), b[1:]
	}

	v, n := protowire.ConsumeVarint(b)
	if n < 0 {
		return 0, nil
	}
	return v, b[n:]
}

// sharedBytes is how much of the input after a string is copied with it. The next strings then need no allocation, and
// a string that outlives its message keeps little else in memory.
const sharedBytes = 112

// A Decoder holds what the parts of one message share. The zero value is ready to use.
//
// The message's capacity must equal its length. The capacity of any part of it is then that part's distance from the
// end of the message.
type Decoder struct {
	// Failed is set if the message is not regular.
	Failed bool

	text     string // a copy of a part of the message
	distance int    // from the start of that part to the end of the message
}

// String returns the value of a string field.
func (d *Decoder) String(data []byte) string {
	if !utf8.Valid(data) {
		d.Failed = true
	}

	start := d.distance - cap(data)
	if start < 0 || start+len(data) > len(d.text) {
		d.text = string(data[:min(cap(data), len(data)+sharedBytes)])
		d.distance = cap(data)
		start = 0
	}
	return d.text[start : start+len(data)]
}

// Entry returns the key and the value of an entry of a map. Each is in its number or its data, as for Cut.
func (d *Decoder) Entry(entry []byte, keyTag, valueTag uint64) (keyNumber, number uint64, keyData, data []byte) {
	first, keyNumber, keyData, entry := Cut(entry)
	second, number, data, entry := Cut(entry)
	if first != keyTag || second != valueTag || len(entry) > 0 {
		d.Failed = true
	}
	return keyNumber, number, keyData, data
}

// CutVarint removes the first value from a packed list of varints.
func (d *Decoder) CutVarint(data []byte) (number uint64, rest []byte) {
	if number, rest = cutVarint(data); rest == nil {
		d.Failed = true
	}
	return number, rest
}

// CutFixed64 removes the first value from a packed list whose values have eight bytes.
func (d *Decoder) CutFixed64(data []byte) (number uint64, rest []byte) {
	if len(data) < 8 {
		d.Failed = true
		return 0, nil
	}
	return binary.LittleEndian.Uint64(data), data[8:]
}

// CountVarints returns the length of a packed list of varints.
func CountVarints(data []byte) (n int) {
	for _, c := range data {
		n += int(^c >> 7) // This is the last byte of a varint.
	}
	return n
}

// Grow returns list with room for the item that has just been cut, and for those with the same tag at the start of
// rest. It does nothing while list has room, so the items are counted only once.
func Grow[T any](list []T, tag uint64, rest []byte) []T {
	if len(list) < cap(list) {
		return list
	}
	return slices.Grow(list, 1+countRun(tag, rest))
}

// Extend appends an empty message to list, for the item that has just been cut. The items in a row share an
// allocation, and wait in the spare capacity of list.
func Extend[M any](list []*M, tag uint64, rest []byte) []*M {
	end := len(list)
	if end < cap(list) && list[:end+1][end] != nil {
		return list[:end+1]
	}

	messages := make([]M, 1+countRun(tag, rest))
	list = slices.Grow(list, len(messages))
	for i := range messages {
		list = append(list, &messages[i])
	}
	return list[:end+1]
}

// countRun returns the number of fields at the start of b that have the given tag.
func countRun(tag uint64, b []byte) (n int) {
	for {
		next, _, _, rest := Cut(b)
		if next != tag {
			return n
		}
		n++
		b = rest
	}
}
