// Package export streams the edges, the counters or the counts of vertices from a cluster, and writes
// them as CSV, JSON Lines or Parquet.
package export

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// defaultExportStall limits the time that the server may take to produce one message.
const defaultExportStall = 2 * time.Minute

// Reader streams the edges or counters of a cluster that match a filter.
type Reader struct {
	Admin lianav1.AdminClient
	// Graph is needed only if Filter has a vertex.
	Graph  lianav1.GraphClient
	Filter Filter
	// StallTimeout limits the wait for each message. Zero means two minutes.
	StallTimeout time.Duration
	// Console shows the progress.
	Console cli.Console
}

// NewReader returns a Reader for the cluster of env.
func NewReader(env *cli.Env, filter Filter) Reader {
	return Reader{
		Admin:        env.Admin(),
		Graph:        env.Graph(),
		Filter:       filter,
		StallTimeout: env.StallTimeout,
		Console:      env.Console,
	}
}

// Filter selects edges and metrics by their vertices, as the same fields of a WatchRequest do. The
// zero value selects everything.
type Filter struct {
	Vertex      *lianav1.Vertex // Its ID must be in the form that cli.CanonicalID returns.
	VertexTypes []string
}

// Matches reports whether f selects the edge between the vertices a and b. For a counter, b is nil.
func (f Filter) Matches(a, b *lianav1.Vertex) bool {
	if f.Vertex != nil && !proto.Equal(f.Vertex, a) && !proto.Equal(f.Vertex, b) {
		return false
	}
	return len(f.VertexTypes) == 0 ||
		slices.Contains(f.VertexTypes, a.GetType()) || slices.Contains(f.VertexTypes, b.GetType())
}

// Edges calls fn for each edge of a type, or of all types if edgeType is empty. It returns the number of edges. They
// come from one snapshot, unless the filter has a vertex and the policy is OmitHidden.
func (r Reader) Edges(
	ctx context.Context, edgeType string, policy HiddenPolicy, fn func(*lianav1.Edge) error,
) (uint64, error) {
	sink := rowSink[*lianav1.Edge]{fn: fn, bar: r.Console.NewProgress("edges")}
	defer sink.bar.Clear()

	if r.Filter.Vertex != nil {
		err := r.readVertex(ctx, edgeType, policy, &sink)
		return sink.count, err
	}

	req := &lianav1.ExportEdgesRequest{Type: edgeType, IncludeHidden: policy != OmitHidden}
	err := r.readSnapshot(ctx, req, policy, &sink)
	return sink.count, err
}

// readSnapshot passes the selected edges of one snapshot to sink.
func (r Reader) readSnapshot(
	ctx context.Context, req *lianav1.ExportEdgesRequest, policy HiddenPolicy, sink *rowSink[*lianav1.Edge],
) error {
	ctx = metadata.AppendToOutgoingContext(ctx, lianav1.PackedExportHeader, "1")
	return cli.Receive(ctx, r.stallTimeout(), r.Admin.ExportEdges, req, func(resp *lianav1.ExportEdgesResponse) error {
		if !resp.Unpack() {
			return cli.ErrMalformedPage
		}

		edges := slices.DeleteFunc(resp.GetEdges(),
			func(e *lianav1.Edge) bool { return !r.Filter.Matches(e.GetSrc(), e.GetDst()) })
		if resp.GetHidden() && policy == StopAtHidden && len(edges) > 0 {
			return hiddenEdgeError(edges[0])
		}
		return sink.add(edges, resp.GetDone())
	})
}

// Counters calls fn for each counter and returns the number of counters.
func (r Reader) Counters(ctx context.Context, fn func(*lianav1.ExportedCounter) error) (uint64, error) {
	sink := rowSink[*lianav1.ExportedCounter]{fn: fn, bar: r.Console.NewProgress("counters")}
	defer sink.bar.Clear()

	req := &lianav1.ExportCountersRequest{Vertex: r.Filter.Vertex, VertexTypes: r.Filter.VertexTypes}
	err := cli.Receive(ctx, r.stallTimeout(), r.Admin.ExportCounters, req,
		func(resp *lianav1.ExportCountersResponse) error {
			// An older server ignores the filter.
			return sink.add(slices.DeleteFunc(resp.GetCounters(),
				func(c *lianav1.ExportedCounter) bool { return !r.Filter.Matches(c.GetVertex(), nil) }), resp.GetDone())
		})
	return sink.count, err
}

func (r Reader) stallTimeout() time.Duration { return cmp.Or(r.StallTimeout, defaultExportStall) }

// rowSink passes rows to fn, counts them and shows the progress.
type rowSink[Row any] struct {
	fn    func(Row) error
	bar   *cli.Progress
	count uint64
}

func (s *rowSink[Row]) add(rows []Row, fraction float64) error {
	for _, row := range rows {
		if err := s.fn(row); err != nil {
			return err
		}
		s.count++
	}
	s.bar.Update(s.count, fraction)
	return nil
}
