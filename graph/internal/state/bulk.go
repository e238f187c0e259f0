package state

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// abortStepSlots is the number of slots that one command clears when a bulk load is aborted. The
// limit counts slots instead of rows, because replicas may divide a list into different pages. A
// limit on rows would make them stop at different points.
const abortStepSlots = 4

// bulkLoader applies the steps of a bulk load. See graph.LoadPhase for the protocol.
//
// A Raft entry that changes the load's state is written to the store immediately. The loaded edges
// are added to the shard's edge totals only at the commit. Until then, derived counters treat the
// edge type as empty and do not read its lists.
type bulkLoader struct {
	rows    shardRows
	meta    *metadata
	log     *changeLog
	streams *streamSet
	lists   *listSet
	marks   *markSet
	derived *derivedCounters

	state    codec.LoadState
	ingester ingester

	// These fields describe the current entry.
	dirty      bool
	newTrees   []graph.ListKey // ingested inverse lists that have several pages
	clearing   []kv.Span       // ranges from which to delete the ingested rows
	staleCache bool            // cached pages of the edge type are out of date
}

func (bl *bulkLoader) load() error {
	err := loadRow(bl.rows, codec.LocalLoad, &bl.state, codec.DecodeLoadState)
	bl.share()
	return err
}

// share copies the load's state to bl.meta, where the other components and future views read it.
func (bl *bulkLoader) share() {
	if bl.meta.bulk = nil; bl.state.Active {
		bl.meta.bulk = new(bl.state.Load)
	}
}

// finishEntry runs at the end of each Raft entry. Committing the load and unblocking writes are
// both postponed until this point. Otherwise a later command in the same entry could read a loaded
// list before the page cache has been invalidated.
func (bl *bulkLoader) finishEntry() {
	if !bl.dirty {
		return
	}
	if bl.state.Phase == graph.LoadCommitted && bl.meta.bulk.Phase != graph.LoadCommitted {
		bl.commit()
	}
	bl.share()
}

func (bl *bulkLoader) setPhase(p graph.LoadPhase) { bl.state.Phase, bl.dirty = p, true }

// cancel ends the load without deleting its rows, because a restore is deleting all data.
func (bl *bulkLoader) cancel() {
	if bl.state.Active {
		bl.state.Active, bl.newTrees, bl.clearing = false, nil, nil
		bl.setPhase(graph.LoadAborted)
	}
}

// abortIfPartsMayBeLost aborts a load that counts no parts. It is called when the shard may have
// lost the end of its Raft log. The store can then hold ingested rows that the load's state does
// not count; see ingester. If the state counts at least one part, a resumed load overwrites those
// rows with the same input, and an abort deletes them. Otherwise their input is unknown, so the
// load cannot continue.
func (bl *bulkLoader) abortIfPartsMayBeLost() {
	if bl.state.Phase == graph.LoadIngesting && bl.state.Parts == 0 {
		bl.setPhase(graph.LoadAborting)
	}
}

func (bl *bulkLoader) apply(body []byte) (res codec.DeliverResult, err error) {
	cmd, err := codec.DecodeLoadCommand(body)
	if err != nil {
		return res, err
	}
	res.Rejected, err = bl.step(cmd)
	res.Owners, res.Detail = bl.meta.owners, codec.EncodeLoadStatus(&graph.LoadShard{
		Load: bl.state.Load, Drained: bl.streams.trimmedUpTo(bl.state.FencePos), Backfilling: len(bl.derived.backfills) > 0,
	})
	return res, err
}

// step applies a command, or returns the reason for rejecting it. A command that does not apply to
// the current phase is a duplicate and is ignored.
func (bl *bulkLoader) step(cmd *codec.LoadCommand) (rejected string, err error) {
	s := &bl.state
	switch {
	case cmd.Op == codec.LoadOpStatus:
	case bl.meta.restore.closed():
		return "a backup is being restored", nil
	case cmd.Op == codec.LoadOpCheck:
		return bl.checkTypes(cmd.Types), nil
	case cmd.Op == codec.LoadOpFence:
		return bl.fence(cmd), nil
	case cmd.Op == codec.LoadOpAbort && cmd.ID > s.ID && !s.Active:
		// The abort has arrived before the load's LoadOpFence. Record the ID, so that the shard
		// rejects that command if it arrives later.
		*s = codec.LoadState{Load: graph.Load{ID: cmd.ID}}
		bl.setPhase(graph.LoadAborted)
	case cmd.Op == codec.LoadOpIngest:
		return bl.ingest(cmd.ID, &cmd.Part)
	case cmd.ID != s.ID || !s.Active:
	case cmd.Op == codec.LoadOpStart && s.Phase == graph.LoadDraining:
		if rejected = bl.checkTypes(s.Types); rejected == "" {
			bl.derived.restartBackfills(s.Types)
			bl.setPhase(graph.LoadIngesting)
		}
	case cmd.Op == codec.LoadOpCommit && s.Phase == graph.LoadIngested:
		bl.setPhase(graph.LoadCommitted)
	case cmd.Op == codec.LoadOpAbort && s.Phase < graph.LoadAborted:
		bl.abortStep()
	case cmd.Op == codec.LoadOpRelease && s.Phase >= graph.LoadAborted:
		s.Active, bl.dirty = false, true
		if s.Parts > 0 {
			err = bl.rows.store.Flush() // After the flush, the Raft log entries with the parts can be truncated.
		}
	}
	return rejected, err
}

// checkTypes returns the reason why the edge types cannot be loaded in bulk, or "" if they can. A
// bulk load is allowed only if it has the same result as ordinary writes.
func (bl *bulkLoader) checkTypes(types []graph.EdgeType) string {
	for _, t := range types {
		def, ok := bl.meta.schema.EdgeTypeByID(t)
		switch {
		case !ok:
			return "the edge type is not in the schema"
		case def.MaxOutDegree > 0:
			return fmt.Sprintf("edge type %q has a max_out_degree, which a bulk load cannot enforce", def.Name)
		case slices.ContainsFunc(bl.lists.totals, func(x codec.Total) bool { return x.Type == t && x.Edges != [4]uint64{} }):
			if bl.meta.lineage != nil { // After a split, the totals are only upper bounds.
				return fmt.Sprintf("edge type %q is not empty, or had edges when a shard was split", def.Name)
			}
			return fmt.Sprintf("edge type %q is not empty", def.Name)
		}
		for v := range bl.marks.byVertex { // any order: one match is enough
			if v.Type == def.From || v.Type == def.To {
				return fmt.Sprintf("a vertex of a source or destination type of edge type %q is hidden or is being deleted", def.Name)
			}
		}
	}
	return ""
}

func (bl *bulkLoader) fence(cmd *codec.LoadCommand) (rejected string) {
	switch s := &bl.state; {
	case s.Active && s.ID == cmd.ID && s.Source == cmd.Source && slices.Equal(s.Types, cmd.Types):
		return ""
	case s.Active || bl.dirty:
		return "another bulk load is in progress; wait for it or run `liana import abort`"
	case cmd.ID <= s.ID:
		return "the load has already ended"
	}
	if rejected = bl.checkTypes(cmd.Types); rejected != "" {
		return rejected
	}
	bl.state = codec.LoadState{
		Load:     graph.Load{ID: cmd.ID, Active: true, Types: cmd.Types, Source: cmd.Source, Time: bl.meta.clock.Now},
		FencePos: bl.log.pos, NextSlot: bl.meta.own.First,
	}
	bl.ingester = ingester{}
	bl.setPhase(graph.LoadDraining)
	bl.share()
	return ""
}

func (bl *bulkLoader) ingest(id uint64, part *graph.LoadPart) (rejected string, err error) {
	s := &bl.state
	switch {
	case id != s.ID || s.Phase == graph.LoadAborting || s.Phase == graph.LoadAborted:
		return "the load is unknown or was aborted", nil
	case s.Parts > 0 && part.Digest != s.Digest:
		return "the part was built from different input than the earlier parts", nil
	case part.Index < s.Parts:
		return "", nil
	case s.Phase != graph.LoadIngesting || bl.meta.bulk.Phase != graph.LoadIngesting || part.Index > s.Parts:
		// bl.meta.bulk has the phase that was last written to the store. That phase must be
		// LoadIngesting too, so that the ingested rows stay hidden after a crash; see ingester.
		return fmt.Sprintf("part %d is out of order: the shard has received %d parts", part.Index, s.Parts), nil
	case slices.ContainsFunc(s.Types, bl.meta.schema.EdgeTypeDropped):
		return "the edge type has been dropped", nil
	}
	rows, totals, trees, err := bl.decodePart(part.Rows)
	if err != nil {
		return fmt.Sprintf("part %d is invalid: %v", part.Index, err), nil
	}
	s.Parts, s.Digest, s.Totals = s.Parts+1, part.Digest, totals
	bl.newTrees, bl.dirty = append(bl.newTrees, trees...), true
	if part.Last {
		s.Phase = graph.LoadIngested
	}
	return "", bl.ingester.ingest(bl.rows.store, rows)
}

func (bl *bulkLoader) commit() {
	bl.staleCache = true
	bl.lists.filter.reset()
	for _, total := range bl.state.Totals {
		if !bl.meta.schema.EdgeTypeDropped(total.Type) {
			*bl.lists.totals.Of(total.Type) = total
		}
	}
	bl.derived.restartBackfills(bl.state.Types)
	// The change log has no records of the loaded edges. Leave a gap in it, which makes watchers
	// and caches resynchronize.
	bl.log.restartAt(bl.log.pos+1, bl.meta.clock.Now)
	for slot := bl.meta.own.First; slot <= bl.meta.own.Last; slot++ {
		bl.log.touch(slot)
	}
}

func (bl *bulkLoader) abortStep() {
	s := &bl.state
	mayHaveRows := s.Parts > 0 || s.Phase == graph.LoadAborting // See abortIfPartsMayBeLost.
	bl.setPhase(graph.LoadAborted)
	if !mayHaveRows {
		return
	}
	slots := graph.ShardDescriptor{First: s.NextSlot, Last: min(s.NextSlot+abortStepSlots-1, bl.meta.own.Last)}
	bl.clearing, bl.newTrees = append(bl.clearing, codec.DataSpan(&slots)), nil
	if s.NextSlot = slots.Last + 1; s.NextSlot <= bl.meta.own.Last {
		s.Phase = graph.LoadAborting
	} else {
		bl.staleCache = true
	}
}

func (bl *bulkLoader) write(b kv.Batch) (err error) {
	if !bl.dirty {
		return nil
	}
	for _, l := range bl.newTrees {
		err = cmp.Or(err, bl.lists.blind.setTree(b, l, true))
	}
	for _, span := range bl.clearing {
		err = cmp.Or(err, bl.deleteLists(b, span))
	}
	bl.dirty, bl.newTrees, bl.clearing = false, nil, nil
	return cmp.Or(err, b.Set(bl.rows.key(codec.LocalLoad), bl.state.Encode()))
}

// deleteLists deletes the lists of the load's edge types in a span. A list may lack its head page.
func (bl *bulkLoader) deleteLists(b kv.Batch, span kv.Span) error {
	it, err := bl.rows.store.NewIter(span)
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; {
		l, page, isList := codec.ParseListKey(it.Key())
		loaded := isList && slices.Contains(bl.state.Types, l.Type)
		if !isList || len(page) == 0 {
			if loaded {
				err = b.Delete(it.Key())
			}
			ok = it.Next()
			continue
		}
		if loaded {
			err = bl.lists.deleteTree(b, l)
		}
		ok = it.SeekGE(codec.ListSpan(l).Upper)
	}
	return errors.Join(err, it.Error(), it.Close())
}
