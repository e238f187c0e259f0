package protocodec

import (
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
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

func TestDamagedMessagesDecodeLikePackageProto(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, m := range samples() {
		encoded, err := Append(nil, m)
		if err != nil || !isRegular(m, encoded) {
			t.Fatalf("%T does not use generated code (error: %v)", m, err)
		}
		got, want := proto.Clone(m), proto.Clone(m)
		if err := proto.Unmarshal(encoded, got); err != nil || !proto.Equal(got, m) {
			t.Fatalf("%v became %v (error: %v)", m, got, err)
		}
		for range 3000 {
			b := slices.Clone(encoded)
			for range rng.IntN(3) {
				b[rng.IntN(len(b))] = byte(rng.Uint32()) >> rng.IntN(6)
			}
			gotErr, wantErr := Unmarshal(b, got), proto.Unmarshal(b, want)
			wrongMessage := gotErr == nil && !proto.Equal(got, want)
			if (gotErr == nil) != (wantErr == nil) || wrongMessage {
				t.Fatalf("%T %x: got %v (%v), want %v (%v)", m, b, got, gotErr, want, wantErr)
			}
		}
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
