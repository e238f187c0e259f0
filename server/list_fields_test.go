package server

import (
	"context"
	"reflect"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// queryRecorder is a backend that returns empty pages and reports the queries that it receives.
type queryRecorder struct {
	*fakeBackend
	queries chan graph.ListQuery
}

func (r queryRecorder) ListEdges(_ context.Context, _ graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error) {
	r.queries <- q
	return graph.ListPage{Token: hookToken()}, nil
}

func (queryRecorder) FeatureLevel() uint32 { return graph.CurrentFeatureLevel }

// A new filter needs a field in the request, a field in the query, and a line in the handler that connects them.
func TestListEdgesCopiesEveryField(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(`
vertices: [{name: user}, {name: note}, {name: comment}]
edges:
  - {name: rate, from: user, to: [user, note, comment], labels: one}
  - {name: like, from: user, to: note}
`))
	if err != nil {
		t.Fatal(err)
	}

	backend := queryRecorder{newFakeBackend(), make(chan graph.ListQuery, 1)}
	backend.schema = schema
	env := serveBackend(t, backend, nil)

	// Each case changes one field of the request. The fields without a function are not part of the query.
	changes := map[string]func(*pb.ListEdgesRequest){
		"vertex":         func(r *pb.ListEdgesRequest) { r.Vertex = user(2) },
		"type":           func(r *pb.ListEdgesRequest) { r.Type = "like" },
		"direction":      func(r *pb.ListEdgesRequest) { r.Direction = pb.Direction_IN },
		"order":          func(r *pb.ListEdgesRequest) { r.Order = pb.Order_OLDEST_FIRST },
		"page_size":      func(r *pb.ListEdgesRequest) { r.PageSize = 2 },
		"page_token":     func(r *pb.ListEdgesRequest) { r.PageToken = "next" },
		"skip":           func(r *pb.ListEdgesRequest) { r.Skip = 1 },
		"window":         func(r *pb.ListEdgesRequest) { r.Window = &pb.Window{Since: new(int64(1.7e15))} },
		"neighbor_type":  func(r *pb.ListEdgesRequest) { r.NeighborType = "comment" },
		"label":          func(r *pb.ListEdgesRequest) { r.Label = "up" },
		"omit_details":   func(r *pb.ListEdgesRequest) { r.OmitDetails = true },
		"include_hidden": func(r *pb.ListEdgesRequest) { r.IncludeHidden = true },
		"consistency":    nil,
		"allow_packed":   nil,
		"via":            nil, // It selects another kind of query.
	}

	base := &pb.ListEdgesRequest{Vertex: user(1), Type: "rate", Direction: pb.Direction_OUT}
	queryOf := func(req *pb.ListEdgesRequest) reflect.Value {
		if _, err := env.graph.ListEdges(testCtx(t), req); err != nil {
			t.Fatalf("%v: %v", req, err)
		}
		return reflect.ValueOf(<-backend.queries)
	}
	baseQuery := queryOf(base)

	isSet := map[string]bool{}
	fields := base.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		name := fields.Get(i).TextName()
		change, known := changes[name]
		if !known {
			t.Errorf("copy %s into the query in server/internal/api/list_edges.go, and add a case to this test", name)
		}
		if change == nil {
			continue
		}

		req := proto.CloneOf(base)
		change(req)
		query := queryOf(req)
		if reflect.DeepEqual(query.Interface(), baseQuery.Interface()) {
			t.Errorf("the handler in server/internal/api/list_edges.go ignores %s", name)
		}

		for field, value := range query.Fields() {
			if !reflect.DeepEqual(value.Interface(), baseQuery.FieldByIndex(field.Index).Interface()) {
				isSet[field.Name] = true
			}
		}
	}

	for field := range baseQuery.Type().Fields() {
		if !isSet[field.Name] {
			t.Errorf("no field of ListEdgesRequest sets ListQuery.%s", field.Name)
		}
	}
}

// upgradingBackend is a cluster in which some nodes may still run the first release.
type upgradingBackend struct{ *fakeBackend }

func (upgradingBackend) FeatureLevel() uint32 { return graph.FirstFeatureLevel }

func TestNewListOptionsWaitForTheFeatureLevel(t *testing.T) {
	env := serveBackend(t, upgradingBackend{newFakeBackend()}, nil)
	for field, req := range map[string]*pb.ListEdgesRequest{
		"include_hidden": {Vertex: user(1), Type: "like", IncludeHidden: true},
		"via":            {Vertex: user(1), Type: "like", Via: &pb.Via{Type: "follow"}},
	} {
		_, err := env.graph.ListEdges(testCtx(t), req)
		wantError(t, err, codes.InvalidArgument, "INVALID_FIELD", field)
	}
}
