package web

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestMarshalWritesResponsesAndLinesOfStreams(t *testing.T) {
	const edgeJSON = `{"type":"<a>","time":"-1","properties":{},"labels":[],"expire_at":"0"}`
	edge := &pb.Edge{Type: "<a>", Time: -1}
	failure := status.New(codes.Aborted, "no").Proto()

	for want, v := range map[string]any{
		edgeJSON + "\n":               edge,
		`{"result":` + edgeJSON + "}": map[string]any{"result": edge},

		`{"error":{"code":10,"message":"no","details":[]}}`: map[string]proto.Message{"error": failure},
	} {
		if got, err := newMarshaler().Marshal(v); err != nil || string(got) != want {
			t.Errorf("got %q and the error %v, want %q", got, err, want)
		}
	}

	for _, v := range []any{&pb.Edge{Type: "\xff"}, map[string]any{"result": 1}} {
		if got, err := newMarshaler().Marshal(v); err == nil {
			t.Errorf("got %q for %v, want an error", got, v)
		}
	}
}
