package conformance

import (
	"context"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/tests/conformance/protocol"
)

// pageDamages change a valid page so that its columns no longer fit together.
var pageDamages = map[string]func(*pb.PackedEdges){
	"no IDs":           func(p *pb.PackedEdges) { p.NeighborStringIds = nil },
	"too few IDs":      func(p *pb.PackedEdges) { p.NeighborStringIds = p.NeighborStringIds[1:] },
	"too many IDs":     func(p *pb.PackedEdges) { p.NeighborStringIds = append(p.NeighborStringIds, "d") },
	"two ID columns":   func(p *pb.PackedEdges) { p.NeighborIds = []uint64{1, 2, 3} },
	"divided IDs":      func(p *pb.PackedEdges) { p.NeighborIds, p.NeighborStringIds = []uint64{1, 2}, []string{"c"} },
	"no times":         func(p *pb.PackedEdges) { p.Times = nil },
	"short expiry":     func(p *pb.PackedEdges) { p.ExpireAt = p.ExpireAt[1:] },
	"short labels":     func(p *pb.PackedEdges) { p.LabelCounts = p.LabelCounts[:2] },
	"long properties":  func(p *pb.PackedEdges) { p.PropertyCounts = append(p.PropertyCounts, 0) },
	"huge count":       func(p *pb.PackedEdges) { p.PropertyCounts[1] = 1 << 31 },
	"unused strings":   func(p *pb.PackedEdges) { p.LabelCounts = nil },
	"short text":       func(p *pb.PackedEdges) { p.Text = p.Text[:len(p.Text)-1] },
	"long text":        func(p *pb.PackedEdges) { p.Text = append(p.Text, 'x') },
	"wrapping lengths": func(p *pb.PackedEdges) { p.TextLengths[0], p.TextLengths[1] = math.MaxUint32, 5 },
}

// refusal tells a client's own error from a crash, which a driver reports with the same kind.
var refusal = regexp.MustCompile("cannot decode|wrong number of results")

// A packedNode has only packed pages. It uses the requested edge type as the name of a damage.
type packedNode struct {
	pb.UnimplementedGraphServer
}

func (packedNode) ListEdges(ctx context.Context, req *pb.ListEdgesRequest) (*pb.ListEdgesResponse, error) {
	header := metadata.ValueFromIncomingContext(ctx, "liana-packed-strings")
	if !req.AllowPacked || !slices.Equal(header, []string{"1"}) {
		return nil, status.Error(codes.InvalidArgument, "the client does not ask for packed string IDs")
	}

	page := &pb.PackedEdges{
		Type:              "mention",
		Incoming:          req.Direction == pb.Direction_IN,
		NeighborType:      "tag",
		NeighborStringIds: []string{"日本", "", "07"}, // An ID is empty if it has been erased.
		Times:             []int64{3_000_001, 2_000_000, -1},
		ExpireAt:          []int64{0, 0, 9_000_009},
		LabelCounts:       []uint32{2, 0, 0},
		PropertyCounts:    []uint32{1, 0, 1},
		Text:              []byte("aébviawebk"),
		TextLengths:       []uint32{3, 1, 3, 3, 1, 0},
	}
	if damage := pageDamages[req.Type]; damage != nil {
		damage(page)
	}
	return &pb.ListEdgesResponse{Packed: page}, nil
}

// Every client asks for packed pages, reads each of their columns, and refuses columns that do not fit together.
func testPackedColumns(sc *scenario) {
	sc.each(func(a actor) {
		a = a.connectTo(serveFakeNode(a, packedNode{}))
		want := []protocol.Edge{
			{Dst: "tag:日本", Time: 3_000_001, Labels: []string{"aé", "b"}, Properties: map[string]string{"via": "web"}},
			{Dst: "tag:", Time: 2_000_000},
			{Dst: "tag:07", Time: -1, Properties: map[string]string{"k": ""}, ExpireAt: 9_000_009},
		}
		for i := range want {
			want[i].Src, want[i].Type = "user:1", "mention"
		}
		a.want(request{Op: "edges", Vertex: "user:1", Type: "mention"}, response{Edges: want})

		for i := range want {
			want[i].Src, want[i].Dst = want[i].Dst, want[i].Src
		}
		a.want(request{Op: "edges", Vertex: "user:1", Type: "mention", In: true}, response{Edges: want})

		for name := range pageDamages {
			e := a.wantError(request{Op: "edges", Vertex: "user:1", Type: name}, "other", "")
			if !refusal.MatchString(e.Message) {
				a.fatalf("%s: got the error %v, want a refusal of the page", name, e)
			}
		}
	})
}

// A page has its edges as they were written, whichever kind of IDs it has.
func testPackedPages(sc *scenario) {
	now := time.Now().UnixMicro()
	sc.each(func(a actor) {
		id := a.id(1)
		edges := []protocol.Edge{
			{Dst: "tag:日本😀:" + id, Labels: []string{"é", "😀"}, Properties: map[string]string{"名": "値", "k": ""}},
			{Dst: "tag:00" + id},
			{Dst: "tag:" + id + strings.Repeat("x", 256-len(id)), ExpireAt: now + time.Hour.Microseconds()},
			{Dst: "tag:" + id, Properties: map[string]string{"long": strings.Repeat("v", 300)}},
		}

		var batch []client.Mutation
		for i := range edges {
			e := &edges[i]
			e.Src, e.Type, e.Time = a.user(1), "mention", now-int64(i)

			edge := client.E(vertex(e.Src), e.Type, vertex(e.Dst)).WithLabels(e.Labels...)
			edge.Time, edge.Properties = time.UnixMicro(e.Time), e.Properties
			if e.ExpireAt != 0 {
				edge.ExpireAt = time.UnixMicro(e.ExpireAt)
			}
			batch = append(batch, client.Mutation{Op: client.Add, Edge: edge})
		}
		_, err := sc.cluster.Client.MutateEdges(sc.t.Context(), batch)
		a.check(err)

		a = a.linearizable()
		a.want(request{Op: "edges", Vertex: a.user(1), Type: "mention"}, response{Edges: edges})
		a.want(request{Op: "edges", Vertex: a.user(2), Type: "mention"}, response{})
		for _, e := range edges {
			a.want(request{Op: "edges", Vertex: e.Dst, Type: "mention", In: true}, response{Edges: []protocol.Edge{e}})
		}
	})
}
