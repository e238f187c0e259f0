package sqltable

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// selectBriefly begins a query that gives up after 50 ms. The servers' lock timeouts count in whole seconds, and
// each server ignores the other's comment.
const selectBriefly = "/*M! SET STATEMENT max_statement_time = 0.05 FOR */ SELECT /*+ MAX_EXECUTION_TIME(50) */ "

// errTableBlocked means that a lock on the whole table, such as that of ALTER TABLE, keeps a batch from starting.
var errTableBlocked = errors.New("the table is locked")

// A batch is the work of one transaction.
type batch struct {
	table *Table
	ids   []string
	// waits makes the transaction wait briefly for a locked row, instead of skipping it. It requires a single ID.
	waits bool
}

// batchResult describes a committed batch.
type batchResult struct {
	updated, missing uint64
	// skipped holds the IDs that have a locked row.
	skipped []string
}

// run updates the rows that differ from values and are not locked.
func (b batch) run(ctx context.Context, conn *sql.Conn, values map[string][]int64) (batchResult, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	tx, err := conn.BeginTx(ctx, nil)
	if err != nil {
		return batchResult{}, err
	}
	result, err := b.apply(ctx, tx, values)
	if err != nil {
		_ = tx.Rollback() // If this fails, the connection is lost, which also rolls back.
		return batchResult{}, err
	}
	return result, tx.Commit()
}

func (b batch) apply(ctx context.Context, tx *sql.Tx, values map[string][]int64) (result batchResult, _ error) {
	t := b.table

	// This query locks no row, but no later statement has to wait for the table, and its columns cannot change.
	_, err := queryAll(ctx, tx, selectBriefly+"1 FROM "+t.qualifiedName()+" LIMIT 0 FOR UPDATE")
	if IsLockTimeout(err) {
		return result, errTableBlocked
	}
	if err != nil {
		return result, err
	}

	stale, found, err := b.findStale(ctx, tx, values)
	if err != nil {
		return result, err
	}
	result.missing = uint64(len(b.ids) - found)
	if len(stale) == 0 {
		return result, nil
	}

	other, err := t.readOtherColumns(ctx, tx)
	if err != nil {
		return result, err
	}
	rows, err := b.lockRows(ctx, tx, other, stale)
	if err != nil {
		return result, err
	}

	lockedRows := map[string]int{}
	for _, row := range rows {
		lockedRows[string(row[0])]++
	}
	var locked []string
	for _, id := range b.ids {
		if lockedRows[id] < stale[id] {
			result.skipped = append(result.skipped, id)
		} else if stale[id] > 0 {
			locked = append(locked, id)
		}
	}
	if len(locked) == 0 {
		return result, nil
	}

	if err := t.update(ctx, tx, other, locked, values); err != nil {
		return result, t.explainDenial(err, other)
	}
	result.updated = uint64(len(locked))
	if err := t.checkUnchanged(ctx, tx, other, locked, rows); err != nil {
		return result, err
	}
	return result, batch{table: t, ids: locked}.checkWritten(ctx, tx, values)
}

// checkWritten returns an error if the rows of the batch do not hold the values that have just been written to them.
func (b batch) checkWritten(ctx context.Context, tx *sql.Tx, values map[string][]int64) error {
	stale, _, err := b.findStale(ctx, tx, values)
	if err != nil {
		return err
	}
	if len(stale) > 0 {
		return b.table.triggerError("changes the counts that are written")
	}
	return nil
}

// findStale returns the number of rows of each ID that needs an update, and the number of IDs that have a row. It
// takes no locks.
func (b batch) findStale(
	ctx context.Context, tx *sql.Tx, values map[string][]int64,
) (stale map[string]int, found int, _ error) {
	t := b.table
	condition, args, err := t.matchIDs(b.ids...)
	if err != nil {
		return nil, 0, err
	}
	rows, err := t.queryByID(ctx, tx, "SELECT "+strings.Join(t.names, ", ")+t.from(condition), args...)
	if err != nil {
		return nil, 0, err
	}

	counts := map[string]int{}
	for _, row := range rows {
		counts[string(row[0])]++
	}
	stale = map[string]int{}
	for _, row := range rows {
		if id := string(row[0]); !(Row{Values: row}).Holds(values[id]) {
			stale[id] = counts[id]
		}
	}
	return stale, len(counts), nil
}

// lockRows locks the stale rows that no other transaction has locked, and returns their checksumList.
func (b batch) lockRows(ctx context.Context, tx *sql.Tx, other otherColumns, stale map[string]int) ([]record, error) {
	t := b.table
	ids := slices.DeleteFunc(slices.Clone(b.ids), func(id string) bool { return stale[id] == 0 })
	condition, args, err := t.matchIDs(ids...)
	if err != nil {
		return nil, err
	}

	query := t.checksumList(other) + t.from(condition) + " FOR UPDATE"
	if !b.waits {
		return t.queryByID(ctx, tx, "SELECT "+query+" SKIP LOCKED", args...)
	}

	rows, err := t.queryByID(ctx, tx, selectBriefly+query, args...)
	if IsLockTimeout(err) {
		return nil, nil
	}
	return rows, err
}

func (t *Table) update(
	ctx context.Context, tx *sql.Tx, other otherColumns, ids []string, values map[string][]int64,
) error {
	assignments := selfAssignments(other.automatic)
	var args []any
	for i, name := range t.names[1:] {
		var cases strings.Builder
		for _, id := range ids {
			condition, idArgs, err := t.matchIDs(id)
			if err != nil {
				return err
			}
			fmt.Fprintf(&cases, " WHEN %s THEN %d", condition, values[id][i])
			args = append(args, idArgs...)
		}
		assignments = append(assignments, name+" = CASE"+cases.String()+" END")
	}

	condition, whereArgs, err := t.matchIDs(ids...)
	if err != nil {
		return err
	}

	// The rows are locked, but an index or a trigger may need other locks. Only MariaDB can refuse to wait for them.
	statement := "/*M! SET STATEMENT innodb_lock_wait_timeout = 0, lock_wait_timeout = 0 FOR */ UPDATE " +
		t.qualifiedName() + " SET " + strings.Join(assignments, ", ") + " WHERE " + t.restrict(condition)
	_, err = tx.ExecContext(ctx, statement, append(args, whereArgs...)...)
	return err
}

// matchIDs returns a condition for the rows that have one of the IDs.
func (t *Table) matchIDs(ids ...string) (condition string, args []any, err error) {
	filters := make([]Filter, len(ids))
	for i, id := range ids {
		filters[i] = Filter{0: id}
	}

	condition, args, err = t.where(nil, filters...)
	if condition == "" {
		condition = "1 = 0"
	}
	return condition, args, err
}

// A querier is a connection pool or a transaction.
type querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// queryByID is like queryAll for a query whose first column is the ID, which it converts as in a Row.
func (t *Table) queryByID(ctx context.Context, q querier, statement string, args ...any) ([]record, error) {
	records, err := queryAll(ctx, q, statement, args...)
	for _, r := range records {
		r[0] = t.ids[0].decode(r[0])
	}
	return records, err
}
