package state

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// bulkLoader is the uploadTarget of bulk loads. See graph.UploadLoad.
//
// The loaded edges are added to the shard's edge totals only at the commit. Until then, derived
// counters treat the edge type as empty and do not read its lists.
type bulkLoader struct {
	upload
	meta     *metadata
	log      *changeLog
	lists    *listSet
	marks    *markSet
	ids      *dictionary
	derived  *derivedCounters
	counters *counterSet

	// These fields describe the current entry.
	clearing   []kv.Span // ranges from which to delete the ingested rows
	staleCache bool      // cached pages of the edge type are out of date
	released   bool      // the expiry queues must be reopened, so that they include the loaded edges
}

func (bl *bulkLoader) load() error {
	err := loadRow(bl.rows, codec.LocalLoad, &bl.UploadState, codec.DecodeUploadState)
	bl.meta.bulk = bl.shared()
	return err
}

// finishEntry runs at the end of each Raft entry. Committing the load and unblocking writes are
// both postponed until this point. Otherwise a later command in the same entry could read a loaded
// list before the page cache has been invalidated.
func (bl *bulkLoader) finishEntry() {
	if !bl.dirty {
		return
	}
	if bl.Phase == graph.UploadCommitted && bl.meta.bulk.Phase != graph.UploadCommitted {
		bl.finishCommit()
	}
	bl.released = !bl.Active
	bl.meta.bulk = bl.shared()
}

// abortIfPartsMayBeLost aborts a load that counts no parts. It is called when the shard may have
// lost the end of its Raft log. The store can then hold ingested rows that the load's state does
// not count; see ingester. If the state counts at least one part, a resumed load overwrites those
// rows with the same input, and an abort deletes them. Otherwise their input is unknown, so the
// load cannot continue.
func (bl *bulkLoader) abortIfPartsMayBeLost() {
	if bl.Phase == graph.UploadStaging && bl.Parts == 0 {
		bl.setPhase(graph.UploadAborting)
	}
}

// check also rejects a type that has tombstones, because the loaded edges are not compared with them.
// The lock keeps new ones from being written during the load.
func (bl *bulkLoader) check(cmd *codec.UploadCommand) (rejected string, err error) {
	if rejected = bl.checkTypes(cmd.Types); rejected != "" {
		return rejected, nil
	}

	for _, t := range cmd.Types {
		def, _ := bl.meta.schema.EdgeTypeByID(t)
		if rejected, err := bl.checkMarks(def); rejected != "" || err != nil {
			return rejected, err
		}

		var prefixes [][]byte
		for slot := bl.meta.own.First; def.ConflictWindow > 0 && slot <= bl.meta.own.Last; slot++ {
			prefixes = append(prefixes, codec.TombstonePrefix(uint16(slot), t))
		}

		found, err := bl.counters.state.HasRows(prefixes)
		if err != nil {
			return "", err
		}
		if found {
			return fmt.Sprintf("edge type %q remembers deletes, which a bulk load could undo", def.Name), nil
		}
	}

	return "", nil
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
		case slices.ContainsFunc(bl.lists.totals, func(x codec.EdgeCount) bool {
			return x.Type == t && x.Edges != [4]uint64{}
		}):
			if bl.meta.lineage != nil { // After a split, the totals are only upper bounds.
				return fmt.Sprintf("edge type %q is not empty, or had edges when a shard was split", def.Name)
			}
			return fmt.Sprintf("edge type %q is not empty", def.Name)
		}
	}

	return ""
}

// checkMarks returns the reason why a vertex prevents a load of def, or "" if none does. A load can neither reject
// nor hide the edges of a vertex.
func (bl *bulkLoader) checkMarks(def *graph.EdgeTypeDef) (rejected string, err error) {
	var marked []graph.Vertex
	for v := range bl.marks.byVertex { // any order: only the least is used
		if v.Type == def.From || v.Type == def.To {
			marked = append(marked, v)
		}
	}
	if len(marked) == 0 {
		return "", nil
	}

	v := slices.MinFunc(marked, compareVertices)
	id := strconv.FormatUint(v.ID, 10)
	if bl.meta.schema.StringIDs(v.Type) {
		text, err := bl.ids.stringID(v)
		if err != nil {
			return "", err
		}
		id = strconv.Quote(text)
	}
	name := bl.meta.schema.VertexTypeName(v.Type) + ":" + id

	if !bl.marks.state(v).HidesEdges() {
		return fmt.Sprintf("%s has a running job and may have %s edges; wait until `liana jobs` lists none",
			name, def.Name), nil
	}
	return fmt.Sprintf("%s is hidden and may have %s edges; "+
		"omit the edges of hidden vertices with --mode online --policy skip", name, def.Name), nil
}

// begin locks the shard for the load.
func (bl *bulkLoader) begin(cmd *codec.UploadCommand) (rejected string) {
	if bl.Active || bl.dirty {
		return "another bulk load is in progress; wait for it or run `liana import abort`"
	}
	bl.reset(cmd, graph.UploadWaiting, bl.meta.clock.Now)
	bl.Load = codec.LoadProgress{LockPosition: bl.log.pos}
	bl.meta.bulk = bl.shared()
	return ""
}

// start ends the waiting phase, unless an update that has arrived meanwhile prevents the load.
func (bl *bulkLoader) start() (rejected string, err error) {
	if rejected, err = bl.check(&codec.UploadCommand{Types: bl.Types}); rejected == "" {
		bl.derived.restartBackfills(bl.Types)
		bl.setPhase(graph.UploadStaging)
	}
	return rejected, err
}

func (bl *bulkLoader) stage(content []byte) (rejected string, err error) {
	// bl.meta.bulk has the phase that was last written to the store. That phase must hide the ingested
	// rows after a crash; see ingester.
	if bl.meta.bulk.Phase != graph.UploadStaging {
		return "the load has not started yet", nil
	}
	if slices.ContainsFunc(bl.Types, bl.meta.schema.EdgeTypeDropped) {
		return "the edge type has been dropped", nil
	}
	rows, totals, err := bl.decodePart(content)
	if err != nil {
		return err.Error(), nil
	}
	bl.Load.Totals = totals
	return "", bl.ingester.ingest(bl.rows.store, rows)
}

// commit leaves the work to finishEntry.
func (bl *bulkLoader) commit() error {
	bl.setPhase(graph.UploadCommitted)
	return nil
}

func (bl *bulkLoader) finishCommit() {
	bl.staleCache = true
	bl.lists.filter.Reset()
	for _, total := range bl.Load.Totals {
		if !bl.meta.schema.EdgeTypeDropped(total.Type) {
			*bl.lists.totals.Of(total.Type) = total
		}
	}
	bl.derived.restartBackfills(bl.Types)
	bl.log.leaveGap(bl.meta.own, bl.meta.clock.Now) // The change log has no records of the loaded edges.
}

// abort leaves the staged rows to discard.
func (bl *bulkLoader) abort() {
	switch {
	case bl.Phase == graph.UploadAborting: // There may be rows even without parts; see abortIfPartsMayBeLost.
	case bl.Parts > 0:
		bl.setPhase(graph.UploadAborting)
	default:
		bl.setPhase(graph.UploadAborted)
	}
}

// discard deletes the staged rows before the given key, and ignores a step that it has already taken.
//
// The staged rows lie between those of other types, so a step must also limit the rows that it passes over.
// Replicas cannot agree on that number, because they differ in their pages and in what they have written. The
// leader therefore chooses the key; see View.NextDiscard.
func (bl *bulkLoader) discard(until []byte) {
	span := codec.DataSpan(bl.meta.own)
	if len(bl.NextDiscard) > 0 {
		span.Lower = bl.NextDiscard
	}
	if bytes.Compare(until, span.Lower) <= 0 {
		return
	}
	if bytes.Compare(until, span.Upper) < 0 {
		span.Upper = bytes.Clone(until)
	} else {
		bl.setPhase(graph.UploadAborted)
		bl.staleCache = true
	}
	bl.NextDiscard = span.Upper
	bl.clearing = append(bl.clearing, span)
	bl.dirty = true
}

func (bl *bulkLoader) write(b kv.Batch) error {
	if !bl.dirty {
		return nil
	}
	for _, span := range bl.clearing {
		if err := bl.deleteLists(b, span); err != nil {
			return err
		}
	}
	bl.dirty = false
	bl.clearing = nil
	return b.Set(bl.rows.key(codec.LocalLoad), bl.Encode())
}

// deleteLists deletes the lists and expiry entries of the load's edge types in a span. A list may lack its
// head page.
func (bl *bulkLoader) deleteLists(b kv.Batch, span kv.Span) error {
	it, err := bl.rows.store.NewIter(span)
	if err != nil {
		return err
	}

	for ok := it.First(); ok && err == nil; {
		l, page, isList := codec.ParseListKey(it.Key())
		loaded := isList && slices.Contains(bl.Types, l.Type)
		if x, isExpiry := codec.ParseEdgeExpiryKey(it.Key()); isExpiry {
			loaded = slices.Contains(bl.Types, x.List.Type)
		}

		if !isList || len(page) == 0 {
			if loaded {
				err = b.Delete(it.Key())
			}
			ok = it.Next()
			continue
		}

		if loaded {
			err = b.DeleteRange(codec.ListSpan(l))
		}
		ok = it.SeekGE(codec.ListSpan(l).Upper)
	}

	return errors.Join(err, it.Error(), it.Close())
}
