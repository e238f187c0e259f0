package protocodec

import (
	"reflect"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/lianadb/liana/proto/onepass"
)

// These are the bytes that a decoded item takes besides its contents. A list may have twice the capacity that it needs.
const (
	scalarItemBytes = 2 * 8  // a number or a pointer in a list
	stringItemBytes = 2 * 24 // the header of a string or a byte slice in a list
	mapEntryBytes   = 80
	mapBytes        = 320 // the header and the first group of slots
)

// A Footprint describes the memory that a message will take once it is decoded.
type Footprint struct {
	// Bytes is an estimate of that memory. An empty item has two bytes on the wire, and may take a hundred times more.
	Bytes int64
	// LongestList is the name of the repeated field with the most items in a row, and Items is their number.
	LongestList string
	Items       int
}

// Measure returns the footprint of the encoded message b without decoding it. It stops where b is malformed, as a
// decoder does. A message that is not part of Liana's API counts only with its length.
func Measure(b []byte, d protoreflect.MessageDescriptor) Footprint {
	f := Footprint{Bytes: int64(len(b))}
	if s := shapes()[d]; s != nil {
		f.add(b, s, protowire.DefaultRecursionLimit)
	}
	return f
}

// shape describes what the decoder of a message type allocates.
type shape struct {
	structBytes int64
	fields      []fieldShape // indexed by field number
}

type fieldShape struct {
	name      string
	itemBytes int64  // 0 unless the field is repeated
	nested    *shape // nil unless the field holds messages
	isMap     bool
	// packable is set if one value on the wire may hold many items, of the type itemType.
	packable bool
	itemType protowire.Type
}

// shapes returns the shapes of the messages of the API.
var shapes = sync.OnceValue(func() map[protoreflect.MessageDescriptor]*shape {
	known := map[protoreflect.MessageDescriptor]*shape{}
	for t := range protoregistry.GlobalTypes.RangeMessages {
		if strings.HasPrefix(string(t.Descriptor().FullName()), "liana.") {
			newShape(t.Descriptor(), known)
		}
	}
	return known
})

func newShape(d protoreflect.MessageDescriptor, known map[protoreflect.MessageDescriptor]*shape) *shape {
	if s := known[d]; s != nil {
		return s
	}

	s := new(shape)
	known[d] = s
	if t, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName()); err == nil { // A map entry has no type.
		s.structBytes = int64(reflect.TypeOf(t.Zero().Interface()).Elem().Size())
	}

	for i := range d.Fields().Len() {
		field := d.Fields().Get(i)
		f := fieldShape{name: string(field.Name())}
		if field.Message() != nil {
			f.nested = newShape(field.Message(), known)
		}

		switch wireType := wireTypeOf(field.Kind()); {
		case field.IsMap():
			f.itemBytes, f.isMap = mapEntryBytes, true
		case !field.IsList():
		case f.nested != nil:
			f.itemBytes = scalarItemBytes
		case wireType == protowire.BytesType:
			f.itemBytes = stringItemBytes
		default:
			f.itemBytes, f.packable, f.itemType = scalarItemBytes, true, wireType
		}

		if missing := int(field.Number()) + 1 - len(s.fields); missing > 0 {
			s.fields = append(s.fields, make([]fieldShape, missing)...)
		}
		s.fields[field.Number()] = f
	}
	return s
}

func wireTypeOf(k protoreflect.Kind) protowire.Type {
	switch k {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type
	}
	return protowire.VarintType
}

func (f *Footprint) add(b []byte, s *shape, depth int) {
	f.Bytes += s.structBytes

	var previous protowire.Number
	run := 0 // the items of that field in a row
	for len(b) > 0 {
		tag, _, value, rest := onepass.Cut(b)
		if tag == 0 { // A decoder skips a group, and stops at any other field that cannot be cut.
			_, _, n := protowire.ConsumeField(b)
			if n < 0 {
				return
			}
			b = b[n:]
			continue
		}

		b = rest
		number, wireType := protowire.DecodeTag(tag)
		if number < 0 || int(number) >= len(s.fields) {
			continue
		}

		field := &s.fields[number]
		items := 1
		if wireType == protowire.BytesType {
			if field.packable {
				items = countPacked(value, field.itemType)
			}
			if field.nested != nil && depth > 0 {
				f.add(value, field.nested, depth-1)
			}
		}
		if field.itemBytes == 0 {
			continue
		}

		if number != previous {
			previous, run = number, 0
		}
		if field.isMap && run == 0 {
			f.Bytes += mapBytes
		}
		f.Bytes += int64(items) * field.itemBytes
		if run += items; run > f.Items {
			f.LongestList, f.Items = field.name, run
		}
	}
}

func countPacked(b []byte, itemType protowire.Type) int {
	switch itemType {
	case protowire.Fixed32Type:
		return len(b) / 4
	case protowire.Fixed64Type:
		return len(b) / 8
	}
	return onepass.CountVarints(b)
}
