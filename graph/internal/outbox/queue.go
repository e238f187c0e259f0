package outbox

import (
	"slices"

	"github.com/lianadb/liana/graph"
)

// A rowQueue holds the oldest unacknowledged rows of a stream in memory.
type rowQueue struct {
	rows               []queuedRow
	sent               int // number of leading rows that have been sent
	bytes, unsentBytes int
}

type queuedRow struct {
	last    graph.Position
	records []byte
	removed signal // notified when the row leaves the queue, to wake the writers that wait for it
}

func (q *rowQueue) push(last graph.Position, records []byte) {
	q.rows = append(q.rows, queuedRow{last: last, records: records})
	q.bytes += len(records)
	q.unsentBytes += len(records)
}

func (q *rowQueue) hasUnsent() bool { return q.sent < len(q.rows) }

// takeUnsent returns the first unsent row and marks it as sent.
func (q *rowQueue) takeUnsent() *queuedRow {
	r := &q.rows[q.sent]
	q.sent++
	q.unsentBytes -= len(r.records)
	return r
}

// removeUpTo removes the rows that end at or before pos.
func (q *rowQueue) removeUpTo(pos graph.Position) {
	n := 0
	for ; n < len(q.rows) && q.rows[n].last <= pos; n++ {
		if n == q.sent {
			q.takeUnsent()
		}
		q.bytes -= len(q.rows[n].records)
		q.rows[n].removed.notify()
	}
	q.rows = slices.Delete(q.rows, 0, n)
	q.sent -= n
	if len(q.rows) == 0 && cap(q.rows) > maxIdleRows {
		q.rows = nil
	}
}

// maxIdleRows limits the capacity that an empty queue keeps.
const maxIdleRows = 16

// find returns the first row that ends at or after pos, or nil. It searches backward, because
// writers wait for recent rows.
func (q *rowQueue) find(pos graph.Position) (r *queuedRow) {
	for i := len(q.rows) - 1; i >= 0 && q.rows[i].last >= pos; i-- {
		r = &q.rows[i]
	}
	return r
}

// A signal wakes waiting goroutines. It allocates a channel only if a goroutine waits. The caller
// must synchronize access to it.
type signal struct{ c chan struct{} }

// wait returns a channel that is closed by the next call of notify.
func (s *signal) wait() <-chan struct{} {
	if s.c == nil {
		s.c = make(chan struct{})
	}
	return s.c
}

func (s *signal) notify() {
	if s.c != nil {
		close(s.c)
		s.c = nil
	}
}
