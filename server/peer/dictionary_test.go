package peer

import (
	"context"

	"github.com/lianadb/liana/graph"
)

func (e *fakeNode) LookupIDs(
	ctx context.Context, ro graph.ReadOptions, ids []graph.StringID, internal []uint64,
) error {
	internal[0] = graph.MaxID
	return e.record(ctx, []any{ro.Level, ids})
}

func (e *fakeNode) LookupStrings(
	ctx context.Context, ro graph.ReadOptions, vs []graph.Vertex, texts []string,
) error {
	texts[0] = "alice"
	return e.record(ctx, []any{ro.Level, vs})
}

func (e *fakeNode) InternIDs(ctx context.Context, ids []graph.StringID, internal []uint64) error {
	internal[0] = graph.MaxID
	return e.record(ctx, []any{graph.SchemaVersionFrom(ctx), ids})
}
