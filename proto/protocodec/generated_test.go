package protocodec

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/lianadb/liana/proto/onepass"
)

// generatedTypes returns the messages that have generated code, by name.
func generatedTypes() (types []protoreflect.MessageType) {
	for typ := range protoregistry.GlobalTypes.RangeMessages {
		if _, ok := typ.Zero().Interface().(onepass.Message); ok {
			types = append(types, typ)
		}
	}

	slices.SortFunc(types, func(a, b protoreflect.MessageType) int {
		return cmp.Compare(a.Descriptor().FullName(), b.Descriptor().FullName())
	})
	return types
}

// wantGeneratedRoundTrip fails unless the generated code alone encodes and decodes m as package proto does.
func wantGeneratedRoundTrip(t *testing.T, m proto.Message) {
	t.Helper()
	got := m.ProtoReflect().New().Interface()

	encoded, ok := m.(onepass.Message).AppendWire(nil)
	if err := proto.Unmarshal(encoded, got); !ok || err != nil || !proto.Equal(got, m) {
		t.Fatalf("%T %v was encoded as %v (regular: %v, error: %v)", m, m, got, ok, err)
	}

	encoded, err := proto.Marshal(m)
	if ok := got.(onepass.Message).UnmarshalWire(encoded); !ok || err != nil || !proto.Equal(got, m) {
		t.Fatalf("%T %v was decoded as %v (regular: %v, error: %v)", m, m, got, ok, err)
	}
}

// The generated code silently drops a field that was added after the code was generated.
func TestGeneratedCodeHandlesEveryField(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, typ := range generatedTypes() {
		for i, fields := 0, typ.Descriptor().Fields(); i < fields.Len(); i++ {
			for range 10 {
				m := typ.New()
				setField(rng, m, fields.Get(i), 1)
				wantGeneratedRoundTrip(t, m.Interface())
			}
		}
	}
}

func TestRandomMessagesAndTheirConcatenations(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	for _, typ := range generatedTypes() {
		for range 10 {
			first, second := randomMessage(rng, typ.New(), 3), randomMessage(rng, typ.New(), 3)
			wantGeneratedRoundTrip(t, first)

			// A decoder must merge the two. The Go client adds the writer to a request in this way.
			b, _ := first.(onepass.Message).AppendWire(nil)
			b, _ = second.(onepass.Message).AppendWire(b)
			wantSameDecoding(t, b, first)
		}
	}
}

// randomMessage sets about half of the fields of m. depth limits the levels of messages that have fields.
func randomMessage(rng *rand.Rand, m protoreflect.Message, depth int) proto.Message {
	for i, fields := 0, m.Descriptor().Fields(); depth > 0 && i < fields.Len(); i++ {
		if rng.IntN(2) == 0 {
			setField(rng, m, fields.Get(i), depth-1)
		}
	}
	return m.Interface()
}

func setField(rng *rand.Rand, m protoreflect.Message, f protoreflect.FieldDescriptor, depth int) {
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

// randomValue returns a value of the same type as zero. Its size on the wire is often at a boundary.
func randomValue(rng *rand.Rand, zero protoreflect.Value, depth int) protoreflect.Value {
	n := rng.Uint64() >> rng.IntN(65)
	if rng.IntN(4) == 0 {
		n = -n
	}
	text := strings.Repeat("é", []int{0, 1, 3, 62, 64, 200}[rng.IntN(6)]) + strings.Repeat("x", rng.IntN(2))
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
	case float64:
		return protoreflect.ValueOf(math.Float64frombits(n))
	case protoreflect.EnumNumber:
		return protoreflect.ValueOf(protoreflect.EnumNumber(n))
	case string:
		return protoreflect.ValueOf(text)
	case []byte:
		return protoreflect.ValueOf([]byte(text))
	default:
		randomMessage(rng, value.(protoreflect.Message), depth)
		return zero
	}
}
