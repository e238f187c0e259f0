package state

import (
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// Watches and sinks omit the changes of a derived counter while it is incomplete. Once the schema declares it as
// complete, the shard therefore announces it: the leader scans the vertices, and the shard logs each value again.

// announcementSet holds the progress of the running announcements.
type announcementSet struct {
	cursors codec.BackfillCursors // shared with views, so it is replaced and never modified
	dirty   bool
}

func (a *announcementSet) set(cursors codec.BackfillCursors) { a.cursors, a.dirty = cursors, true }

func (a *announcementSet) load(rows shardRows) error {
	return loadRow(rows, codec.LocalUnannounced, &a.cursors, codec.DecodeBackfills)
}

func (a *announcementSet) write(b kv.Batch, rows shardRows) error {
	if !a.dirty {
		return nil
	}

	a.dirty = false
	if len(a.cursors) == 0 {
		return b.Delete(rows.key(codec.LocalUnannounced))
	}
	return b.Set(rows.key(codec.LocalUnannounced), a.cursors.Encode())
}

// startAnnouncements starts to announce the counters that were incomplete in the old schema and no longer are. It
// cancels the announcements of those that have been dropped or are computed again.
func (dc *derivedCounters) startAnnouncements(old *graph.Schema) {
	next := slices.Clone(dc.announcements.cursors)
	for _, c := range old.IncompleteCounters() {
		name := codec.DerivedName{Vertex: c.Vertex.Type, Metric: c.Metric}
		next = append(next, codec.BackfillCursor{DerivedName: name})
	}
	if len(next) == 0 {
		return
	}

	dc.announcements.set(slices.DeleteFunc(next, func(c codec.BackfillCursor) bool {
		return dc.meta.schema.MetricDropped(c.Vertex, c.Metric) || dc.meta.schema.IsIncomplete(c.Vertex, c.Metric)
	}))
}

// applyAnnouncement applies CmdAnnounce. A step that does not start where the previous one ended is a duplicate.
func (dc *derivedCounters) applyAnnouncement(step codec.AnnouncementStep) error {
	cursors := slices.Clone(dc.announcements.cursors)
	i := cursors.Find(step.DerivedName)
	if i < 0 || dc.meta.own == nil || cursors[i].UpTo != step.From || !dc.work.allows(0) {
		return nil
	}

	dc.work.charge(len(step.IDs) * seekWork)
	for _, id := range step.IDs {
		c := graph.CounterRef{Vertex: graph.Vertex{Type: step.Vertex, ID: id}, Metric: step.Metric}
		if !dc.meta.serves(c.Slot()) {
			continue // The shard was split after the step was proposed. Its child continues from the same cursor.
		}
		if err := dc.counters.markTotalChanged(c, graph.CauseDerived); err != nil {
			return err
		}
	}

	cursors[i].UpTo = step.To
	if step.To.Compare(codec.AfterSlot(dc.meta.own.Last)) >= 0 {
		cursors = slices.Delete(cursors, i, i+1)
	}
	dc.announcements.set(cursors)
	return nil
}
