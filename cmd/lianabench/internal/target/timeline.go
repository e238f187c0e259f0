package target

import (
	"context"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// TimelineLoader is implemented by Liana and PostgreSQL.
type TimelineLoader interface {
	// LoadTimelines fills an empty store, and returns the ways in which the system can read a timeline.
	LoadTimelines(ctx context.Context, t *workload.Timelines) ([]TimelineQuery, error)
}

// A TimelineQuery is one way to read the first page of a timeline.
type TimelineQuery struct {
	Name string
	// Read appends the viewer's page to page. It is safe for concurrent use.
	Read func(ctx context.Context, viewer uint64, page []workload.Edge) ([]workload.Edge, error)
}
