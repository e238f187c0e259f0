package export

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// vertexEdges calls fn once for each outgoing and incoming edge of v, and returns the number of
// edges. If edgeType is not empty, it selects one edge type. vertexEdges reads only the edge lists
// of v, page by page, so the result is not a snapshot. The server echoes the ID of v in each edge, so
// that ID must be in the form that cli.CanonicalID returns.
//
// Reads omit hidden edges, including those between v and other hidden vertices. If v itself is not active,
// vertexEdges therefore exports it from a snapshot, which needs the admin role.
func (r Reader) vertexEdges(
	ctx context.Context, v *lianav1.Vertex, edgeType string, fn func(*lianav1.Edge) error,
) (uint64, error) {
	schema, err := cli.FetchSchema(ctx, r.Admin)
	if err != nil {
		return 0, err
	}
	active, err := r.isActive(ctx, v)
	if err != nil {
		return 0, err
	}

	requests := listRequests(schema, v, edgeType)
	if len(requests) == 0 && edgeType != "" {
		return 0, cli.Usagef("--edge-type: vertex type %q has no edge type %q; see `liana schema get`",
			v.GetType(), edgeType)
	}

	sink := rowSink[*lianav1.Edge]{fn: fn, bar: r.Console.NewProgress("edges")}
	defer sink.bar.Clear()
	if !active {
		err := r.readHiddenVertex(ctx, v, edgeType, &sink)
		return sink.count, err
	}

	for _, request := range requests {
		if err := r.readList(ctx, request, &sink); err != nil {
			return sink.count, err
		}
	}

	if active, err = r.isActive(ctx, v); err != nil {
		return sink.count, err
	}
	if !active {
		return sink.count, fmt.Errorf("%s was hidden during the export; repeat the command", cli.FormatVertex(v))
	}
	return sink.count, nil
}

// isActive returns false if v is hidden, or is being hidden or unhidden. It fails if v is being deleted.
func (r Reader) isActive(ctx context.Context, v *lianav1.Vertex) (bool, error) {
	job, err := r.Graph.GetVertexJob(ctx, &lianav1.GetVertexJobRequest{Vertex: v})
	if err != nil {
		return false, err
	}
	if job.GetState() == lianav1.VertexState_VERTEX_DELETING {
		return false, fmt.Errorf("cannot export the edges of %s because it is being deleted", cli.FormatVertex(v))
	}
	return job.GetState() == lianav1.VertexState_VERTEX_ACTIVE, nil
}

// readHiddenVertex passes all edges of v to sink, including hidden ones.
func (r Reader) readHiddenVertex(
	ctx context.Context, v *lianav1.Vertex, edgeType string, sink *rowSink[*lianav1.Edge],
) error {
	req := &lianav1.ExportEdgesRequest{Type: edgeType, Vertex: v}
	err := r.receiveEdges(ctx, req,
		func(resp *lianav1.ExportEdgesResponse) error { return sink.add(resp.GetEdges(), -1) })
	if status.Code(err) == codes.PermissionDenied {
		r.Console.Logf("%s is hidden, so its export needs an API key with the admin role", cli.FormatVertex(v))
	}
	if err != nil {
		return err
	}

	_, err = r.isActive(ctx, v) // A deletion may have started before the snapshot.
	return err
}

// listRequests returns a request for the first page of each edge list that v can have.
func listRequests(schema *graph.Schema, v *lianav1.Vertex, edgeType string) (requests []*lianav1.ListEdgesRequest) {
	for _, def := range schema.EdgeTypes() {
		if edgeType != "" && edgeType != def.Name && edgeType != def.Inverse {
			continue
		}

		add := func(direction lianav1.Direction, neighborType string) {
			requests = append(requests, &lianav1.ListEdgesRequest{
				Vertex:       v,
				Type:         def.Name,
				Direction:    direction,
				NeighborType: neighborType,
				PageSize:     graph.MaxPageSize,
				// In time order, a concurrent update could move an edge past the page token.
				Order:       lianav1.Order_ID_ASCENDING,
				Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
			})
		}

		from, to := schema.VertexTypeName(def.From), schema.VertexTypeName(def.To)
		if from == v.GetType() {
			add(lianav1.Direction_OUT, to)
		}
		if to == v.GetType() && !def.Symmetric { // A symmetric type has one list for both directions.
			add(lianav1.Direction_IN, from)
		}
	}
	return requests
}

// readList passes all pages of an edge list to sink.
func (r Reader) readList(ctx context.Context, request *lianav1.ListEdgesRequest, sink *rowSink[*lianav1.Edge]) error {
	for {
		page, err := cli.ListEdges(ctx, r.Graph, request)
		if err != nil {
			return err
		}

		edges := page.GetEdges()
		if request.GetDirection() == lianav1.Direction_IN {
			// The outgoing list also has an edge from the vertex to itself.
			edges = slices.DeleteFunc(edges, func(e *lianav1.Edge) bool {
				return vertexField(e.GetSrc()) == vertexField(e.GetDst())
			})
		}
		if err := sink.add(edges, -1); err != nil {
			return err
		}

		request.PageToken = page.GetNextPageToken()
		if request.PageToken == "" {
			return nil
		}
	}
}
