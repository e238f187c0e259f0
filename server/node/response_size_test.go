package node_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// The connection has gRPC's default limit, so a response above 4 MiB fails the call.
func TestResponsesFitWithLongestIDs(t *testing.T) {
	testscale.SkipRace(t, "the responses must reach the message limit")
	const total, batchSize = graph.MaxPageSize, 2500
	ctx, cfg := testContext(t), stringIDConfig(t)
	vertexType, edgeType := strings.Repeat("v", 63), strings.Repeat("e", 63)
	schema := fmt.Appendf(nil, "{vertices: [{name: %s, ids: string}], edges: [{name: %s, from: %[1]s, to: %[1]s}]}",
		vertexType, edgeType)
	checked(0, os.WriteFile(cfg.Schema, schema, 0o600))(t)
	n := startNode(t, cfg)
	checked(0, n.WaitReady(ctx))(t)
	conn := checked(grpc.NewClient(n.Info().GRPCAddr, grpc.WithTransportCredentials(insecure.NewCredentials())))(t)
	defer conn.Close()
	g, owner := pb.NewGraphClient(conn), &pb.Vertex{Type: vertexType, Id: strings.Repeat("o", graph.MaxStringID)}
	var batch []*pb.Mutation
	for i := range total {
		batch = append(batch, &pb.Mutation{
			Op: pb.MutationOp_ADD, Type: edgeType, SrcId: owner.Id, DstId: fmt.Sprintf("%0*d", graph.MaxStringID, i),
		})
		if len(batch) == batchSize {
			checked(g.MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: batch}))(t)
			batch = nil
		}
	}
	var listed, reached, exported, watched int
	list := &pb.ListEdgesRequest{Vertex: owner, Type: edgeType, PageSize: total}
	for more := true; more; more = list.PageToken != "" {
		page := checked(g.ListEdges(ctx, list))(t)
		listed, list.PageToken = listed+len(page.Edges), page.NextPageToken
	}
	traversal := &pb.TraverseRequest{Start: owner, Limit: total, Steps: []*pb.Step{{Type: edgeType, Limit: total}}}
	for _, m := range receiveAll(t, checked(g.Traverse(ctx, traversal))(t)) {
		reached += len(m.Vertices)
	}
	for _, m := range receiveAll(t, checked(pb.NewAdminClient(conn).ExportEdges(ctx, &pb.ExportEdgesRequest{}))(t)) {
		exported += len(m.Edges)
	}
	for changes := checked(pb.NewChangesClient(conn).Watch(ctx,
		&pb.WatchRequest{Start: pb.WatchStart_WATCH_START_OLDEST}))(t); watched < total; {
		watched += len(checked(changes.Recv())(t).Changes)
	}
	side := &pb.EdgeList{Vertex: owner, Type: edgeType}
	common := len(checked(g.CombineLists(ctx, &pb.CombineListsRequest{
		Op: pb.SetOp_INTERSECTION, A: side, B: side, PageSize: total, MaxEdges: 10 * total,
	}))(t).Members)
	if listed != total || reached != total || exported != total || common != total {
		t.Errorf("listed %d, reached %d, exported %d and intersected %d, want %d each",
			listed, reached, exported, common, total)
	}
	many := &pb.IntersectManyRequest{A: side, Type: edgeType, Limit: 100, MaxEdges: 100 * total}
	for range 130 {
		many.Vertices = many.Vertices.Append(owner)
	}
	if r := checked(g.IntersectMany(ctx, many))(t).Results[0]; !r.More || len(r.Members) == 0 || len(r.Members) == 100 {
		t.Errorf("IntersectMany: got %d members and more=%t, want a shortened result", len(r.Members), r.More)
	}

	feed := &pb.GetVerticesRequest{
		Vertices: pb.NewVertexBatch(slices.Repeat([]*pb.Vertex{owner}, 500)...), Viewer: owner,
		ViewerEdges: []string{edgeType, edgeType}, NewestNeighbors: listTops(&pb.ListKind{Type: edgeType}, 20),
	}
	props := map[string]string{"k": strings.Repeat("v", graph.MaxProps-8)}
	loop := &pb.Edge{Src: owner, Type: edgeType, Dst: owner, Properties: props}
	feed.Consistency = &pb.Consistency{Token: checked(g.AddEdge(ctx, &pb.AddEdgeRequest{Edge: loop}))(t).Token}
	checked(g.GetVertices(ctx, feed))(t)
	feed.IncludeDetails = true
	_, err := g.GetVertices(ctx, feed)
	wantInvalid(t, err, "include_details: the response is too large; request fewer vertices, labels or neighbors")
}
