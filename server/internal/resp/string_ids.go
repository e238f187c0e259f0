package resp

import (
	"context"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/dictionary"
	"github.com/lianadb/liana/kv/counter"
)

// stringEdit identifies a counter operation whose vertex has an unresolved string ID. Until the batch runs,
// the operation uses a placeholder integer ID that hashes to the same slot as the real one.
type stringEdit struct {
	index int // in batch.edits
	id    string
}

// resolveStringIDs looks up the integer ID of each string vertex ID and stores it in b.edits.
func (b *batch) resolveStringIDs(
	ctx context.Context, dict *dictionary.Dictionary, s *graph.Session, owners graph.Owners,
) error {
	opts := b.readOptions()
	ids := dict.NewBatch()
	b.lookups = b.lookups[:0]
	for _, se := range b.stringEdits {
		e := &b.edits[se.index]
		ids.Add(e.Counter.Vertex.Type, se.id, e.Kind == counter.Add || e.Kind == counter.Put)
		b.lookups = append(b.lookups, graph.CounterLookup(e.Counter))
		if !b.isPlainRead(se.index) {
			opts.Level = graph.Linearizable
		}
	}

	opts.Token = s.TokenFor(owners, b.lookups)
	if _, err := ids.Resolve(ctx, opts); err != nil {
		return err
	}

	for i, id := range ids.IDs() {
		b.edits[b.stringEdits[i].index].Counter.Vertex.ID = id
	}
	return nil
}
