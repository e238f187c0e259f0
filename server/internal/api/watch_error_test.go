package api

import (
	"encoding/base64"
	"testing"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/graph/watch"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

func TestWatchErrorFitsInHeaders(t *testing.T) {
	const headerLimit = 4 << 10

	for shards := 1; shards <= 1024; shards *= 2 {
		cursors := make([]changelog.Cursor, shards)
		for i := range cursors {
			cursors[i].First = graph.Slot(i * graph.NumSlots / shards)
			cursors[i].Last = graph.Slot((i+1)*graph.NumSlots/shards - 1)
			cursors[i].After = 1 << 30
			cursors[i].Timeline = 1 << 30
		}

		trimmed := &graph.TrimmedError{Shard: 1}
		err := rpcerr.WithMetadata(trimmed, watchErrorMetadata(trimmed, watch.TokenAt(1, cursors))...)
		details := status.Convert(rpcerr.Classify(err).Status()).Proto()
		if len(details.GetDetails()) == 0 {
			t.Fatalf("the error %v has no details", err)
		}
		if size := base64.StdEncoding.EncodedLen(proto.Size(details)); size > headerLimit {
			t.Errorf("with %d shards, the error has %d bytes, want at most %d", shards, size, headerLimit)
		}
	}
}
