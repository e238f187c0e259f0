// Package prototest generates random messages for the tests of encoders.
package prototest

import (
	"math"
	"math/rand/v2"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Fill sets about half of the fields of m, and returns m. depth limits the levels of messages that have fields.
func Fill(rng *rand.Rand, m protoreflect.Message, depth int) proto.Message {
	for i, fields := 0, m.Descriptor().Fields(); depth > 0 && i < fields.Len(); i++ {
		if rng.IntN(2) == 0 {
			SetField(rng, m, fields.Get(i), depth-1)
		}
	}
	return m.Interface()
}

// SetField sets the field f of m to a random value. depth is as for Fill.
func SetField(rng *rand.Rand, m protoreflect.Message, f protoreflect.FieldDescriptor, depth int) {
	switch {
	case f.IsMap():
		entries := m.Mutable(f).Map()
		for range 1 + rng.IntN(3) {
			key := randomValue(rng, f.MapKey().Default(), depth).MapKey()
			entries.Set(key, randomValue(rng, entries.NewValue(), depth))
		}
	case f.IsList():
		list := m.Mutable(f).List()
		for range 1 + rng.IntN(3) {
			list.Append(randomValue(rng, list.NewElement(), depth))
		}
	default:
		m.Set(f, randomValue(rng, m.NewField(f), depth))
	}
}

// awkward lists characters that some text formats escape.
var awkward = []rune("\"\\/<&\x00\b\t\n\f\r\x1b\x7f\u0085\u2028\ufffd\U0001F600")

// randomValue returns a value of the same type as zero. Its size on the wire is often at a boundary.
func randomValue(rng *rand.Rand, zero protoreflect.Value, depth int) protoreflect.Value {
	n := rng.Uint64() >> rng.IntN(65)
	if rng.IntN(4) == 0 {
		n = -n
	}
	text := strings.Repeat("é", []int{0, 1, 3, 62, 64, 200}[rng.IntN(6)]) + strings.Repeat("x", rng.IntN(2))
	if rng.IntN(3) == 0 {
		text += string(awkward[rng.IntN(len(awkward))])
	}
	if rng.IntN(200) == 0 {
		text += strings.Repeat("y", 1<<14)
	}

	switch value := zero.Interface().(type) {
	case bool:
		return protoreflect.ValueOf(n%4 != 0)
	case int32:
		return protoreflect.ValueOf(int32(n))
	case int64:
		return protoreflect.ValueOf(int64(n))
	case uint32:
		return protoreflect.ValueOf(uint32(n))
	case uint64:
		return protoreflect.ValueOf(n)
	case float32:
		return protoreflect.ValueOf(math.Float32frombits(uint32(n)))
	case float64:
		return protoreflect.ValueOf(math.Float64frombits(n))
	case protoreflect.EnumNumber:
		return protoreflect.ValueOf(protoreflect.EnumNumber(n))
	case string:
		return protoreflect.ValueOf(text)
	case []byte:
		return protoreflect.ValueOf([]byte(text))
	default:
		Fill(rng, value.(protoreflect.Message), depth)
		return zero
	}
}
