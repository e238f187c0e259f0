package verify

import (
	"fmt"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/kv/extsort"
)

// suspect is an edge that may differ between the source and Liana.
type suspect struct {
	edgeID
	// inSource is true if a row of the edge was read.
	inSource bool
	// table is where the rows of the edge are expected.
	table datasource.TableNumber
	// unfindable is as in edgeRecord.
	unfindable bool
}

// suspectOf returns the suspect for a record of the source.
func suspectOf(r *edgeRecord) suspect {
	return suspect{edgeID: r.edgeID, inSource: true, table: r.table, unfindable: r.unfindable}
}

// suspectQueue keeps suspects on disk, so memory use does not depend on their number.
type suspectQueue struct {
	// sides is indexed by sourceSide for the edges that the source has, and by storedSide for the others.
	sides [2]edgeJoin
	len   int
}

func newSuspectQueue() *suspectQueue {
	q := new(suspectQueue)
	for side := range q.sides {
		q.sides[side] = edgeJoin{Sorter: extsort.New("", queueRunBytes)}
	}
	return q
}

// close frees the disk space.
func (q *suspectQueue) close() {
	for _, side := range q.sides {
		side.Reset()
	}
}

// add queues a suspect. It must be called at most once for each edge.
func (q *suspectQueue) add(s suspect) error {
	side := byte(storedSide)
	if s.inSource {
		side = sourceSide
	}
	q.len++
	return q.sides[side].add(side, edgeRecord{edgeID: s.edgeID, table: s.table, unfindable: s.unfindable})
}

// eachBatch passes all suspects to fn, up to MaxSuspects at a time. The edges that only Liana has come first,
// because their deletion makes room in lists that have reached max_out_degree.
func (q *suspectQueue) eachBatch(fn func([]suspect) error) error {
	var batch []suspect
	for _, side := range []int{storedSide, sourceSide} {
		err := q.sides[side].each(nil, func(p edgePair) error {
			s := suspectOf(p.sides[side])
			s.inSource = side == sourceSide
			batch = append(batch, s)
			if len(batch) < MaxSuspects {
				return nil
			}
			full := batch
			batch = nil
			return fn(full)
		})
		if err != nil {
			return err
		}
	}

	if len(batch) == 0 {
		return nil
	}
	return fn(batch)
}

// extraLocator queues the edges that only Liana has. No row names the table of such an edge. With sharded_by,
// however, it is the table of the other rows that have the same ID in that column. The join returns these edges
// together, in a group.
type extraLocator struct {
	v     *verifier
	queue *suspectQueue

	// group has the type and the shared ID of the current group. table is 0 until the group has had a row.
	group edgeID
	table datasource.TableNumber
	// waiting holds the edges of the group that precede its first row.
	waiting []edgeID
}

// observe must be called for every visible edge of the join, in order. It fails if the rows contradict sharded_by.
func (l *extraLocator) observe(p edgePair) error {
	source := p.sides[sourceSide]
	if !l.v.hasFixedTable(p.edgeID) {
		if source != nil {
			return nil
		}
		return l.queue.add(suspect{edgeID: p.edgeID})
	}

	group := edgeID{typeIndex: p.typeIndex, src: p.src}
	if l.v.shardedBy == "dst" {
		group = edgeID{typeIndex: p.typeIndex, dst: p.dst}
	}
	if group != l.group {
		if err := l.flush(); err != nil {
			return err
		}
		l.group = group
		l.table = 0
	}

	switch {
	case source == nil:
		l.waiting = append(l.waiting, p.edgeID)
	case source.table == 0, l.table != 0 && l.table != source.table:
		return fmt.Errorf("sharded_by: nothing was repaired, because several tables have rows with the same "+
			"value in that column as %s; name the column that selects the table, or omit the key",
			l.v.formatEdge(p.edgeID))
	default:
		l.table = source.table
	}

	if l.table != 0 || len(l.waiting) == maxWaitingExtras {
		return l.flush()
	}
	return nil
}

// maxWaitingExtras bounds extraLocator.waiting to a few tens of MB.
const maxWaitingExtras = 200_000

// flush queues the waiting edges. It must be called after the last edge.
func (l *extraLocator) flush() error {
	for _, id := range l.waiting {
		if err := l.queue.add(suspect{edgeID: id, table: l.table}); err != nil {
			return err
		}
	}
	l.waiting = l.waiting[:0]
	return nil
}
