package server

import (
	"context"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/query"
	"github.com/lianadb/liana/graph/watch"
)

// These methods are stubs. The corresponding RPCs are tested with a real graph.

func (f *fakeBackend) Traverse(
	ctx context.Context, opts graph.ReadOptions, _ query.TraverseQuery, _ func([]query.Reached) error,
) (query.TraverseResult, error) {
	return query.TraverseResult{}, f.read(ctx)
}

func (f *fakeBackend) Combine(ctx context.Context, opts graph.ReadOptions, _ query.SetQuery) (query.SetPage, error) {
	return query.SetPage{}, f.read(ctx)
}

func (f *fakeBackend) IntersectMany(
	ctx context.Context, opts graph.ReadOptions, q query.ManyQuery,
) ([]query.ManyResult, *graph.Token, error) {
	return make([]query.ManyResult, len(q.Lists)), nil, f.read(ctx)
}

func (*fakeBackend) FeatureLevel() uint32 { return graph.CurrentFeatureLevel }

func (f *fakeBackend) ListVia(ctx context.Context, _ graph.ReadOptions, _ query.ViaQuery) (query.ViaPage, error) {
	return query.ViaPage{}, f.read(ctx)
}

func (f *fakeBackend) VertexJobs(ctx context.Context, reqs []graph.JobRequest) ([]graph.JobResult, error) {
	return make([]graph.JobResult, len(reqs)), f.read(ctx)
}

func (f *fakeBackend) MayLoseData(context.Context, *graph.Schema) (bool, error) { return true, nil }

func (f *fakeBackend) Jobs(ctx context.Context) ([]graph.ShardJobs, error) {
	return nil, f.read(ctx)
}

// Watch emits the initial resume token, and a heartbeat for each value from f.heartbeats.
func (f *fakeBackend) Watch(ctx context.Context, _ watch.Query, emit func(watch.Batch) error) error {
	f.mu.Lock()
	heartbeats := f.heartbeats
	f.mu.Unlock()

	for {
		if err := emit(watch.Batch{Token: "here"}); err != nil {
			return err
		}
		select {
		case <-heartbeats:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
