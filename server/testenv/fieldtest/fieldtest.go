// Package fieldtest walks protobuf descriptors, so that a test can require every field of the API to reach
// a client, a sink or a file. A field that is added later is then covered without a change to the test.
//
// A path, such as "edge.src.id", names a field that is not a message. It passes through all items of a
// repeated message, and through all values of a map of messages. Messages must not be recursive.
package fieldtest

import (
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Paths returns all paths of a message type.
func Paths(message protoreflect.MessageDescriptor) []string {
	var paths []string
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		if messageOf(field) == nil {
			paths = append(paths, field.TextName())
			continue
		}
		for _, rest := range Paths(messageOf(field)) {
			paths = append(paths, field.TextName()+"."+rest)
		}
	}
	return paths
}

// Fill sets every field of the empty message m, and returns m. Each list and map gets one item. Booleans
// are true, enums are 1, strings are valid IDs, and signed 64-bit integers are valid times.
func Fill[M proto.Message](m M) M {
	message := m.ProtoReflect()
	fields := message.Descriptor().Fields()
	for i := range fields.Len() {
		switch field := fields.Get(i); {
		case messageOf(field) == nil:
			set(message, field, 1)
		case field.IsMap():
			Fill(message.Mutable(field).Map().Mutable(sample(field.MapKey(), 0).MapKey()).Message().Interface())
		case field.IsList():
			Fill(message.Mutable(field).List().AppendMutable().Message().Interface())
		default:
			Fill(message.Mutable(field).Message().Interface())
		}
	}
	return m
}

// Has reports whether m has a value at path.
func Has(m proto.Message, path string) bool {
	found := false
	visit(m.ProtoReflect(), path, func(protoreflect.Message, protoreflect.FieldDescriptor) { found = true })
	return found
}

// Change replaces the values that Fill has set at path with different ones. It does not set an empty field.
func Change(m proto.Message, path string) {
	visit(m.ProtoReflect(), path, func(parent protoreflect.Message, field protoreflect.FieldDescriptor) {
		set(parent, field, 2)
	})
}

// messageOf returns the type of a field's value, items or map values, or nil if it is not a message.
func messageOf(field protoreflect.FieldDescriptor) protoreflect.MessageDescriptor {
	if field.IsMap() {
		return field.MapValue().Message()
	}
	return field.Message()
}

// visit calls f for each field at path that has a value.
func visit(m protoreflect.Message, path string, f func(protoreflect.Message, protoreflect.FieldDescriptor)) {
	name, rest, nested := strings.Cut(path, ".")
	switch field := m.Descriptor().Fields().ByTextName(name); {
	case !m.Has(field):
	case !nested:
		f(m, field)
	case field.IsMap():
		m.Get(field).Map().Range(func(_ protoreflect.MapKey, value protoreflect.Value) bool {
			visit(value.Message(), rest, f)
			return true
		})
	case field.IsList():
		list := m.Get(field).List()
		for i := range list.Len() {
			visit(list.Get(i).Message(), rest, f)
		}
	default:
		visit(m.Get(field).Message(), rest, f)
	}
}

// set gives a field its nth sample value. A list keeps its length unless it is empty.
func set(m protoreflect.Message, field protoreflect.FieldDescriptor, n int) {
	switch {
	case field.IsMap():
		m.Mutable(field).Map().Set(sample(field.MapKey(), 0).MapKey(), sample(field.MapValue(), n))
	case field.IsList():
		list := m.Mutable(field).List()
		length := max(1, list.Len())
		list.Truncate(0)
		for range length {
			list.Append(sample(field, n))
		}
	default:
		m.Set(field, sample(field, n))
	}
}

// sample returns the nth sample value of a field, for n from 0 to 2.
func sample(field protoreflect.FieldDescriptor, n int) protoreflect.Value {
	switch field.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(n == 1)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(n))
	case protoreflect.StringKind:
		return protoreflect.ValueOfString("012"[n : n+1])
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte{0xff, byte(n)})
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		return protoreflect.ValueOfInt32(int32(n))
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return protoreflect.ValueOfUint32(uint32(n))
	case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind:
		return protoreflect.ValueOfInt64((1_700_000_000 + int64(n)) * 1_000_000)
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return protoreflect.ValueOfUint64(uint64(n))
	case protoreflect.FloatKind:
		return protoreflect.ValueOfFloat32(float32(n) / 4)
	case protoreflect.DoubleKind:
		return protoreflect.ValueOfFloat64(float64(n) / 4)
	}
	panic("bug: no sample value for the type of " + string(field.FullName()))
}
