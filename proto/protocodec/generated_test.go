package protocodec

import (
	"reflect"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// The generated code silently drops a field that was added after the code was generated.
func TestGeneratedCodeHandlesEveryField(t *testing.T) {
	for typ := range protoregistry.GlobalTypes.RangeMessages {
		if _, ok := typ.Zero().Interface().(generated); !ok {
			continue
		}
		for i, fields := 0, typ.Descriptor().Fields(); i < fields.Len(); i++ {
			m := typ.New()
			setField(m, fields.Get(i))
			got := typ.New().Interface()
			encoded, err := Append(nil, m.Interface())
			if err == nil {
				err = Unmarshal(encoded, got)
			}
			if err != nil || !proto.Equal(got, m.Interface()) {
				t.Errorf("%s: %v became %v (error: %v)", fields.Get(i).FullName(), m, got, err)
			}
		}
	}
}

func setField(m protoreflect.Message, f protoreflect.FieldDescriptor) {
	switch {
	case f.IsMap():
		entries := m.Mutable(f).Map()
		entries.Set(nonZero(f.MapKey().Default()).MapKey(), nonZero(entries.NewValue()))
	case f.IsList():
		list := m.Mutable(f).List()
		list.Append(nonZero(list.NewElement()))
	default:
		m.Set(f, nonZero(m.NewField(f)))
	}
}

// nonZero returns a value of the same type as zero that proto3 does not omit.
func nonZero(zero protoreflect.Value) protoreflect.Value {
	for _, v := range []any{
		true, int32(-3), int64(-3), uint32(3), uint64(3), float32(3), 3.0, "s", []byte("b"), protoreflect.EnumNumber(1),
	} {
		if reflect.TypeOf(v) == reflect.TypeOf(zero.Interface()) {
			return protoreflect.ValueOf(v)
		}
	}
	return zero // An empty message is encoded.
}
