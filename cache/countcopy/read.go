package countcopy

import (
	"context"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
)

// A read holds the state of one Lookup. Later reads reuse its memory.
type read struct {
	joiner  graph.RowJoiner
	session *graph.Token // may be nil
	results []graph.LookupResult

	// These fields describe the vertices of the shape that is being read.
	rows    []row
	records []uint32
	hits    []uint64

	seen      graph.Token // the positions of the copies that were used
	rest      remainder
	wanted    []wantedCopy
	newShapes [][]graph.Lookup
}

type row struct {
	hash     uint64
	progress *progress // nil if the slot has none within the staleness bound
	record   []uint32  // nil if the next tier must serve the row
}

// A remainder holds the rows for the next tier.
type remainder struct {
	columns []graph.Lookup
	ids     []uint64
	targets []int // the index of each row in the caller's results
	results []graph.LookupResult
}

// add adds a whole column, whose results start at the index first.
func (m *remainder) add(column *graph.Lookup, first int) {
	m.columns = append(m.columns, *column)
	for i := range column.IDs {
		m.targets = append(m.targets, first+i)
	}
}

// Lookup serves the counts among qs that have usable copies, and passes all other rows to next in one call.
func (c *Copies) Lookup(
	ctx context.Context, next Reader, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window,
	results []graph.LookupResult,
) (*graph.Token, error) {
	needsLeader := ro.Level == graph.Linearizable || ro.PreferLeader || ro.Token != nil && ro.Token.Overflow
	isTooOld := ro.MaxStaleness > 0 && ro.MaxStaleness < c.cfg.Poller.Bound()
	if needsLeader || isTooOld || !w.IsAll() || c.cfg.MaxCopies == 0 {
		return next.Lookup(ctx, ro, qs, w, results)
	}

	r := c.reads.Get().(*read)
	defer c.release(r)
	r.session, r.results = ro.Token, results
	c.readCopies(r, r.joiner.Join(qs))

	token, err := c.readRemainder(ctx, r, next, ro, qs)
	if err != nil {
		return nil, err
	}

	// The next tier has now validated the columns and the IDs.
	for _, columns := range r.newShapes {
		c.addTable(columns)
	}
	c.want(r.wanted)
	return token, nil
}

func (c *Copies) release(r *read) {
	r.joiner.Clear()
	r.session, r.results = nil, nil
	r.seen = graph.Token{Seen: r.seen.Seen[:0]}

	m := &r.rest
	clear(m.columns)
	clear(m.results)
	*m = remainder{m.columns[:0], m.ids[:0], m.targets[:0], m.results[:0]}

	clear(r.wanted)
	r.wanted, r.newShapes = r.wanted[:0], nil
	c.reads.Put(r)
}

// readCopies sets the results that copies can serve, and adds the other rows to r.rest.
func (c *Copies) readCopies(r *read, columns []graph.Lookup) {
	schema, tables := c.meta.Schema(), c.currentTables()

	for first := 0; len(columns) > 0; {
		n := 0
		for n < len(columns) && isCopyable(schema, &columns[n]) && columns[n].SameVertices(&columns[0]) {
			n++
		}

		if t := findTable(tables, columns[:n]); t != nil {
			c.readRecords(r, t, columns[0].IDs)
			r.decodeRecords(t, columns[:n], first)
		} else {
			if n > 0 {
				r.newShapes = append(r.newShapes, columns[:n])
			}

			n = max(n, 1)
			for i := range n {
				r.rest.add(&columns[i], first+i*len(columns[0].IDs))
			}
		}

		first += n * len(columns[0].IDs)
		columns = columns[n:]
	}
}

// readRecords sets r.rows to the usable records of the given vertices.
func (c *Copies) readRecords(r *read, t *table, ids []uint64) {
	r.rows = slices.Grow(r.rows[:0], len(ids))[:len(ids)]
	r.records = slices.Grow(r.records[:0], len(ids)*t.width)[:len(ids)*t.width]
	r.hits = r.hits[:0]

	// The progress is loaded before the record, which therefore includes at least what the progress says.
	oldest := time.Now().Add(-c.cfg.Poller.Bound())
	for i, id := range ids {
		hash := t.vertex(id).Hash()
		r.rows[i] = row{hash: hash, progress: c.progressSince(graph.SlotOfHash(hash), oldest)}
	}

	// Most records are not in the CPU's cache. In a short loop, the CPU waits for many of them at once.
	for i := range r.rows {
		if records := t.records[partitionOf(r.rows[i].hash)].Load(); records != nil {
			records.prefetch(r.rows[i].hash)
		}
	}

	absent := 0
	for i := range r.rows {
		row := &r.rows[i]
		records, cell := t.find(row.hash)
		if records == nil {
			absent++
			if row.progress != nil { // The loads of other shards must not wait for one that does not respond.
				r.wanted = append(r.wanted, wantedCopy{t, ids[i]})
			}
			continue
		}
		records.markRead(cell)

		slot := graph.SlotOfHash(row.hash)
		record := r.records[i*t.width:][:t.width]
		isFresh := row.progress != nil && r.session.Requirement(slot, slot).MetAt(row.progress.Through)
		if isFresh && records.read(cell, record) {
			row.record = record
			r.hits = append(r.hits, ids[i])
			c.observe(r, slot)
		}
	}

	c.stats.Hits.Add(int64(len(r.hits)))
	if misses := len(ids) - len(r.hits); misses > 0 {
		c.stats.Absent.Add(int64(absent))
		c.stats.Stale.Add(int64(misses - absent))
	}
	if c.cfg.HotKeys != nil {
		c.cfg.HotKeys.TouchCounts(t.vertexType, r.hits)
	}
}

// observe adds a slot whose copy was read to the token. Like storage, it lets the token overflow as soon as the session
// would ignore its positions, as it does for a typical feed page.
func (c *Copies) observe(r *read, slot graph.Slot) {
	if r.seen.Overflow {
		return
	}

	r.seen.Observe(slot, graph.Position(c.changed[slot].Load()))
	if len(r.seen.Seen) > graph.SessionSlots && r.session != nil && len(r.session.Pending) == 0 {
		r.seen.Overflow = true
	}
}

// decodeRecords sets the results of r.rows, which start at the index first. It adds the other rows to r.rest.
func (r *read) decodeRecords(t *table, columns []graph.Lookup, first int) {
	m := &r.rest
	for n, q := range columns {
		var labels []byte
		if q.Kind == graph.LookupTopLabels {
			labels = make([]byte, 0, len(r.hits)*typicalLabelsBytes)
		}

		start := len(m.ids)
		for i := range r.rows {
			target := first + n*len(r.rows) + i
			record := r.rows[i].record
			if record == nil || !t.columns[n].decode(record, &r.results[target], &labels) {
				m.ids = append(m.ids, q.IDs[i])
				m.targets = append(m.targets, target)
			}
		}

		if len(m.ids) > start {
			q.IDs = m.ids[start:]
			m.columns = append(m.columns, q)
		}
	}
}

// readRemainder reads r.rest from next, and returns the token of the whole read. qs is the whole batch.
func (c *Copies) readRemainder(
	ctx context.Context, r *read, next Reader, ro graph.ReadOptions, qs []graph.Lookup,
) (*graph.Token, error) {
	m := &r.rest
	if len(m.targets) == graph.CountRows(qs) {
		return next.Lookup(ctx, ro, qs, graph.AllTime(), r.results)
	}

	var token *graph.Token
	if len(m.targets) == 0 {
		c.stats.Pages.Add(1)
	} else {
		m.results = append(m.results, make([]graph.LookupResult, len(m.targets))...)

		var err error
		if token, err = next.Lookup(ctx, ro, m.columns, graph.AllTime(), m.results); err != nil {
			return nil, err
		}
		for i, target := range m.targets {
			r.results[target] = m.results[i]
		}
	}

	if token == nil {
		token = new(graph.Token)
	}
	if r.seen.Overflow {
		token.Overflow = true // The positions of such a token are redundant.
	} else {
		token.Merge(&r.seen)
	}
	return token, nil
}
