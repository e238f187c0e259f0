package countcopy

import (
	"context"
	"slices"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
)

// A read holds the state of one Lookup. Later reads reuse its memory.
type read struct {
	cache.PartialRead
	session *graph.Token // may be nil
	results []graph.LookupResult

	// These fields describe the columns that are being read together.
	reader store.CountReader
	rows   []store.CountRow
	hits   []uint64

	// These fields hold what the table lacks.
	wantedColumns  []graph.Lookup
	wantedVertices []graph.Vertex
}

// Lookup serves the counts among qs that the table has, and passes all other rows to next in one call.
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
	clear(results)
	r.session, r.results = ro.Token, results
	r.Start(qs)
	c.readTable(r)

	token, err := r.Finish(ctx, next, ro, qs, w, results)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(r.Done, false) {
		c.stats.Pages.Add(1)
	}

	// The next tier has now validated the columns and the IDs.
	if !c.isFull.Load() {
		offer(c.wantedColumns, r.wantedColumns)
		offer(c.wantedVertices, r.wantedVertices)
	}
	return token, nil
}

func (c *Copies) release(r *read) {
	r.Clear()
	r.session, r.results = nil, nil

	r.wantedColumns, r.wantedVertices = r.wantedColumns[:0], r.wantedVertices[:0]
	c.reads.Put(r)
}

// readTable sets the results that the table can serve.
func (c *Copies) readTable(r *read) {
	columns := r.Columns
	for first := 0; len(columns) > 0; {
		n := r.reader.Plan(c.cfg.Table, columns)
		if n > 0 {
			c.setRows(r, &columns[0])
			r.reader.Read(c.cfg.Table, columns[0].IDs, r.rows, r.results[first:], r.Done[first:])
			c.finishRows(r, columns[:n])
		}

		n = max(n, 1) // A column that cannot have copies is left to the next tier.
		first += n * len(columns[0].IDs)
		columns = columns[n:]
	}
}

// setRows decides which vertices of a column the table may serve. It loads each round before the counts are read, so
// those include at least the changes of that round.
func (c *Copies) setRows(r *read, column *graph.Lookup) {
	r.rows = slices.Grow(r.rows[:0], len(column.IDs))[:len(column.IDs)]
	now := c.cfg.Follower.Now()
	for i, id := range column.IDs {
		row := &r.rows[i]
		*row = store.CountRow{Hash: graph.Vertex{Type: column.List.Vertex.Type, ID: id}.Hash()}

		slot := graph.SlotOfHash(row.Hash)
		if round := c.freshRound(slot, now); round != nil {
			row.IsFresh = r.session.Requirement(slot, slot).MetAt(round.Through)
			row.Min = round.Through
		}
	}
}

// finishRows adds the rows that the table has served to the token, and notes those that it lacks.
func (c *Copies) finishRows(r *read, columns []graph.Lookup) {
	vertexType := columns[0].List.Vertex.Type
	wantedBefore := len(r.wantedVertices)
	var absent, stale uint64
	r.hits = r.hits[:0]

	for i, id := range columns[0].IDs {
		row := &r.rows[i]
		slot := graph.SlotOfHash(row.Hash)
		if row.Served > 0 {
			r.Observe(r.session, slot, max(row.Changed, c.changed[slot].Load()))
		}

		switch {
		case row.Served == len(columns):
			r.hits = append(r.hits, id)
		case row.IsAbsent:
			absent++
			r.wantedVertices = append(r.wantedVertices, graph.Vertex{Type: vertexType, ID: id})
		case !row.IsFresh:
			stale++
		case row.IsReplicated && c.cfg.Redis != nil:
			// Redis is the next tier, so no other read would make the replica cache these counts.
			r.wantedVertices = append(r.wantedVertices, graph.Vertex{Type: vertexType, ID: id})
		}
	}

	if len(r.wantedVertices) > wantedBefore {
		for _, q := range columns {
			q.IDs = nil
			r.wantedColumns = append(r.wantedColumns, q)
		}
	}
	c.stats.Hits.Add(int64(len(r.hits)))
	if absent+stale > 0 {
		c.stats.Absent.Add(absent)
		c.stats.Stale.Add(stale)
	}
	if c.cfg.HotKeys != nil {
		c.cfg.HotKeys.TouchCounts(vertexType, r.hits)
	}
}
