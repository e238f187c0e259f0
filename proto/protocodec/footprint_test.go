package protocodec

import (
	"bytes"
	"runtime"
	"slices"
	"strconv"
	"testing"

	"google.golang.org/protobuf/proto"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func liveBytes() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func TestMeasureEstimatesTheDecodedSize(t *testing.T) {
	const n = 20_000
	batchOf := func(m *pb.Mutation) proto.Message {
		return &pb.MutateEdgesRequest{Mutations: slices.Repeat([]*pb.Mutation{m}, n)}
	}
	properties := map[string]string{}
	for i := range 30 {
		properties[strconv.Itoa(i)] = ""
	}

	for _, test := range []struct {
		message proto.Message
		list    string
	}{
		{batchOf(&pb.Mutation{}), "mutations"},
		{batchOf(&pb.Mutation{Type: "like", SrcId: "421337", DstId: "70001"}), "mutations"},
		{batchOf(&pb.Mutation{Conditions: []*pb.Condition{{}, {}, {}}}), "mutations"},
		{batchOf(&pb.Mutation{Properties: map[string]string{"a": "b"}}), "mutations"},
		{batchOf(&pb.Mutation{Properties: properties}), "mutations"},
		{&pb.GetVerticesRequest{Vertices: &pb.VertexBatch{Ids: make([]string, n)}}, "ids"},
		{&pb.GetVerticesRequest{Vertices: &pb.VertexBatch{PackedIds: make([]uint64, n)}}, "packed_ids"},
		{&toolsv1.BeginRestoreRequest{SlotBytes: make([]uint64, n)}, "slot_bytes"},
	} {
		b, err := proto.Marshal(test.message)
		if err != nil {
			t.Fatal(err)
		}

		// An unknown field selects the other decoder.
		for _, encoded := range [][]byte{b, append(bytes.Clone(b), 0xf8, 0x7f, 0)} {
			got := Measure(encoded, test.message.ProtoReflect().Descriptor())
			if got.LongestList != test.list || got.Items != n {
				t.Errorf("got %d items of %s, want %d of %s", got.Items, got.LongestList, n, test.list)
			}

			decoded := test.message.ProtoReflect().New().Interface()
			before := liveBytes()
			if err := Unmarshal(encoded, decoded); err != nil {
				t.Fatal(err)
			}
			actual := liveBytes() - before
			runtime.KeepAlive(decoded)
			runtime.KeepAlive(encoded)

			if got.Bytes < actual*3/4 || got.Bytes > actual*4 {
				t.Errorf("%d bytes of %s: estimated %d bytes, but they take %d", len(b), test.list, got.Bytes, actual)
			}
		}
	}
}

func FuzzMeasure(f *testing.F) {
	b, _ := proto.Marshal(&pb.MutateEdgesRequest{Mutations: []*pb.Mutation{{Labels: []string{"a"}}, {}}})
	f.Add(b)
	f.Add(b[:len(b)-1])
	f.Fuzz(func(t *testing.T, b []byte) {
		var req pb.MutateEdgesRequest
		got := Measure(b, req.ProtoReflect().Descriptor())
		if Unmarshal(b, &req) == nil && got.Bytes < int64(len(req.Mutations))*scalarItemBytes {
			t.Errorf("%x has %d mutations, but a footprint of %d bytes", b, len(req.Mutations), got.Bytes)
		}
	})
}
