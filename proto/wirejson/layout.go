package wirejson

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// A layout has what a translator needs to know about a type of message. It does not change once it is built.
type layout struct {
	descriptor protoreflect.MessageDescriptor
	// isWellKnown is true for a type such as Any or Duration, whose JSON does not follow from its fields.
	isWellKnown bool
	fields      []*field // in the order of their declaration, which is that of the output
	byNumber    []*field // nil for a number that is not used
}

// A field describes one field of a layout.
type field struct {
	index    int // in layout.fields
	kind     protoreflect.Kind
	wireType protowire.Type // of a value that is not packed
	isList   bool
	isMap    bool

	key string // such as `"name":`
	// absent is the output if the field has no value, with its key and a comma. It is empty if the field is omitted.
	absent string
	// isNullable is true if Options.Nulls applies to the field.
	isNullable bool

	message *layout                            // of a message or an entry of a map
	names   map[protoreflect.EnumNumber]string // of an enum's values, in quotes
}

// A builder holds the layouts that it has begun, because a message may contain itself.
type builder map[protoreflect.MessageDescriptor]*layout

func (b builder) layout(d protoreflect.MessageDescriptor) *layout {
	if l := b[d]; l != nil {
		return l
	}

	l := &layout{descriptor: d, isWellKnown: d.ParentFile().Package() == "google.protobuf"}
	b[d] = l
	for i := range d.Fields().Len() {
		fd := d.Fields().Get(i)
		f := b.field(fd)
		l.fields = append(l.fields, f)

		if missing := int(fd.Number()) + 1 - len(l.byNumber); missing > 0 {
			l.byNumber = append(l.byNumber, make([]*field, missing)...)
		}
		l.byNumber[fd.Number()] = f
	}
	return l
}

func (b builder) field(d protoreflect.FieldDescriptor) *field {
	f := &field{
		index:    d.Index(),
		kind:     d.Kind(),
		wireType: wireType(d.Kind()),
		isList:   d.IsList(),
		isMap:    d.IsMap(),
		key:      `"` + string(d.Name()) + `":`,
	}
	if d.Message() != nil {
		f.message = b.layout(d.Message())
	}
	if d.Enum() != nil {
		f.names = enumNames(d.Enum().Values())
	}

	switch {
	case f.isList:
		f.absent = f.key + "[],"
	case f.isMap:
		f.absent = f.key + "{},"
	case d.HasPresence():
		f.isNullable = d.ContainingOneof() == nil
	default:
		f.absent = f.key + string(new(translator).appendValue(nil, f, new(value))) + ","
	}
	return f
}

func enumNames(values protoreflect.EnumValueDescriptors) map[protoreflect.EnumNumber]string {
	names := map[protoreflect.EnumNumber]string{}
	for i := range values.Len() {
		number := values.Get(i).Number()
		names[number] = `"` + string(values.ByNumber(number).Name()) + `"` // ByNumber prefers the first alias.
	}
	return names
}

func wireType(kind protoreflect.Kind) protowire.Type {
	switch kind {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type
	}
	return protowire.VarintType
}
