package scenario

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// A viewerGroup holds the viewers who follow the same number of authors.
type viewerGroup []viewer

type viewer struct {
	id   uint64
	page []workload.Edge // what every system must return
}

func newViewerGroup(data *workload.Timelines, follows int) viewerGroup {
	var group viewerGroup
	for _, id := range data.Viewers[follows] {
		group = append(group, viewer{id: id, page: data.FirstPage(id)})
	}
	return group
}

// read reads the viewer's page, and fails unless it is the expected one.
func (v viewer) read(ctx context.Context, query target.TimelineQuery) error {
	page, err := query.Read(ctx, v.id, make([]workload.Edge, 0, workload.TimelinePageSize))
	if err != nil {
		return fmt.Errorf("query %q: %w", query.Name, err)
	}
	if !slices.Equal(page, v.page) {
		return fmt.Errorf("query %q has returned a wrong page for user %d: got %v, want %v",
			query.Name, v.id, page, v.page)
	}
	return nil
}

// check reads the page of each viewer once.
func (g viewerGroup) check(ctx context.Context, query target.TimelineQuery) error {
	const callers = 4

	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(callers)
	for _, v := range g {
		group.Go(func() error { return v.read(ctx, query) })
	}
	return group.Wait()
}

// readers returns n workers, which together read the pages of the viewers in turn.
func (g viewerGroup) readers(query target.TimelineQuery, n int) []measure.Worker {
	return slices.Repeat([]measure.Worker{&timelineReader{viewers: g, query: query}}, n)
}

// timelineReader is a measure.Worker that is safe for concurrent use.
type timelineReader struct {
	viewers viewerGroup
	query   target.TimelineQuery
	calls   atomic.Uint64
}

// Prepare implements measure.Worker.
func (r *timelineReader) Prepare() {}

// Run implements measure.Worker.
func (r *timelineReader) Run(ctx context.Context) (measure.Outcome, error) {
	v := r.viewers[r.calls.Add(1)%uint64(len(r.viewers))]
	return measure.Outcome{Units: 1}, v.read(ctx, r.query)
}
