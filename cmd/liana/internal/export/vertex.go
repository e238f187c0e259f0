package export

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// vertexEdges calls fn once for each outgoing and incoming edge of v, and returns the number of
// edges. If edgeType is not empty, it selects one edge type. vertexEdges reads only the edge lists
// of v, page by page, so the result is not a snapshot. The server echoes the ID of v in each edge, so
// that ID must be in the form that cli.CanonicalID returns.
//
// Reads omit hidden edges. vertexEdges therefore fails if v itself is hidden or has a running job,
// and it omits the edges between v and other hidden vertices.
func (r Reader) vertexEdges(
	ctx context.Context, v *lianav1.Vertex, edgeType string, fn func(*lianav1.Edge) error,
) (uint64, error) {
	schema, err := cli.FetchSchema(ctx, r.Admin)
	if err != nil {
		return 0, err
	}
	if err := r.checkActive(ctx, v); err != nil {
		return 0, err
	}

	requests := listRequests(schema, v, edgeType)
	if len(requests) == 0 && edgeType != "" {
		return 0, cli.Usagef("--edge-type: vertex type %q has no edge type %q; see `liana schema get`",
			v.GetType(), edgeType)
	}

	sink := rowSink[*lianav1.Edge]{fn: fn, bar: r.Console.NewProgress("edges")}
	defer sink.bar.Clear()
	for _, request := range requests {
		if err := r.readList(ctx, request, &sink); err != nil {
			return sink.count, err
		}
	}
	return sink.count, r.checkActive(ctx, v) // A job may have started during the export.
}

// checkActive returns an error if v is hidden, or is being hidden, unhidden or deleted.
func (r Reader) checkActive(ctx context.Context, v *lianav1.Vertex) error {
	job, err := r.Graph.GetVertexJob(ctx, &lianav1.GetVertexJobRequest{Vertex: v})
	if err != nil {
		return err
	}
	if job.GetState() == lianav1.VertexState_VERTEX_ACTIVE {
		return nil
	}

	name := cli.FormatVertex(v)
	if job.GetState() == lianav1.VertexState_VERTEX_DELETING {
		return fmt.Errorf("cannot export the edges of %s because it is being deleted", name)
	}
	return fmt.Errorf("cannot export the edges of %s because its state is %s and hidden edges cannot be read; "+
		"run `liana vertex unhide %s --wait` first",
		name, strings.ToLower(strings.TrimPrefix(job.GetState().String(), "VERTEX_")), name)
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
		page, err := r.Graph.ListEdges(ctx, request)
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
