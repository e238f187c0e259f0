package peer

import (
	"context"

	"github.com/lianadb/liana/graph"
)

func (n *fakeNode) LookupIDs(
	ctx context.Context, ro graph.ReadOptions, ids []graph.StringID, internal []uint64,
) error {
	internal[0] = graph.MaxID
	return n.record(ctx, []any{ro.Level, ids})
}

func (n *fakeNode) LookupStrings(
	ctx context.Context, ro graph.ReadOptions, vs []graph.Vertex, texts []string,
) error {
	texts[0] = "alice"
	return n.record(ctx, []any{ro.Level, vs})
}

func (n *fakeNode) InternIDs(ctx context.Context, ids []graph.StringID, internal []uint64) error {
	internal[0] = graph.MaxID
	return n.record(ctx, []any{graph.SchemaVersionFrom(ctx), ids})
}
