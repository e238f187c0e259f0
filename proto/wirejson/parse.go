package wirejson

import (
	"errors"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/lianadb/liana/proto/onepass"
)

// A value is a field of a message, an element of a list or an entry of a map.
type value struct {
	field  int    // the index in layout.fields
	number uint64 // for a number, a Boolean or an enum, as it is on the wire
	data   []byte // for a string, bytes or a message
}

var errMalformed = errors.New("the unknown fields of a message are malformed")

// parse pushes the values of an encoded message on t.values, and returns them in the order of l.fields.
func (t *translator) parse(l *layout, wire []byte) []value {
	start := len(t.values)
	isSorted, previous := true, 0
	for len(wire) > 0 {
		tag, number, data, rest := onepass.Cut(wire)
		f := l.find(tag)
		if f == nil {
			wire = t.skipField(wire)
			continue
		}

		if protowire.Type(tag&7) == f.wireType {
			t.push(f, number, data)
		} else {
			t.pushPacked(f, data)
		}
		isSorted = isSorted && previous <= f.index
		previous, wire = f.index, rest
	}

	values := t.values[start:]
	if !isSorted {
		slices.SortStableFunc(values, func(a, b value) int { return a.field - b.field })
	}
	return values
}

// find returns the field that a tag refers to, or nil. As in package proto, a tag with the wrong type is unknown.
func (l *layout) find(tag uint64) *field {
	if tag>>3 >= uint64(len(l.byNumber)) {
		return nil
	}

	f, typ := l.byNumber[tag>>3], protowire.Type(tag&7)
	if f == nil || typ == f.wireType {
		return f
	}
	if f.isList && typ == protowire.BytesType { // The list is packed.
		return f
	}
	return nil
}

// skipField returns what follows the first field of wire.
func (t *translator) skipField(wire []byte) []byte {
	_, _, n := protowire.ConsumeField(wire)
	if n < 0 {
		t.err = errMalformed
		return nil
	}
	return wire[n:]
}

func (t *translator) push(f *field, number uint64, data []byte) {
	// Setting the fields in place is faster than copying a composite literal.
	t.values = append(t.values, value{})
	v := &t.values[len(t.values)-1]
	v.field, v.number, v.data = f.index, number, data
}

// pushPacked pushes the elements of a packed list of numbers.
func (t *translator) pushPacked(f *field, data []byte) {
	for len(data) > 0 {
		number, n := consumeNumber(f.wireType, data)
		if n < 0 {
			t.err = errMalformed
			return
		}

		t.push(f, number, nil)
		data = data[n:]
	}
}

// consumeNumber is like protowire.ConsumeVarint, for any wire type of a number.
func consumeNumber(typ protowire.Type, b []byte) (number uint64, n int) {
	switch typ {
	case protowire.Fixed64Type:
		return protowire.ConsumeFixed64(b)
	case protowire.Fixed32Type:
		short, n := protowire.ConsumeFixed32(b)
		return uint64(short), n
	}
	return protowire.ConsumeVarint(b)
}

// signed returns the integer that v holds. The kind must not be one of the unsigned integers of 64 bits.
func (v *value) signed(kind protoreflect.Kind) int64 {
	switch kind {
	case protoreflect.Sint32Kind, protoreflect.Sint64Kind:
		return protowire.DecodeZigZag(v.number)
	case protoreflect.Sfixed32Kind:
		return int64(int32(v.number))
	}
	return int64(v.number)
}
