package export

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// readVertex passes each outgoing and incoming edge of the filter's vertex to sink. If edgeType is not empty, it
// selects one edge type.
//
// Only a snapshot has hidden edges, and it needs the admin role. With OmitHidden, readVertex therefore reads the lists
// page by page instead. If the vertex itself is hidden, the other two policies both export all of its edges.
func (r Reader) readVertex(
	ctx context.Context, edgeType string, policy HiddenPolicy, sink *rowSink[*lianav1.Edge],
) error {
	v := r.Filter.Vertex
	schema, err := cli.FetchSchema(ctx, r.Admin)
	if err != nil {
		return err
	}
	active, err := r.isActive(ctx, v)
	if err != nil {
		return err
	}

	requests := listRequests(schema, v, edgeType)
	if len(requests) == 0 && edgeType != "" {
		return cli.Usagef("--edge-type: vertex type %q has no edge type %q; see `liana schema get`",
			v.GetType(), edgeType)
	}

	if policy == OmitHidden {
		return r.readLists(ctx, requests, active, sink)
	}

	// For one vertex, the server always returns the hidden edges, and IncludeHidden only makes it mark them. The
	// policy StopAtHidden fails at a marked edge, so ask for no marks if the user has named a hidden vertex.
	req := &lianav1.ExportEdgesRequest{Type: edgeType, Vertex: v, IncludeHidden: active}
	err = r.readSnapshot(ctx, req, policy, sink)
	if status.Code(err) == codes.PermissionDenied {
		if active {
			return errors.New("only an API key with the admin role can tell whether the vertex has hidden " +
				"edges; use such a key, or add --hidden omit")
		}
		r.Console.Logf("%s is hidden, so its export needs an API key with the admin role", cli.FormatVertex(v))
	}
	if err != nil {
		return err
	}

	_, err = r.isActive(ctx, v) // A deletion may have started before the snapshot.
	return err
}

// readLists passes the lists of the filter's vertex to sink, and fails if the vertex is hidden or unhidden meanwhile.
func (r Reader) readLists(
	ctx context.Context, requests []*lianav1.ListEdgesRequest, wasActive bool, sink *rowSink[*lianav1.Edge],
) error {
	name := cli.FormatVertex(r.Filter.Vertex)
	if !wasActive {
		r.Console.Logf("%s is hidden, so --hidden omit leaves out its edges", name)
	}

	for _, request := range requests {
		if err := r.readList(ctx, request, sink); err != nil {
			return err
		}
	}

	active, err := r.isActive(ctx, r.Filter.Vertex)
	if err == nil && active != wasActive {
		return fmt.Errorf("%s was hidden or unhidden during the export; repeat the command", name)
	}
	return err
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
