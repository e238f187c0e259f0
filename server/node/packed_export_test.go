package node_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// In exportSchema, other vertex types are stored before, between and after those of the sources.
const exportSchema = `
vertices: [{name: note}, {name: user}, {name: tag, ids: string}, {name: app, ids: string}, {name: place}]
edges:
  - {name: like, from: user, to: [note, tag], labels: many}
  - {name: follow, from: user, to: user}
  - {name: offer, from: app, to: [place, tag]}
  - {name: unused, from: place, to: note}
`

// addRandomEdges returns the edges that it has added to a node with exportSchema. They fill several messages.
func addRandomEdges(t *testing.T, g pb.GraphClient) (edges []*pb.Edge) {
	rng := rand.New(rand.NewPCG(1, 2))
	now := time.Now().UnixMicro()
	kinds := [][3]string{
		{"user", "like", "note"}, {"user", "like", "tag"}, {"user", "follow", "user"},
		{"app", "offer", "place"}, {"app", "offer", "tag"},
	}

	var batch []*pb.Mutation
	for i := range 3000 {
		kind := kinds[rng.IntN(len(kinds))]
		e := &pb.Edge{
			Src:  &pb.Vertex{Type: kind[0], Id: fmt.Sprint(rng.IntN(1 + rng.IntN(300)))},
			Type: kind[1],
			Dst:  &pb.Vertex{Type: kind[2], Id: fmt.Sprint(i)},
			Time: now - int64(i),
		}
		if e.Dst.Type == "tag" {
			e.Dst.Id += "é"
		}
		if rng.IntN(5) == 0 {
			e.Properties = map[string]string{"名": fmt.Sprint(i)}
		}
		if rng.IntN(5) == 0 {
			e.ExpireAt = now + time.Hour.Microseconds()
		}
		if e.Type == "like" && rng.IntN(3) == 0 {
			e.Labels = []string{"a", "b"}
		}

		edges = append(edges, e)
		batch = append(batch, &pb.Mutation{
			Op: pb.MutationOp_ADD, Type: e.Type, SrcId: e.Src.Id, DstType: e.Dst.Type, DstId: e.Dst.Id,
			Time: e.Time, Properties: e.Properties, Labels: e.Labels, ExpireAt: e.ExpireAt,
		})
	}

	checked(g.MutateEdges(testContext(t), &pb.MutateEdgesRequest{Mutations: batch}))(t)
	return edges
}

// exportInForm returns the edges of an export, which must all arrive in the requested form.
func exportInForm(t *testing.T, admin pb.AdminClient, req *pb.ExportEdgesRequest, packed bool) (edges []*pb.Edge) {
	ctx := testContext(t)
	if packed {
		ctx = metadata.AppendToOutgoingContext(ctx, "liana-packed-export", "1")
	}

	for _, m := range receiveAll(t, checked(admin.ExportEdges(ctx, req))(t)) {
		hasOtherForm := m.Packed != nil
		if packed {
			hasOtherForm = len(m.Edges) > 0
		}
		if hasOtherForm || !m.Unpack() {
			t.Fatalf("%v, packed: %t: a message is malformed or has the other form", req, packed)
		}
		edges = append(edges, m.Edges...)
	}
	return edges
}

// Both forms of an export have the edges that were written, in the same order.
func TestPackedExportMatchesTheModel(t *testing.T) {
	cfg := testConfig(t)
	cfg.Shards, cfg.Schema = 2, testenv.WriteFile(t, "schema.yaml", exportSchema)
	n := startNode(t, cfg)
	checked(0, n.WaitReady(testContext(t)))(t)
	conn := dialPlain(t, n)
	all := addRandomEdges(t, pb.NewGraphClient(conn))

	for _, req := range []*pb.ExportEdgesRequest{
		{}, {Type: "like"}, {Type: "follow"}, {Type: "offer"}, {Type: "unused"}, {Vertex: userOf("3")},
	} {
		want := slices.DeleteFunc(slices.Clone(all), func(e *pb.Edge) bool {
			if req.Vertex != nil {
				return !proto.Equal(e.Src, req.Vertex) && !proto.Equal(e.Dst, req.Vertex)
			}
			return req.Type != "" && e.Type != req.Type
		})

		got := exportInForm(t, pb.NewAdminClient(conn), req, true)
		if !slices.EqualFunc(got, exportInForm(t, pb.NewAdminClient(conn), req, false), sameEdge) {
			t.Errorf("%v: the two forms differ", req)
		}

		slices.SortFunc(got, func(a, b *pb.Edge) int { return cmp.Compare(b.Time, a.Time) })
		if !slices.EqualFunc(got, want, sameEdge) {
			t.Errorf("%v: the %d exported edges differ from the %d written ones", req, len(got), len(want))
		}
	}
}
