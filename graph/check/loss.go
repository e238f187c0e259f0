package check

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
)

// maxLostEdges limits the memory of a repair from the change logs.
const maxLostEdges = 1 << 21

// A LogPage is a part of a shard's change log.
type LogPage struct {
	Rows    [][]byte
	Through graph.Position // the next page starts after this position
	// Trimmed reports that the first of the requested changes are missing.
	Trimmed bool
}

// ReadLog implements [Source]. Unlike a watcher, it can read the changes from before a recovery.
func (c *Checker) ReadLog(ctx context.Context, shard uint32, after graph.Position) (*LogPage, error) {
	page := new(LogPage)
	return page, c.withView(shard, func(v *view.View) (err error) {
		// The changes from before a split are in the parent's log, which the caller reads too.
		startsAtSplit := v.Origin != nil && v.ChangesKept == v.Origin.Base
		page.Trimmed = after < v.ChangesKept && !startsAtSplit

		page.Rows, page.Through, err = v.ChangeRows(ctx, max(after, v.ChangesKept))
		return err
	})
}

// A loss holds what the change logs say about the outbox records that recoveries have lost at one end.
type loss struct {
	cmp     *Comparison
	shards  map[uint32]*Observation
	windows map[uint32]window // by shard

	// edges holds the edges that may be wrong, as visible ones. The value is true if both copies may be wrong in the
	// same way, because a request for the edge, or the job that has hidden it, may be lost.
	edges    map[graph.EdgeName]bool
	erasures map[graph.EdgeName][]codec.Erasure
	deltas   map[graph.CounterRef]graph.Sum // what derived counters lack
	// incomplete says why more than that may be wrong, or is empty.
	incomplete string
}

// A window holds the positions of a change log in (after, through].
type window struct{ after, through graph.Position }

// readLoss reads the parts of the change logs that the shards' recoveries have affected.
func readLoss(ctx context.Context, c *Comparison, shards map[uint32]*Observation) (*loss, error) {
	l := &loss{
		cmp:      c,
		shards:   shards,
		windows:  map[uint32]window{},
		edges:    map[graph.EdgeName]bool{},
		erasures: map[graph.EdgeName][]codec.Erasure{},
		deltas:   map[graph.CounterRef]graph.Sum{},
	}

	// Reading a log can extend the window of a shard that was split from it, which has a higher ID.
	l.findWindows()
	for _, id := range slices.Sorted(slices.Values(c.Shards)) {
		if w, ok := l.windows[id]; ok {
			if err := l.readLog(ctx, id, w); err != nil {
				return nil, err
			}
		}
	}
	return l, nil
}

func (l *loss) markIncomplete(format string, args ...any) {
	l.incomplete = cmp.Or(l.incomplete, fmt.Sprintf(format, args...))
}

// findWindows selects the part of each log that may have the surviving end of a lost record. It uses no clock:
//
//   - A record that its receiver has skipped is in the sender's log, at the record's own position.
//   - A record that its sender has lost is in the receiver's log. The receiver applied it after everything that the
//     sender still has from the receiver, and before it noticed the recovery.
//   - A record that its receiver has taken for a duplicate is among the sender's last ones before the recovery.
//   - An edge whose destination has lost its string ID can arrive after the recovery, from the sender's outbox.
func (l *loss) findWindows() {
	hasStringIDs := slices.ContainsFunc(l.cmp.Schema.VertexTypes(), func(d *graph.VertexTypeDef) bool {
		return d.StringIDs
	})

	for _, id := range l.cmp.Shards {
		r := &l.shards[id].Recoveries
		if r.Loss.FirstLost != 0 {
			through := graph.Position(r.Incident)
			if hasStringIDs {
				through = l.shards[id].Position
			}
			l.extend(id, r.Loss.FirstLost-1, through)
		}
		if l.shards[id].NeedsCheck() {
			l.markIncomplete("shard %d was split, or has had another incident before its repair ended", id)
		}

		for _, skip := range r.Loss.Skipped {
			if l.shards[skip.From] == nil {
				l.markIncomplete("shard %d has lost changes from shard %d, which no longer exists", id, skip.From)
				continue
			}
			// The change of a hidden edge is logged one position after its outbox record.
			l.extend(skip.From, skip.Cursor, skip.To+1)
		}

		for _, received := range r.Loss.Received {
			sender := l.lossOf(received.Shard)
			if sender.FirstLost == 0 || received.Position/codec.RecoveryGap != sender.FirstLost/codec.RecoveryGap {
				l.markIncomplete("shards %d and %d know of different recoveries", id, received.Shard)
			}
			if sender.FirstLost != 0 && received.Position >= sender.FirstLost {
				l.extend(id, cursorOf(sender.Cursors, id), graph.Position(r.Incident))
			}
		}
	}
}

// extend makes the window of a shard include (after, through].
func (l *loss) extend(shard uint32, after, through graph.Position) {
	if old, ok := l.windows[shard]; ok {
		after = min(after, old.after)
		through = max(through, old.through)
	}
	l.windows[shard] = window{after, through}
}

func (l *loss) lossOf(shard uint32) codec.Loss {
	if obs := l.shards[shard]; obs != nil {
		return obs.Recoveries.Loss
	}
	return codec.Loss{}
}

func cursorOf(cursors []codec.StreamPosition, shard uint32) graph.Position {
	for _, c := range cursors {
		if c.Shard == shard {
			return c.Position
		}
	}
	return 0
}

// readLog reads a window of a shard's log. It continues to the end of the log, where an edge may have been added again.
func (l *loss) readLog(ctx context.Context, shard uint32, w window) error {
	r := logReader{loss: l, shard: shard, window: w, inverses: map[graph.Vertex]map[graph.EdgeName]int64{}}
	for after := w.after; after < l.shards[shard].Position; {
		page, err := l.cmp.Source.ReadLog(ctx, shard, after)
		if err != nil {
			return err
		}
		if page.Through <= after {
			return fmt.Errorf("shard %d: %w", shard, graph.ErrReplicaBehind)
		}
		if page.Trimmed {
			l.markIncomplete("the loss is older than the change log of shard %d", shard)
		}

		for _, row := range page.Rows {
			if err := r.addRow(row, after); err != nil {
				return fmt.Errorf("the change log of shard %d: %w", shard, err)
			}
		}
		after = page.Through
	}
	return nil
}

// corrections returns the deltas that are not zero, in the order that codec.Corrections requires.
func (l *loss) corrections() (all []codec.Correction) {
	for _, counter := range slices.SortedFunc(maps.Keys(l.deltas), codec.CompareCounters) {
		if delta := l.deltas[counter].AtLevel(l.cmp.FeatureLevel); !delta.IsZero() {
			all = append(all, codec.Correction{Counter: counter, Delta: delta.Value, Wraps: delta.Wraps})
		}
	}
	return all
}

// A logReader adds the records of one shard's log to a loss.
type logReader struct {
	*loss
	shard  uint32
	window window
	// inverses holds the inverse edges of each vertex that have changed within the window, with their latest times.
	inverses map[graph.Vertex]map[graph.EdgeName]int64
}

func (r *logReader) addRow(row []byte, after graph.Position) error {
	in := codec.ReadRow(row)
	for in.Next() {
		if in.Rec.Position <= after {
			continue
		}
		if err := r.add(&in.Rec, in.CommitTime); err != nil {
			return err
		}
	}
	return in.Err()
}

func (r *logReader) add(rec *codec.Record, commitTime int64) error {
	switch {
	case rec.Kind == codec.RecDerived:
		r.addDelta(rec)
		return nil
	case rec.Kind == codec.RecJobEnded:
		return r.addErasures(rec, commitTime)
	case rec.Kind == codec.RecSplit: // An edge that was erased before the split may have been added again after it.
		r.extend(rec.SplitChild(), rec.Position, rec.Position)
		return nil
	case !rec.Kind.NamesEdge() || r.cmp.Schema.EdgeTypeDropped(rec.List.Type):
		return nil
	}

	def, ok := r.cmp.Schema.EdgeTypeByID(rec.List.Type)
	if !ok {
		return fmt.Errorf("edge type %d is not in this node's schema yet", rec.List.Type)
	}

	name := graph.EdgeName{Type: def.ID, Src: rec.List.Vertex.ID, Dst: rec.Neighbor}
	isMirror := def.Symmetric && name.Src > name.Dst
	isInverse := rec.List.Dir == graph.In || isMirror
	if isInverse {
		name.Src, name.Dst = name.Dst, name.Src
	}

	// This version of the edge is newer than the erasures, even if it has an old time.
	isStored := rec.Kind == codec.RecAdd || rec.Kind == codec.RecUpdate || rec.Kind == codec.RecStoreHidden
	if isInverse && isStored && len(r.erasures[name]) > 0 {
		r.erasures[name] = withoutTime(r.erasures[name], rec.Time)
	}

	if rec.Position > r.window.through {
		return nil
	}
	if len(r.edges) >= maxLostEdges {
		r.markIncomplete("more than %d edges may be wrong", maxLostEdges)
		return nil
	}
	r.edges[name] = r.edges[name] || rec.Kind.IsRequest() || rec.Kind.HidesEdge()

	// A request for any time could delete a newer edge. Its job is either running or has logged its end.
	switch isDelete := rec.Kind == codec.RecRequestDelete; {
	case isDelete && rec.Bits == codec.DeleteAtTime:
		r.addErasure(codec.Erasure{Edge: name, Since: rec.Time, Until: rec.Time})
	case isDelete && rec.Bits == codec.DeleteUpToTime:
		r.addErasure(codec.Erasure{Edge: name, Until: rec.Time})
	case isInverse:
		if r.inverses[rec.List.Vertex] == nil {
			r.inverses[rec.List.Vertex] = map[graph.EdgeName]int64{}
		}
		times := r.inverses[rec.List.Vertex]
		times[name] = max(times[name], rec.Time)
	}
	return nil
}

func (r *logReader) addErasure(e codec.Erasure) { r.erasures[e.Edge] = append(r.erasures[e.Edge], e) }

// withoutTime returns erasures that cover the same times, except for one.
func withoutTime(erasures []codec.Erasure, time int64) (rest []codec.Erasure) {
	for _, e := range erasures {
		if e.Since < time {
			rest = append(rest, codec.Erasure{Edge: e.Edge, Since: e.Since, Until: min(e.Until, time-1)})
		}
		if e.Until > time {
			rest = append(rest, codec.Erasure{Edge: e.Edge, Since: max(e.Since, time+1), Until: e.Until})
		}
	}
	return rest
}

// addErasures handles the end of a job. No edge that the job covers may return, whichever change has removed it.
func (r *logReader) addErasures(end *codec.Record, commitTime int64) error {
	mark, err := codec.DecodeMark(end.Props)
	if err != nil {
		return err
	}

	for name, time := range r.inverses[end.List.Vertex] { // any order: the edges are independent
		// The forward copy may be an earlier version of the edge, and a client's clock may have been ahead.
		e := codec.Erasure{Edge: name, Until: max(time, commitTime)}

		if mark.Clearing() {
			c := mark.Clear
			def, _ := r.cmp.Schema.EdgeTypeByID(name.Type)
			coversInverses := c.Dir == graph.In || def.Symmetric
			if !def.HasVariant(c.Type) || !coversInverses {
				continue
			}
			e.Since = c.Since
			e.Until = min(e.Until, c.Until-1)
		}
		r.addErasure(e)
	}
	return nil
}

// addDelta handles a change of a derived counter that the shard has sent or received.
func (r *logReader) addDelta(rec *codec.Record) {
	counter := rec.Counter()

	// If both shards have the same record at an uncertain position, these two cases cancel each other.
	if from := rec.Source; from.Position != 0 {
		if r.isUncertain(from.Shard, from.Position) {
			r.deltas[counter] = r.deltas[counter].Minus(rec.DerivedDelta())
		}
		return
	}

	wasSkipped := func(s codec.Skip) bool {
		return s.From == r.shard && rec.Position > s.Cursor && rec.Position <= s.To
	}
	skipped := r.lossOf(r.cmp.ShardOf(counter.Slot())).Skipped
	if r.isUncertain(r.shard, rec.Position) || slices.ContainsFunc(skipped, wasSkipped) {
		r.deltas[counter] = r.deltas[counter].Plus(rec.DerivedDelta())
	}
}

// isUncertain reports whether a recovered shard and its receivers may have different records at a position.
func (l *loss) isUncertain(shard uint32, pos graph.Position) bool {
	first := l.lossOf(shard).FirstLost
	return first != 0 && pos >= first && pos < first+codec.RecoveryGap
}
