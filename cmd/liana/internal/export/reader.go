// Package export streams all edges or counters from a cluster, and writes them as CSV, JSON Lines
// or Parquet.
package export

import (
	"cmp"
	"context"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// defaultExportStall limits the time that the server may take to produce one message.
const defaultExportStall = 2 * time.Minute

// Reader streams all edges or counters of a cluster.
type Reader struct {
	Admin lianav1.AdminClient
	// Graph is needed only by VertexEdges.
	Graph lianav1.GraphClient
	// StallTimeout limits the wait for each message. Zero means two minutes.
	StallTimeout time.Duration
	// Console shows the progress.
	Console cli.Console
}

// Edges calls fn for each edge of a type, or of all types if edgeType is empty. It returns the
// number of edges.
func (r Reader) Edges(ctx context.Context, edgeType string, fn func(*lianav1.Edge) error) (uint64, error) {
	sink := rowSink[*lianav1.Edge]{fn: fn, bar: r.Console.NewProgress("edges")}
	defer sink.bar.Clear()
	err := cli.Receive(ctx, r.stallTimeout(), r.Admin.ExportEdges, &lianav1.ExportEdgesRequest{Type: edgeType},
		func(resp *lianav1.ExportEdgesResponse) error { return sink.add(resp.GetEdges(), resp.GetDone()) })
	return sink.count, err
}

// Counters calls fn for each counter and returns the number of counters.
func (r Reader) Counters(ctx context.Context, fn func(*lianav1.ExportedCounter) error) (uint64, error) {
	sink := rowSink[*lianav1.ExportedCounter]{fn: fn, bar: r.Console.NewProgress("counters")}
	defer sink.bar.Clear()
	err := cli.Receive(ctx, r.stallTimeout(), r.Admin.ExportCounters, &lianav1.ExportCountersRequest{},
		func(resp *lianav1.ExportCountersResponse) error { return sink.add(resp.GetCounters(), resp.GetDone()) })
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
