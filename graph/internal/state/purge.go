package state

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// purger deletes the rows of dropped types.
//
// From the entry that installs a schema, the shard neither reads nor writes the types that the schema
// has dropped. Their rows only take up space, so each shard deletes its own without change records or
// outbox records. The leader finds the rows and lists them in CmdPurge commands. The effect of a command
// therefore does not depend on how a replica groups entries into batches or divides lists into pages.
type purger struct {
	rows     shardRows
	meta     *metadata
	log      *changeLog
	lists    *listSet
	marks    *markSet
	counters *counterSet

	running *codec.Purge // nil if there is nothing to delete
	dirty   bool
	deletes [][]byte // keys of the list heads and other rows that the current batch deletes
}

func (p *purger) load() error {
	return loadRow(p.rows, codec.LocalPurge, &p.running, codec.DecodePurge)
}

func (p *purger) set(running *codec.Purge) { p.running, p.dirty = running, true }

// split returns the purger of a child. Keys are ordered by slot, so the cursor is valid for both halves.
func (p *purger) split(child shardRows) *purger {
	return &purger{rows: child, running: p.running, dirty: true}
}

// start begins at the first key if anything was dropped after the given schema version.
func (p *purger) start(since uint64) {
	schema := p.meta.schema
	if len(schema.DroppedSince(since)) == 0 || p.meta.own == nil {
		return
	}
	p.lists.totals = slices.DeleteFunc(p.lists.totals, func(t codec.Total) bool { return schema.EdgeTypeDropped(t.Type) })
	if p.running != nil {
		since = min(since, p.running.Since)
	}
	p.set(&codec.Purge{Job: p.log.reserve(), Since: since})
}

// applyStep applies one step. A step that does not start at the cursor is a duplicate and is ignored.
func (p *purger) applyStep(body []byte) error {
	step, err := codec.DecodePurgeStep(body)
	if err != nil || p.running == nil || p.running.Job != step.Job || !bytes.Equal(p.running.Next, step.From) {
		return err
	}
	for _, key := range step.Keys {
		// The shard may have been split after the step was proposed.
		if v, ok := codec.VertexOfKey(key); ok && p.meta.serves(graph.SlotOf(v)) {
			if err := p.purgeRow(v, key); err != nil {
				return err
			}
		}
	}
	if bytes.Compare(step.To, codec.DataSpan(p.meta.own).Upper) >= 0 {
		p.set(nil)
	} else {
		p.set(&codec.Purge{Job: step.Job, Since: p.running.Since, Next: bytes.Clone(step.To)})
	}
	return nil
}

func (p *purger) purgeRow(v graph.Vertex, key []byte) error {
	schema := p.meta.schema
	l, _, isList := codec.ParseListKey(key)
	_, isMark := codec.ParseMarkKey(key)
	switch {
	case codec.IsCounterKey(key):
		for m := graph.Metric(1); m <= counter.MaxFields; m++ {
			if !schema.MetricDropped(v.Type, m) {
				continue
			}
			if _, err := p.counters.state.Delete(codec.CounterRowRef(&graph.CounterRef{Vertex: v, Metric: m}), p.meta.clock); err != nil {
				return err
			}
		}
	case isList && schema.EdgeTypeDropped(l.Type):
		delete(p.lists.opened, l) // A replica that replays its log may have unwritten changes.
		p.deletes = append(p.deletes, bytes.Clone(key))
	case !schema.VertexTypeDropped(v.Type):
	case isMark:
		p.marks.set(v, codec.Mark{})
	default:
		p.deletes = append(p.deletes, bytes.Clone(key))
	}
	return nil
}

// write must follow the writes of the components whose rows it deletes.
func (p *purger) write(b kv.Batch) (err error) {
	if !p.dirty {
		return nil
	}
	// A purge that restarts within one batch can list a key twice.
	slices.SortFunc(p.deletes, bytes.Compare)
	for _, key := range slices.CompactFunc(p.deletes, bytes.Equal) {
		if l, _, isList := codec.ParseListKey(key); isList {
			err = cmp.Or(err, p.deleteList(b, l))
		} else {
			err = cmp.Or(err, b.Delete(key))
		}
	}
	p.deletes, p.dirty = nil, false
	if p.running == nil {
		return cmp.Or(err, b.Delete(p.rows.key(codec.LocalPurge)))
	}
	return cmp.Or(err, b.Set(p.rows.key(codec.LocalPurge), p.running.Encode()))
}

// deleteList uses a range deletion only for a tree, because many range deletions slow down reads.
// Cached pages are left to be evicted, since views refuse to open a dropped list.
func (p *purger) deleteList(b kv.Batch, l graph.ListKey) error {
	span := codec.ListSpan(l)
	it, err := p.rows.store.NewIter(span)
	if err != nil {
		return err
	}
	defer it.Close()
	if isTree := it.First() && it.Next(); !isTree {
		return cmp.Or(it.Error(), b.Delete(span.Lower))
	}
	marked, err := codec.HasTreeRow(p.rows.store, p.rows.shard, l)
	if marked {
		err = p.lists.blind.setTree(b, l, false)
	}
	return cmp.Or(err, b.DeleteRange(span))
}
