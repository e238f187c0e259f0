package node_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

func errorOf[T any](_ T, err error) error { return err }

func TestUploadsRejectInvalidInput(t *testing.T) {
	n, ctx := startStringNode(t, stringIDConfig(t)), testContext(t)
	c := toolsv1.NewUploadsClient(n.conn)
	load := checked(c.BeginLoad(ctx, &toolsv1.BeginLoadRequest{Type: "like", Format: graph.LoadFormat}))(t)
	id, unknown := load.GetUpload(), &toolsv1.UploadId{Kind: toolsv1.UploadKind_UPLOAD_RESTORE, Id: 9}
	const invalid, rejected = codes.InvalidArgument, codes.FailedPrecondition
	for _, test := range []struct {
		err  error
		code codes.Code
		text string
	}{
		{errorOf(c.BeginLoad(ctx, &toolsv1.BeginLoadRequest{Type: "like"})), rejected, "format 0"},
		{
			errorOf(c.BeginLoad(ctx, &toolsv1.BeginLoadRequest{Type: "nothing", Format: graph.LoadFormat})),
			invalid, "nothing",
		},
		{
			errorOf(c.BeginLoad(ctx, &toolsv1.BeginLoadRequest{Type: "like", Format: graph.LoadFormat, Source: 1})),
			rejected, "another bulk load",
		},
		{
			errorOf(c.BeginRestore(ctx, &toolsv1.BeginRestoreRequest{Schema: load.GetSchema(), Level: 1000})),
			rejected, "feature level 1000",
		},
		{
			errorOf(c.BeginRestore(ctx,
				&toolsv1.BeginRestoreRequest{Schema: load.GetSchema(), SlotBytes: []uint64{1}})),
			rejected, "slot_bytes",
		},
		{
			errorOf(c.InternLoadIds(ctx, &toolsv1.InternLoadIdsRequest{VertexType: "nobody", Ids: []string{"a"}})),
			invalid, "vertex_type",
		},
		{errorOf(c.StageUpload(ctx, &toolsv1.StageUploadRequest{})), invalid, "upload.id"},
		{
			errorOf(c.StageUpload(ctx, &toolsv1.StageUploadRequest{Upload: id, Shard: graph.MaxShards})),
			invalid, "shard",
		},
		{errorOf(c.StageUpload(ctx, &toolsv1.StageUploadRequest{Upload: id, Part: 1})), rejected, "out of order"},
		{
			errorOf(c.StageUpload(ctx, &toolsv1.StageUploadRequest{Upload: id, Rows: []byte("no rows")})),
			rejected, "part 0",
		},
		{errorOf(c.StageUpload(ctx, &toolsv1.StageUploadRequest{Upload: unknown})), rejected, "unknown"},
		{
			errorOf(c.CommitUpload(ctx, &toolsv1.CommitUploadRequest{Upload: &toolsv1.UploadId{Kind: id.GetKind()}})),
			invalid, "upload.id",
		},
		{
			errorOf(c.BeginRestore(ctx, &toolsv1.BeginRestoreRequest{Schema: load.GetSchema()})), rejected, "in use",
		},
		{errorOf(c.CommitUpload(ctx, &toolsv1.CommitUploadRequest{Upload: id})), rejected, "does not have all parts"},
		{
			errorOf(c.CommitUpload(ctx, &toolsv1.CommitUploadRequest{Upload: unknown})),
			rejected, "does not have all parts",
		},
		{
			errorOf(c.AbortUpload(ctx, &toolsv1.AbortUploadRequest{Upload: &toolsv1.UploadId{Id: 1}})),
			invalid, "upload.kind",
		},
		{errorOf(c.GetUpload(ctx, &toolsv1.GetUploadRequest{Kind: 9})), invalid, "kind"},
	} {
		if status.Code(test.err) != test.code || !strings.Contains(test.err.Error(), test.text) {
			t.Errorf("got error %v, want %v with %q", test.err, test.code, test.text)
		}
	}
	for _, s := range checked(c.GetUpload(ctx, &toolsv1.GetUploadRequest{Kind: id.GetKind()}))(t).GetShards() {
		if s.GetUpload() != id.GetId() || s.GetPhase() != "staging" || s.GetParts() != 0 {
			t.Errorf("the rejected calls have changed the load: %v", s)
		}
	}
}
