package api

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/snapshot"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/backend"
)

// changingExport exports one derived counter for each of two users. Between them, the counter becomes incomplete.
type changingExport struct {
	backend.Backup
	schemaSyncer
	schema *graph.Schema
}

func (e *changingExport) SyncSchema(context.Context) error { return nil }

func (e *changingExport) Export(
	_ context.Context, _ snapshot.ExportQuery, visit func(snapshot.ExportPage, float64) error,
) error {
	derived := e.schema.DerivedCounters()[0]
	for id := range uint64(2) {
		counter := graph.CounterRef{Vertex: graph.Vertex{Type: derived.Vertex, ID: id}, Metric: derived.Metric}
		page := snapshot.ExportPage{Counters: []graph.CounterValue{{Counter: counter, Value: 5}}}
		if err := visit(page, 0); err != nil {
			return err
		}
		e.schema = e.schema.Recomputing([]*graph.Derived{derived})
	}
	return nil
}

type counterStream struct {
	grpc.ServerStream
	rows int
}

func (*counterStream) Context() context.Context { return context.Background() }

func (s *counterStream) Send(resp *pb.ExportCountersResponse) error {
	s.rows += len(resp.Counters)
	return nil
}

func TestExportNeverHasPartOfADerivedCounter(t *testing.T) {
	source := &changingExport{schema: graph.DefaultSchema()}
	service := &adminService{
		ids:    idCodec{schema: func() *graph.Schema { return source.schema }},
		backup: source, schemas: source, now: time.Now, scans: make(chan struct{}, maxScans),
	}

	var stream counterStream
	err := service.ExportCounters(&pb.ExportCountersRequest{}, &stream)
	if stream.rows != 1 || !errors.Is(err, graph.ErrSchemaChanged) {
		t.Errorf("got %d of 2 rows and the error %v, want one row and a changed schema", stream.rows, err)
	}
}
