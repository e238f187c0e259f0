package wirejson

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json/jsontext"
	"math"
	"slices"
	"strconv"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// A translator writes one message. It writes a comma after each element, and takes back the last one when it closes
// a list or an object.
type translator struct {
	Options
	wire   []byte  // the encoded message
	text   []byte  // the output
	values []value // a stack with the values of the messages that are being written, outermost first
	err    error   // if it is set, the output is useless
}

func (t *translator) appendMessage(b []byte, l *layout, wire []byte) []byte {
	if l.isWellKnown {
		return t.appendWellKnown(b, l.descriptor, wire)
	}

	depth := len(t.values)
	values := t.parse(l, wire)

	b = append(b, '{')
	for i, f := range l.fields {
		n := 0
		for n < len(values) && values[n].field == i {
			n++
		}

		switch {
		case n > 0:
			b = append(t.appendField(b, f, values[:n]), ',')
			values = values[n:]
		case f.isNullable && t.Nulls:
			b = append(append(b, f.key...), "null,"...)
		default:
			b = append(b, f.absent...)
		}
	}

	t.values = t.values[:depth]
	return closeWith(b, '}')
}

// closeWith ends a list or an object.
func closeWith(b []byte, bracket byte) []byte {
	if last := len(b) - 1; b[last] == ',' {
		b = b[:last]
	}
	return append(b, bracket)
}

// appendField writes a field that has at least one value.
func (t *translator) appendField(b []byte, f *field, values []value) []byte {
	b = append(b, f.key...)
	switch {
	case f.isMap:
		return t.appendMap(b, f.message, values)
	case f.isList:
		b = append(b, '[')
		for i := range values {
			b = append(t.appendValue(b, f, &values[i]), ',')
		}
		return closeWith(b, ']')
	}
	return t.appendValue(b, f, &values[len(values)-1])
}

// appendMap writes the entries of a map in the order of their keys. l is the layout of an entry.
func (t *translator) appendMap(b []byte, l *layout, encoded []value) []byte {
	type entry [2]value // the key and the value
	keyField, valueField := l.fields[0], l.fields[1]

	entries := make([]entry, 0, 8) // A small map needs no allocation.
	for _, v := range encoded {
		var parsed entry
		for _, part := range t.parse(l, v.data) {
			parsed[part.field] = part
		}
		entries = append(entries, parsed)
	}
	slices.SortFunc(entries, func(a, b entry) int { return compareKeys(keyField.kind, a[0], b[0]) })

	b = append(b, '{')
	for _, entry := range entries {
		start := len(b)
		if b = t.appendValue(b, keyField, &entry[0]); b[start] != '"' { // JSON has only strings as keys.
			b = append(slices.Insert(b, start, '"'), '"')
		}
		b = append(t.appendValue(append(b, ':'), valueField, &entry[1]), ',')
	}
	return closeWith(b, '}')
}

func compareKeys(kind protoreflect.Kind, a, b value) int {
	switch kind {
	case protoreflect.StringKind:
		return bytes.Compare(a.data, b.data)
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return cmp.Compare(a.number, b.number)
	}
	return cmp.Compare(a.signed(kind), b.signed(kind))
}

func (t *translator) appendValue(b []byte, f *field, v *value) []byte {
	switch f.kind {
	case protoreflect.MessageKind:
		return t.appendMessage(b, f.message, v.data)
	case protoreflect.StringKind:
		return t.appendString(b, v.data)
	case protoreflect.BytesKind:
		return append(base64.StdEncoding.AppendEncode(append(b, '"'), v.data), '"')
	case protoreflect.BoolKind:
		return strconv.AppendBool(b, v.number != 0)
	case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind:
		return append(strconv.AppendInt(append(b, '"'), v.signed(f.kind), 10), '"')
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return append(strconv.AppendUint(append(b, '"'), v.number, 10), '"')
	case protoreflect.FloatKind:
		return appendFloat(b, float64(math.Float32frombits(uint32(v.number))), 32)
	case protoreflect.DoubleKind:
		return appendFloat(b, math.Float64frombits(v.number), 64)
	case protoreflect.EnumKind:
		if name, ok := f.names[protoreflect.EnumNumber(v.number)]; ok {
			return append(b, name...)
		}
	}
	return strconv.AppendInt(b, v.signed(f.kind), 10) // This is an integer of 32 bits, or an unknown enum value.
}

func appendFloat(b []byte, x float64, bits int) []byte {
	switch {
	case math.IsNaN(x):
		return append(b, `"NaN"`...)
	case math.IsInf(x, 1):
		return append(b, `"Infinity"`...)
	case math.IsInf(x, -1):
		return append(b, `"-Infinity"`...)
	}
	return jsontext.AppendFloat(b, x, bits)
}

func (t *translator) appendString(b, text []byte) []byte {
	b, err := jsontext.AppendQuote(b, text)
	if err != nil {
		t.err = err
	}
	return b
}

// appendWellKnown leaves a message with a JSON form of its own to package protojson. Only the details of an error
// have such messages.
func (t *translator) appendWellKnown(b []byte, d protoreflect.MessageDescriptor, wire []byte) []byte {
	m := dynamicpb.NewMessage(d)
	if err := proto.Unmarshal(wire, m); err != nil {
		t.err = err
		return b
	}

	options := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true, EmitUnpopulated: t.Nulls}
	text, err := options.Marshal(m)
	if err == nil {
		b, err = jsontext.AppendFormat(b, text) // This removes the spaces.
	}
	if err != nil {
		t.err = err
	}
	return b
}
