package export

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// The server omits the edges of hidden vertices from an export of a type, and from the lists of other vertices. It
// returns them only in the export of a single vertex.

// HiddenPolicy says what an export does with the edges of hidden vertices.
type HiddenPolicy string

// These are the values of --hidden.
const (
	StopAtHidden  HiddenPolicy = "stop"
	IncludeHidden HiddenPolicy = "include"
	OmitHidden    HiddenPolicy = "omit"
)

// ErrNewlyHidden means that an export is complete, except for the edges that were hidden while it ran.
var ErrNewlyHidden = errors.New("hidden during the export")

// AllEdges is like Edges, but applies a policy to the edges that Edges would omit.
func (r Reader) AllEdges(
	ctx context.Context, edgeType string, policy HiddenPolicy, fn func(*lianav1.Edge) error,
) (uint64, error) {
	if policy == OmitHidden {
		return r.Edges(ctx, edgeType, fn)
	}

	before, err := r.listHidden(ctx)
	if err != nil {
		return 0, err
	}
	if v := r.Filter.Vertex; v != nil && before.has(v) {
		return r.Edges(ctx, edgeType, fn) // It omits nothing.
	}

	var count uint64
	write := func(e *lianav1.Edge) error {
		count++
		return fn(e)
	}
	onHidden := write
	if policy == StopAtHidden {
		onHidden = func(e *lianav1.Edge) error {
			return fmt.Errorf("the edge %s is hidden; add --hidden include to export hidden edges like all others, "+
				"or --hidden omit to leave them out", cli.FormatEdge(e))
		}
	}
	if err := r.hiddenEdges(ctx, edgeType, before, onHidden); err != nil {
		return count, err
	}

	_, err = r.Edges(ctx, edgeType, func(e *lianav1.Edge) error {
		if policy == IncludeHidden && before.hides(e) { // A job has not hidden it yet, or has unhidden it since.
			return nil
		}
		return write(e)
	})
	if err != nil {
		return count, err
	}
	return count, r.checkNewlyHidden(ctx, edgeType, before)
}

// checkNewlyHidden returns an error if the export may lack the edges of a vertex that was hidden while it ran.
func (r Reader) checkNewlyHidden(ctx context.Context, edgeType string, before hiddenSet) error {
	after, err := r.listHidden(ctx)
	if err != nil {
		return err
	}

	added := newHiddenSet(slices.DeleteFunc(after.vertices, before.has))
	return r.hiddenEdges(ctx, edgeType, added, func(e *lianav1.Edge) error {
		return fmt.Errorf("the edge %s was %w; repeat the command, or add --hidden omit",
			cli.FormatEdge(e), ErrNewlyHidden)
	})
}

// hiddenSet holds vertices whose edges the server may omit.
type hiddenSet struct {
	vertices []*lianav1.Vertex
	// rank maps the vertexField of each vertex to its position in vertices, starting at 1.
	rank map[string]int
}

func newHiddenSet(vertices []*lianav1.Vertex) hiddenSet {
	s := hiddenSet{rank: make(map[string]int)}
	for _, v := range vertices {
		if !s.has(v) {
			s.vertices = append(s.vertices, v)
			s.rank[vertexField(v)] = len(s.vertices)
		}
	}
	return s
}

func (s hiddenSet) has(v *lianav1.Vertex) bool { return len(s.rank) > 0 && s.rank[vertexField(v)] > 0 }

func (s hiddenSet) hides(e *lianav1.Edge) bool { return s.has(e.GetSrc()) || s.has(e.GetDst()) }

// listHidden returns the vertices that are hidden, or are being hidden or unhidden.
func (r Reader) listHidden(ctx context.Context) (hiddenSet, error) {
	var vertices []*lianav1.Vertex
	err := cli.Receive(ctx, r.stallTimeout(), r.Admin.ListHiddenVertices, new(lianav1.ListHiddenVerticesRequest),
		func(resp *lianav1.ListHiddenVerticesResponse) error {
			for _, hidden := range resp.GetVertices() {
				vertices = append(vertices, hidden.GetVertex())
			}
			return nil
		})
	if status.Code(err) == codes.PermissionDenied && r.Filter.Vertex != nil {
		return hiddenSet{}, errors.New("only an API key with the admin role can tell whether the vertex has hidden " +
			"edges; use such a key, or add --hidden omit")
	}
	if err != nil {
		return hiddenSet{}, err
	}

	jobs, err := r.Graph.ListJobs(ctx, new(lianav1.ListJobsRequest))
	if err != nil {
		return hiddenSet{}, err
	}
	for _, job := range jobs.GetVertices() {
		if job.GetState() == lianav1.VertexState_VERTEX_UNHIDING {
			vertices = append(vertices, job.GetVertex())
		}
	}
	return newHiddenSet(vertices), nil
}

// hiddenEdges calls fn once for each selected edge of the vertices in hidden.
func (r Reader) hiddenEdges(
	ctx context.Context, edgeType string, hidden hiddenSet, fn func(*lianav1.Edge) error,
) error {
	owners := hidden.vertices
	if r.Filter.Vertex != nil && len(owners) > 0 {
		owners = []*lianav1.Vertex{r.Filter.Vertex}
	}

	for _, owner := range owners {
		// An edge between two hidden vertices belongs to the later one.
		isOwned := func(e *lianav1.Edge) bool {
			last := max(hidden.rank[vertexField(e.GetSrc())], hidden.rank[vertexField(e.GetDst())])
			return r.Filter.Vertex != nil || last == hidden.rank[vertexField(owner)]
		}

		req := &lianav1.ExportEdgesRequest{Type: edgeType, Vertex: owner}
		visit := func(resp *lianav1.ExportEdgesResponse) error {
			for _, e := range resp.GetEdges() {
				if !hidden.hides(e) || !isOwned(e) || !r.Filter.Matches(e.GetSrc(), e.GetDst()) {
					continue
				}
				if err := fn(e); err != nil {
					return err
				}
			}
			return nil
		}
		if err := r.receiveEdges(ctx, req, visit); err != nil {
			return err
		}
	}
	return nil
}
