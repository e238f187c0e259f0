package state

import (
	"bytes"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// purger deletes the rows of types that have been dropped from the schema.
//
// Once a shard applies the new schema, it never reads or writes those rows again. Each shard can
// therefore delete its own rows without logging changes or notifying other shards. The leader finds
// the rows and lists their keys in CmdPurge commands. All replicas thus delete the same data,
// regardless of how they batch entries or divide lists into pages.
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

// split returns the purger for the new shard in a split. The split does not change any keys, so
// both shards can resume the purge from the parent's cursor.
func (p *purger) split(child shardRows) *purger {
	return &purger{rows: child, running: p.running, dirty: true}
}

// start starts or restarts the purge from the shard's first key if any type was dropped after the
// given schema version.
func (p *purger) start(since uint64) {
	schema := p.meta.schema
	if len(schema.DroppedSince(since)) == 0 || p.meta.own == nil {
		return
	}
	p.lists.totals = slices.DeleteFunc(p.lists.totals,
		func(t codec.EdgeCount) bool { return schema.EdgeTypeDropped(t.Type) })
	if p.running != nil {
		since = min(since, p.running.Since)
	}
	p.set(&codec.Purge{Job: uint64(p.log.reserve()), Since: since})
}

// applyStep deletes the rows listed in one purge command. It ignores the command as a duplicate
// unless the command starts where the previous one ended.
func (p *purger) applyStep(step codec.PurgeStep) error {
	if p.running == nil || p.running.Job != step.Job || !bytes.Equal(p.running.Next, step.From) {
		return nil
	}

	if err := p.counters.applyTrimPeriods(step.Keys); err != nil {
		return err
	}

	for _, key := range step.Keys {
		// Skip keys that this shard no longer owns. It may have been split after the command was proposed.
		if v, ok := codec.VertexOfKey(key); ok && p.meta.serves(graph.SlotOf(v)) {
			if err := p.purgeRow(v, key); err != nil {
				return err
			}
		} else if x, ok := codec.ParseEdgeExpiryKey(key); ok && p.meta.serves(graph.Slot(x.Slot())) {
			p.counters.edgeQueues.remove(x)
		} else if c, ok := codec.ParseReceiptKey(key); ok && p.meta.serves(c.Slot()) {
			remove := counter.Edit{Ref: counter.Ref{Slot: uint16(c.Slot()), Row: key}, Kind: counter.Remove}
			if _, err := p.counters.state.Edit(remove, p.meta.clock.Now); err != nil {
				return err
			}
		} else if c, ok := codec.ParseExcessKey(key); ok && p.meta.serves(c.Slot()) {
			if err := p.counters.state.PutRow(codec.ExcessRef(&c), nil); err != nil {
				return err
			}
		}
	}

	if bytes.Compare(step.To, codec.DataSpan(p.meta.own).Upper) >= 0 {
		for _, dropped := range p.meta.schema.DroppedSince(p.running.Since) {
			p.log.reportFinished(graph.FinishedJob{Kind: graph.JobPurge, Description: dropped}, p.meta.clock.Now)
		}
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
			remove := counter.Edit{
				Ref:  codec.CounterRowRef(&graph.CounterRef{Vertex: v, Metric: m}),
				Kind: counter.Remove,
			}
			if _, err := p.counters.state.Edit(remove, p.meta.clock.Now); err != nil {
				return err
			}
		}
	case isList && schema.EdgeTypeDropped(l.Type):
		p.lists.discard(l) // A replica that replays its log may have unwritten changes.
		p.deletes = append(p.deletes, bytes.Clone(key))
	case !schema.VertexTypeDropped(v.Type):
	case isMark:
		p.marks.set(v, codec.Mark{})
	default:
		p.deletes = append(p.deletes, bytes.Clone(key))
	}

	return nil
}

// write adds the purge's deletions and progress to b. Call it after the other components have
// written to b, so that they cannot recreate a deleted row.
func (p *purger) write(b kv.Batch) (err error) {
	if !p.dirty {
		return nil
	}

	// Remove duplicates. A key can be queued for deletion twice if the purge restarted during this batch.
	slices.SortFunc(p.deletes, bytes.Compare)
	for _, key := range slices.CompactFunc(p.deletes, bytes.Equal) {
		if l, _, isList := codec.ParseListKey(key); isList {
			err = p.deleteList(b, l)
		} else {
			err = b.Delete(key)
		}
		if err != nil {
			return err
		}
	}
	p.deletes = nil
	p.dirty = false

	if p.running == nil {
		return b.Delete(p.rows.key(codec.LocalPurge))
	}
	return b.Set(p.rows.key(codec.LocalPurge), p.running.Encode())
}

// deleteList deletes all pages of a list. It uses a range deletion only if the list has several
// pages, because range tombstones slow down reads. The pages can stay in the cache until they are
// evicted, because readers cannot open a list of a dropped type.
func (p *purger) deleteList(b kv.Batch, l graph.ListKey) error {
	span := codec.ListSpan(l)
	it, err := p.rows.store.NewIter(span)
	if err != nil {
		return err
	}
	defer it.Close()

	if isTree := it.First() && it.Next(); isTree {
		return b.DeleteRange(span)
	}
	if err := it.Error(); err != nil {
		return err
	}
	return b.Delete(span.Lower)
}
