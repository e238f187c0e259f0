package sqltable

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"
)

const (
	// batchIDs is the number of IDs in one transaction. It limits the time for which rows are locked.
	batchIDs = 200
	// MaxWrittenColumns keeps a statement for batchIDs rows below MySQL's limit of 65,535 parameters.
	MaxWrittenColumns = 32
	// waitBudget is how long a Write may lose to the lock timeouts of one database before it stops trying the
	// tables and rows that have timed out before.
	waitBudget = 250 * time.Millisecond
)

// Holds reports whether the columns after the ID have the given values.
func (r Row) Holds(values []int64) bool {
	return slices.EqualFunc(r.Values[1:], values, func(got []byte, want int64) bool {
		return string(got) == strconv.FormatInt(want, 10)
	})
}

// WriteResult describes what Write has done.
type WriteResult struct {
	// Updated counts the IDs whose rows were changed, and Missing those that have no row.
	Updated, Missing uint64
	// Blocked holds the IDs that were not written because of the locks of other transactions.
	Blocked []string
}

// isRejected reports whether err is caused by the values in a row: one does not fit its column, or violates
// a constraint.
func isRejected(err error) bool {
	return hasErrorNumber(err, 1048, 1062, 1264, 1265, 1292, 1366, 1406, 1451, 1452, 3140, 3819, 4025)
}

// Write gives the rows of each ID the values for the columns after the ID. It updates only the rows that differ,
// and can be repeated after an error. It passes over locked rows and tables, which the caller must write again.
func (w *Writer) Write(ctx context.Context, values map[string][]int64) (WriteResult, error) {
	ids := slices.Sorted(maps.Keys(values))
	tables, err := w.route(ctx, ids)
	if err != nil {
		return WriteResult{}, err
	}

	byTable := map[*Table][]string{}
	for _, id := range ids {
		byTable[tables[id]] = append(byTable[tables[id]], id)
	}

	passes := map[*Database]*pass{}
	for _, d := range w.set.Databases {
		passes[d] = &pass{server: w.servers[d], reject: w.Reject, values: values}
	}
	err = w.set.eachDatabase(ctx, func(ctx context.Context, d *Database, tables []*Table) error {
		return passes[d].run(ctx, tables, byTable)
	})

	total := WriteResult{Missing: uint64(len(byTable[nil]))}
	for _, p := range passes {
		total.Updated += p.result.Updated
		total.Missing += p.result.Missing
		total.Blocked = append(total.Blocked, p.result.Blocked...)
	}
	return total, err
}

// A server is the state of a Writer for one database.
type server struct {
	// conn holds the Writer's lock.
	conn *sql.Conn
	// These maps hold the time of the last lock timeout of each table and ID that has not been written since.
	// Such an ID gets a transaction of its own, so that no other rows are locked while it waits.
	tableTimeouts map[*Table]time.Time
	idTimeouts    map[string]time.Time
}

// A pass is the part of a Write that concerns one database.
type pass struct {
	*server
	reject func(error) error
	values map[string][]int64

	queue []batch
	// skipped holds a batch that waits for each ID whose row was locked.
	skipped []batch
	// waited is the duration of the transactions that have timed out.
	waited time.Duration
	result WriteResult
}

func (p *pass) run(ctx context.Context, tables []*Table, ids map[*Table][]string) error {
	for _, t := range tables {
		p.enqueue(t, ids[t])
	}

	// The batches that have never timed out come first. The others take turns.
	slices.SortStableFunc(p.queue, func(a, b batch) int {
		return cmp.Or(p.tableTimeouts[a.table].Compare(p.tableTimeouts[b.table]),
			p.idTimeouts[a.ids[0]].Compare(p.idTimeouts[b.ids[0]]))
	})
	if err := p.drain(ctx); err != nil {
		return err
	}
	if len(p.skipped) == 0 {
		return nil
	}

	// A row that short transactions pass to each other is never free, so one of the rows joins their queue.
	i := rand.IntN(len(p.skipped))
	p.queue = append(p.queue, p.skipped[i])
	p.skipped = slices.Delete(p.skipped, i, i+1)
	err := p.drain(ctx)

	for _, b := range p.skipped {
		p.result.Blocked = append(p.result.Blocked, b.ids...)
	}
	return err
}

// enqueue divides the IDs of a table into batches.
func (p *pass) enqueue(t *Table, ids []string) {
	var together []string
	for _, id := range ids {
		if p.idTimeouts[id].IsZero() {
			together = append(together, id)
		} else {
			p.queue = append(p.queue, batch{table: t, ids: []string{id}})
		}
	}
	for part := range slices.Chunk(together, batchIDs) {
		p.queue = append(p.queue, batch{table: t, ids: part})
	}
}

func (p *pass) drain(ctx context.Context) error {
	for len(p.queue) > 0 {
		b := p.queue[0]
		p.queue = p.queue[1:]

		hasTimedOut := !p.tableTimeouts[b.table].IsZero() || !p.idTimeouts[b.ids[0]].IsZero()
		if hasTimedOut && p.waited >= waitBudget {
			p.result.Blocked = append(p.result.Blocked, b.ids...)
			continue
		}
		if err := p.write(ctx, b); err != nil {
			return err
		}
	}
	return nil
}

// write runs a batch and records its outcome. If one of several rows makes it fail, write queues each on its own.
func (p *pass) write(ctx context.Context, b batch) error {
	start := time.Now()
	result, err := b.run(ctx, p.conn, p.values)

	delete(p.tableTimeouts, b.table)
	if errors.Is(err, errTableBlocked) || IsLockTimeout(err) {
		p.waited += time.Since(start)
		p.tableTimeouts[b.table] = start
	} else {
		delete(p.idTimeouts, b.ids[0])
	}
	if IsLockTimeout(err) {
		for _, id := range b.ids {
			p.idTimeouts[id] = start
		}
	}

	switch {
	case err == nil:
		p.result.Updated += result.updated
		p.result.Missing += result.missing
		for _, id := range result.skipped {
			p.skipped = append(p.skipped, batch{table: b.table, ids: []string{id}, waits: true})
		}
	case (IsLockTimeout(err) || isRejected(err)) && len(b.ids) > 1:
		for i := range b.ids {
			p.queue = append(p.queue, batch{table: b.table, ids: b.ids[i : i+1]})
		}
	case IsLockTimeout(err) || errors.Is(err, errTableBlocked):
		p.result.Blocked = append(p.result.Blocked, b.ids...)
	case isRejected(err):
		return p.reject(fmt.Errorf("table %s rejects the row for %q: %w", b.table.name, b.ids[0], err))
	default:
		return fmt.Errorf("writing table %s: %w", b.table.name, err)
	}
	return nil
}
