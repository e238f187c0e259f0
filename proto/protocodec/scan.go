package protocodec

import (
	"reflect"
	"sync"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// A message that exceeds these limits is handled by package proto instead of the generated code.
const (
	maxDepth       = 16
	maxFieldNumber = 255
)

// content is the kind of data that follows a field's tag in an encoded message.
type content uint8

const (
	unexpected content = iota
	varint
	fixed32
	fixed64
	packedVarint
	packedFixed32
	packedFixed64
	binary
	text
	message
)

// layout describes the encoding of a message type.
type layout struct {
	contents []content // indexed by tag, which consists of a field number and a wire type
	nested   []*layout // indexed by field number
}

// layouts returns the layouts of all messages with generated code.
var layouts = sync.OnceValue(func() map[reflect.Type]*layout {
	byType := map[reflect.Type]*layout{}
	byName := map[protoreflect.FullName]*layout{}
	for t := range protoregistry.GlobalTypes.RangeMessages {
		if m, ok := t.Zero().Interface().(generated); ok {
			byType[reflect.TypeOf(m)] = newLayout(t.Descriptor(), byName)
		}
	}
	return byType
})

func newLayout(d protoreflect.MessageDescriptor, known map[protoreflect.FullName]*layout) *layout {
	if l := known[d.FullName()]; l != nil {
		return l
	}

	l := new(layout)
	known[d.FullName()] = l

	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		if f.Number() > maxFieldNumber {
			continue
		}
		if missing := int(f.Number()) + 1 - len(l.nested); missing > 0 {
			l.nested = append(l.nested, make([]*layout, missing)...)
			l.contents = append(l.contents, make([]content, missing<<3)...)
		}

		wireType, single, packed := encodingOf(f.Kind())
		l.contents[protowire.EncodeTag(f.Number(), wireType)] = single
		if f.IsPacked() {
			l.contents[protowire.EncodeTag(f.Number(), protowire.BytesType)] = packed
		}
		if single == message {
			l.nested[f.Number()] = newLayout(f.Message(), known)
		}
	}
	return l
}

func encodingOf(k protoreflect.Kind) (wireType protowire.Type, single, packed content) {
	switch k {
	case protoreflect.StringKind:
		return protowire.BytesType, text, unexpected
	case protoreflect.BytesKind:
		return protowire.BytesType, binary, unexpected
	case protoreflect.MessageKind:
		return protowire.BytesType, message, unexpected
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type, fixed32, packedFixed32
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type, fixed64, packedFixed64
	default:
		return protowire.VarintType, varint, packedVarint
	}
}

// isRegular reports whether b is a well-formed message of m's type that has only known fields.
func isRegular(m proto.Message, b []byte) bool {
	l := layouts()[reflect.TypeOf(m)]
	return l != nil && l.matches(b, maxDepth)
}

func (l *layout) matches(b []byte, depth int) bool {
	for len(b) > 0 {
		tag := uint64(b[0])
		n := 1
		if tag >= 0x80 {
			tag, n = protowire.ConsumeVarint(b)
		}
		if n < 0 || n == len(b) || tag >= uint64(len(l.contents)) {
			return false
		}
		b = b[n:]

		switch c := l.contents[tag]; c {
		case unexpected:
			return false
		case varint:
			_, n = protowire.ConsumeVarint(b)
		case fixed32:
			n = 4
		case fixed64:
			n = 8
		default:
			var value []byte
			if n = int(b[0]) + 1; b[0] < 0x80 && n <= len(b) {
				value = b[1:n]
			} else {
				value, n = protowire.ConsumeBytes(b)
			}
			switch {
			case c == text && !utf8.Valid(value),
				c == message && (depth == 0 || !l.nested[tag>>3].matches(value, depth-1)),
				c == packedVarint && len(value) > 0 && value[len(value)-1] >= 0x80,
				c == packedFixed32 && len(value)%4 != 0,
				c == packedFixed64 && len(value)%8 != 0:
				return false
			}
		}

		if n < 0 || n > len(b) {
			return false
		}
		b = b[n:]
	}
	return true
}
