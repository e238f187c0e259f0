package target

import (
	"context"
	"net"
	"sort"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// fakeGraph is an in-memory implementation of the RPCs that a session uses.
type fakeGraph struct {
	lianav1.UnimplementedGraphServer
	mu    sync.Mutex
	likes map[[2]uint64]int64
}

// serveFake serves a fakeGraph until the test ends and returns its address.
func serveFake(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer()
	lianav1.RegisterGraphServer(g, &fakeGraph{likes: map[[2]uint64]int64{}})
	done := make(chan struct{})
	go func() {
		_ = g.Serve(l)
		close(done)
	}()
	t.Cleanup(func() {
		g.Stop()
		<-done
	})
	return l.Addr().String()
}

func (f *fakeGraph) apply(op lianav1.MutationOp, src, dst uint64, at int64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	key := [2]uint64{src, dst}
	_, exists := f.likes[key]
	switch {
	case op == lianav1.MutationOp_ADD && !exists:
		f.likes[key] = at
		return true
	case op == lianav1.MutationOp_DELETE && exists:
		delete(f.likes, key)
		return true
	}
	return false
}

// validateTypes rejects any edge that is not a like from a user to a note.
func validateTypes(src *lianav1.Vertex, kind string, dst *lianav1.Vertex) error {
	if src.GetType() != "user" || kind != "like" || dst.GetType() != "note" {
		return status.Error(codes.InvalidArgument, "not a like")
	}
	return nil
}

func (f *fakeGraph) AddEdge(_ context.Context, r *lianav1.AddEdgeRequest) (*lianav1.AddEdgeResponse, error) {
	e := r.GetEdge()
	changed := f.apply(lianav1.MutationOp_ADD, lianav1.IntID(e.GetSrc().GetId()), lianav1.IntID(e.GetDst().GetId()),
		e.GetTime())
	return &lianav1.AddEdgeResponse{Changed: changed}, validateTypes(e.GetSrc(), e.GetType(), e.GetDst())
}

func (f *fakeGraph) DeleteEdge(_ context.Context, r *lianav1.DeleteEdgeRequest) (*lianav1.DeleteEdgeResponse, error) {
	changed := f.apply(lianav1.MutationOp_DELETE, lianav1.IntID(r.GetSrc().GetId()),
		lianav1.IntID(r.GetDst().GetId()), 0)
	return &lianav1.DeleteEdgeResponse{Changed: changed}, validateTypes(r.GetSrc(), r.GetType(), r.GetDst())
}

func (f *fakeGraph) outcomes(ms []*lianav1.Mutation) []lianav1.Outcome {
	var out []lianav1.Outcome
	for _, m := range ms {
		o := lianav1.Outcome_UNCHANGED
		if f.apply(m.GetOp(), lianav1.IntID(m.GetSrcId()), lianav1.IntID(m.GetDstId()), m.GetTime()) {
			o = lianav1.Outcome_CHANGED
		}
		out = append(out, o)
	}
	return out
}

func (f *fakeGraph) MutateEdges(
	_ context.Context, r *lianav1.MutateEdgesRequest,
) (*lianav1.MutateEdgesResponse, error) {
	return &lianav1.MutateEdgesResponse{Outcomes: f.outcomes(r.GetMutations())}, nil
}

func (f *fakeGraph) HasEdges(_ context.Context, r *lianav1.HasEdgesRequest) (*lianav1.HasEdgesResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := &lianav1.HasEdgesResponse{}
	for _, dst := range r.GetPackedDstIds() {
		_, exists := f.likes[[2]uint64{r.GetPackedSrcIds()[0], dst}]
		out.Exists = append(out.Exists, exists)
	}
	return out, nil
}

// list returns the edges of a list, newest first.
func (f *fakeGraph) list(v *lianav1.Vertex, d lianav1.Direction) []*lianav1.Edge {
	f.mu.Lock()
	defer f.mu.Unlock()
	var out []*lianav1.Edge
	for key, at := range f.likes {
		incoming := d == lianav1.Direction_IN && v.GetType() == "note" && key[1] == lianav1.IntID(v.GetId())
		outgoing := d == lianav1.Direction_OUT && v.GetType() == "user" && key[0] == lianav1.IntID(v.GetId())
		if incoming || outgoing {
			out = append(out, &lianav1.Edge{
				Src: idFormat{}.user(key[0]), Type: "like", Dst: idFormat{}.note(key[1]), Time: at,
			})
		}
	}
	sort.Slice(out, func(i, j int) bool { return out[i].Time > out[j].Time })
	return out
}

func (f *fakeGraph) CountEdges(_ context.Context, r *lianav1.CountEdgesRequest) (*lianav1.CountEdgesResponse, error) {
	out := &lianav1.CountEdgesResponse{}
	for _, e := range f.list(r.GetVertex(), r.GetDirection()) {
		if e.GetTime() >= r.GetWindow().GetSince() && e.GetTime() < r.GetWindow().GetUntil() {
			out.Count++
		}
	}
	return out, nil
}

func (f *fakeGraph) BatchCountEdges(
	_ context.Context, r *lianav1.BatchCountEdgesRequest) (*lianav1.BatchCountEdgesResponse, error,
) {
	out := &lianav1.BatchCountEdgesResponse{}
	for _, id := range r.GetVertices().GetPackedIds() {
		out.Counts = append(out.Counts,
			uint64(len(f.list(&lianav1.Vertex{Type: r.GetVertices().GetTypes()[0], Id: lianav1.FormatID(id)},
				r.GetLists()[0].GetDirection()))))
	}
	return out, nil
}

func (f *fakeGraph) ListEdges(_ context.Context, r *lianav1.ListEdgesRequest) (*lianav1.ListEdgesResponse, error) {
	edges := f.list(r.GetVertex(), r.GetDirection())
	edges = edges[min(int(r.GetSkip()), len(edges)):]
	return &lianav1.ListEdgesResponse{Edges: edges[:min(int(r.GetPageSize()), len(edges))]}, nil
}
