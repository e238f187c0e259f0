package protocodec

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/lianadb/liana/proto/onepass"
	"github.com/lianadb/liana/proto/prototest"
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
				prototest.SetField(rng, m, fields.Get(i), 1)
				wantGeneratedRoundTrip(t, m.Interface())
			}
		}
	}
}

func TestRandomMessagesAndTheirConcatenations(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	for _, typ := range generatedTypes() {
		for range 10 {
			first, second := prototest.Fill(rng, typ.New(), 3), prototest.Fill(rng, typ.New(), 3)
			wantGeneratedRoundTrip(t, first)

			// A decoder must merge the two. The Go client adds the writer to a request in this way.
			b, _ := first.(onepass.Message).AppendWire(nil)
			b, _ = second.(onepass.Message).AppendWire(b)
			wantSameDecoding(t, b, first)
		}
	}
}
