package sink

import (
	"context"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/snapshot"
)

// publishSnapshot publishes a RESET event followed by all edges and counters of the shard, so that
// consumers can rebuild their copy. It holds one page of the snapshot in memory at a time.
func (a *attempt) publishSnapshot(ctx context.Context, id snapshot.ID, info *snapshot.Info) (err error) {
	slots := graph.Owners(info.Owners).OfShard(a.shard)
	if err := a.publish(ctx, a.control(Reset, info.Position, slots), a.at); err != nil {
		return err
	}
	for _, query := range []snapshot.ExportQuery{{}, {Counters: true}} {
		for page := (snapshot.ExportPage{}); !page.Done; {
			if page, err = a.cfg.Snapshots.ReadExport(ctx, id, query, page.Next); err != nil {
				return err
			}
			if err := a.publishPage(ctx, id, info, &page); err != nil {
				return err
			}
		}
	}
	return a.finishStart(ctx, a.control(SnapshotEnd, info.Position, slots), info.Position)
}

func (a *attempt) publishPage(
	ctx context.Context, id snapshot.ID, info *snapshot.Info, page *snapshot.ExportPage,
) error {
	schema := a.cfg.Source.Schema()
	changes, err := pageChanges(schema, info, page)
	if err != nil {
		return err
	}

	for batch := range slices.Chunk(changes, maxBatch) {
		events, err := a.events(ctx, schema, batch)
		if err != nil {
			return err
		}
		for i := range events {
			events[i].Cause = graph.CauseSnapshot.String()
		}

		if err := a.publish(ctx, events, a.at); err != nil {
			return err
		}

		// A slow destination must not let the snapshot expire within a page.
		if err := a.cfg.Snapshots.KeepSnapshots(ctx, id.Backup, true); err != nil {
			return err
		}
		a.countSnapshotBatch()
	}

	a.countSnapshotBatch() // Skipping inverse edges is progress too.
	return ctx.Err()
}

func (a *attempt) countSnapshotBatch() {
	a.snapshotBatches++
	a.progress.snapshotAdvanced(a.snapshotBatches)
}

// pageChanges returns the changes that would add the contents of a page to an empty shard.
func pageChanges(schema *graph.Schema, info *snapshot.Info, page *snapshot.ExportPage) ([]graph.Change, error) {
	changes := make([]graph.Change, 0, len(page.Edges)+len(page.Counters))
	for _, e := range page.Edges {
		c := graph.Change{
			Position:   info.Position,
			CommitTime: info.Time,
			Kind:       graph.EdgeAdded,
			List:       graph.ListKey{Type: e.Type},
			Edge:       edgelist.Edge{Neighbor: e.Dst, Time: e.Time, Props: e.Props},
		}
		if schema.ChangeDropped(&c) {
			continue
		}
		if err := schema.Covers(&c); err != nil {
			return nil, err
		}

		def, _ := schema.EdgeTypeByID(e.Type)
		c.List = def.ForwardList(e.Src)
		c.Slot = graph.SlotOf(c.List.Vertex)
		changes = append(changes, c)
	}

	for _, c := range page.Counters {
		if c.Counter.Period != 0 {
			continue // Events carry only totals, so a consumer would take the period for one.
		}
		if schema.IsOverflowed(&c.Counter, c.Value) {
			continue // The change log will have its value once that fits.
		}

		changes = append(changes, graph.Change{
			Position:   info.Position,
			CommitTime: info.Time,
			Kind:       graph.CounterChanged,
			Slot:       c.Counter.Slot(),
			Counter:    c.Counter,
			Value:      c.Value,
			Delta:      c.Value,
			ExpireAt:   c.ExpireAt,
		})
	}

	return changes, nil
}
