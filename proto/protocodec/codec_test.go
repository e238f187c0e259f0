package protocodec

import (
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/proto/prototest"
)

func like() *pb.Edge {
	return &pb.Edge{
		Type: "like", Src: &pb.Vertex{Type: "user", Id: "421337"}, Dst: &pb.Vertex{Type: "note", Id: "70001"},
	}
}

func samples() []proto.Message {
	return []proto.Message{
		&pb.AddEdgeRequest{Edge: like(), RequestId: "request-1"},
		&pb.ListEdgesResponse{Edges: slices.Repeat([]*pb.Edge{like()}, 20)},
		&pb.Edge{Properties: map[string]string{"émoji": "♥"}},
		&pb.HasEdgesResponse{Exists: []bool{true, false}},
		&peerv1.Response{
			Lookup:     &peerv1.LookupResponse{Results: []byte{1, 0}},
			Dictionary: &peerv1.DictionaryResponse{InternalIds: []uint64{1, 2}},
		},
	}
}

// wantSameDecoding fails unless Unmarshal and package proto agree about b, and about the encoding of the result.
func wantSameDecoding(t *testing.T, b []byte, like proto.Message) {
	t.Helper()
	got, want := proto.Clone(like), proto.Clone(like)
	input := slices.Clone(b)
	gotErr, wantErr := Unmarshal(input, got), proto.Unmarshal(b, want)
	clear(input) // The message must not refer to it.
	wrongMessage := gotErr == nil && !proto.Equal(got, want)
	if (gotErr == nil) != (wantErr == nil) || wrongMessage {
		t.Fatalf("%T %x: got %v (%v), want %v (%v)", like, b, got, gotErr, want, wantErr)
	}
	if gotErr != nil {
		return
	}

	encoded, err := Append([]byte("prefix"), got)
	if err == nil {
		err = proto.Unmarshal(encoded[len("prefix"):], got)
	}
	if err != nil || !proto.Equal(got, want) || len(encoded)-len("prefix") != proto.Size(want) {
		t.Fatalf("%T %v is encoded as %x (error: %v)", like, want, encoded, err)
	}
}

func TestDamagedMessagesDecodeLikePackageProto(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, m := range samples() {
		encoded, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}

		for range 3000 {
			b := slices.Clone(encoded)
			for range rng.IntN(3) {
				b[rng.IntN(len(b))] = byte(rng.Uint32()) >> rng.IntN(6)
			}
			wantSameDecoding(t, b, m)
		}
	}
}

func FuzzUnmarshal(f *testing.F) {
	types := generatedTypes()
	rng := rand.New(rand.NewPCG(3, 4))
	for i, typ := range types {
		encoded, err := proto.Marshal(prototest.Fill(rng, typ.New(), 2))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(uint(i), encoded)
	}

	f.Fuzz(func(t *testing.T, i uint, b []byte) {
		wantSameDecoding(t, b, types[i%uint(len(types))].New().Interface())
	})
}

// A program may keep one ID of a large batch, for example as the key of a map.
func TestStringKeepsLittleOfItsMessage(t *testing.T) {
	encoded, err := proto.Marshal(&pb.VertexBatch{Ids: slices.Repeat([]string{"0123456789"}, 1000)})
	if err != nil {
		t.Fatal(err)
	}

	allocations := testing.AllocsPerRun(10, func() {
		if err := Unmarshal(encoded, new(pb.VertexBatch)); err != nil {
			t.Fatal(err)
		}
	})
	if allocations < 50 || allocations > 200 {
		t.Errorf("decoding 1,000 strings of 10 bytes takes %v allocations, want about 100", allocations)
	}
}

func TestInvalidUTF8IsNotEncoded(t *testing.T) {
	for _, e := range []*pb.Edge{{Src: &pb.Vertex{Id: "\xff"}}, {Properties: map[string]string{"a": "\xff"}}} {
		if _, err := (GRPC{}).Marshal(&pb.AddEdgeRequest{Edge: e}); err == nil {
			t.Errorf("encoded %v", e)
		}
	}
}

func BenchmarkRoundTrip(b *testing.B) {
	for _, m := range samples()[:2] {
		run := func(name string, encode func(
			[]byte, proto.Message,
		) ([]byte, error), decode func([]byte, proto.Message) error) {
			b.Run(string(proto.MessageName(m).Name())+"/"+name, func(b *testing.B) {
				out, buf := proto.Clone(m), make([]byte, 0, 4096)
				for b.Loop() {
					if encoded, err := encode(buf, m); err != nil || decode(encoded, out) != nil {
						b.Fatal("round trip failed")
					}
				}
			})
		}
		run("proto", proto.MarshalOptions{}.MarshalAppend, proto.Unmarshal)
		run("protocodec", Append, Unmarshal)
	}
}
