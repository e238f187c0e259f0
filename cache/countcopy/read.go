package countcopy

import (
	"context"
	"slices"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
)

// A read holds the state of one Lookup. Later reads reuse its memory.
type read struct {
	cache.PartialRead
	session *graph.Token // may be nil
	results []graph.LookupResult

	// These fields describe the vertices of the shape that is being read.
	rows    []row
	records []uint32
	hits    []uint64

	wanted []wantedCopy
}

type row struct {
	hash   uint64
	round  *cache.Round // nil if the slot has none within the staleness bound
	record []uint32     // nil if the next tier must serve the row
}

// Lookup serves the counts among qs that have usable copies, and passes all other rows to next in one call.
func (c *Copies) Lookup(
	ctx context.Context, next cache.LookupReader, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window,
	results []graph.LookupResult,
) (*graph.Token, error) {
	isTooOld := ro.MaxStaleness > 0 && ro.MaxStaleness < c.cfg.Follower.Bound()
	if ro.NeedsLeader() || ro.PreferLeader || isTooOld || !w.IsAll() || c.cfg.MaxCopies == 0 {
		return next.Lookup(ctx, ro, qs, w, results)
	}

	r := c.reads.Get().(*read)
	defer c.release(r)
	r.session, r.results = ro.Token, results
	r.Start(qs)
	c.readCopies(r)

	token, err := r.Finish(ctx, next, ro, qs, w, results)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(r.Done, false) {
		c.stats.Pages.Add(1)
	}

	// The next tier has now validated the columns and the IDs.
	c.want(r.wanted)
	return token, nil
}

func (c *Copies) release(r *read) {
	r.Clear()
	r.session, r.results = nil, nil

	clear(r.wanted)
	r.wanted = r.wanted[:0]
	c.reads.Put(r)
}

// readCopies sets the results that copies can serve.
func (c *Copies) readCopies(r *read) {
	schema := c.meta.Schema()
	columns := r.Columns
	for first := 0; len(columns) > 0; {
		n := 0
		for n < len(columns) && isCopyable(schema, &columns[n]) && columns[n].SameVertices(&columns[0]) {
			n++
		}

		if t := c.tableFor(columns[:n]); t != nil {
			c.readRecords(r, t, columns[0].IDs)
			r.decodeRecords(t, first)
		}

		n = max(n, 1) // A column that cannot have copies is left to the next tier.
		first += n * len(columns[0].IDs)
		columns = columns[n:]
	}
}

// readRecords sets r.rows to the usable records of the given vertices.
func (c *Copies) readRecords(r *read, t *table, ids []uint64) {
	r.rows = slices.Grow(r.rows[:0], len(ids))[:len(ids)]
	r.records = slices.Grow(r.records[:0], len(ids)*t.width)[:len(ids)*t.width]
	r.hits = r.hits[:0]

	// The round is loaded before the record, which therefore includes at least the changes of that round.
	now := c.cfg.Follower.Now()
	for i, id := range ids {
		hash := t.vertex(id).Hash()
		r.rows[i] = row{hash: hash, round: c.freshRound(graph.SlotOfHash(hash), now)}
	}

	// Most records are not in the CPU's cache. In a short loop, the CPU waits for many of them at once.
	for i := range r.rows {
		hash := r.rows[i].hash
		t.records[partitionOf(hash)].Load().prefetch(hash)
	}

	absent := 0
	for i := range r.rows {
		row := &r.rows[i]
		records, cell := t.find(row.hash)
		if records == nil {
			absent++
			r.wanted = append(r.wanted, wantedCopy{t, ids[i]})
			continue
		}
		records.markRead(cell)

		slot := graph.SlotOfHash(row.hash)
		record := r.records[i*t.width:][:t.width]
		isFresh := row.round != nil && r.session.Requirement(slot, slot).MetAt(row.round.Through)
		if isFresh && records.read(cell, record) {
			row.record = record
			r.hits = append(r.hits, ids[i])
			r.Observe(r.session, slot, c.changed[slot].Load())
		}
	}

	c.stats.Hits.Add(int64(len(r.hits)))
	if misses := len(ids) - len(r.hits); misses > 0 {
		c.stats.Absent.Add(uint64(absent))
		c.stats.Stale.Add(uint64(misses - absent))
	}
	if c.cfg.HotKeys != nil {
		c.cfg.HotKeys.TouchCounts(t.vertexType, r.hits)
	}
}

// decodeRecords sets the results of r.rows, which start at the index first.
func (r *read) decodeRecords(t *table, first int) {
	for n := range t.columns {
		column := &t.columns[n]
		var labels []byte
		if column.lookup.Kind == graph.LookupTopLabels {
			labels = make([]byte, 0, len(r.hits)*typicalLabelsBytes)
		}

		for i := range r.rows {
			if record := r.rows[i].record; record != nil {
				result := first + n*len(r.rows) + i
				r.Done[result] = column.decode(record, &r.results[result], &labels)
			}
		}
	}
}
