package store

import (
	"context"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/counter"
)

// EditCounters makes edits. Those of one shard are one command: they take effect together,
// in their order, and nothing comes between them. An error means that nothing was changed.
func (g *Store) EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	removing, err := g.ValidateEdits(es)
	if err != nil {
		return nil, err
	}
	if err := g.admitted(ctx, removing); err != nil {
		return nil, err
	}
	results := make([]graph.EditResult, len(es))
	parts := g.splitEdits(es)
	for i := range parts {
		p := &parts[i]
		p.propose(ctx, g, func() []byte { return codec.EncodeEdits(es, p.pick) })
	}
	ctx, step := calltrace.Start(ctx, "log")
	defer step.End()
	for i := range parts {
		p := &parts[i]
		res := p.wait(ctx, g)
		for j, at := range p.pick {
			if p.err != nil {
				results[at] = graph.EditResult{Err: p.err}
				continue
			}
			results[at] = g.editResult(p.shard, es[at].Counter.Slot(), res.(*codec.EditsResult).Items[j])
		}
	}
	return results, nil
}

func (g *Store) editResult(id uint32, slot graph.Slot, out counter.EditResult) graph.EditResult {
	switch out.Outcome {
	case 0:
		return graph.EditResult{Err: g.disowned(id, slot)}
	case counter.Overflow:
		return graph.EditResult{EditResult: out, Err: graph.ErrOverflow}
	}
	return graph.EditResult{EditResult: out, Pos: g.lastChange(id, slot), Timeline: g.Timeline()}
}

func (g *Store) splitEdits(es []graph.CounterEdit) []part {
	var parts []part
	for i := range es {
		own := g.ShardOf(es[i].Counter.Slot())
		at := slices.IndexFunc(parts, func(p part) bool { return p.shard == own }) // they are few
		if at < 0 {
			at = len(parts)
			parts = append(parts, part{shard: own, pick: make([]int, 0, len(es)-i)})
		}
		parts[at].pick = append(parts[at].pick, i)
	}
	return parts
}
