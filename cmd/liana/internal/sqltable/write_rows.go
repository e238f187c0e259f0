package sqltable

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

const (
	// batchIDs is the number of IDs in one transaction. It limits the time for which rows are locked.
	batchIDs = 200
	// MaxWrittenColumns keeps a statement for batchIDs rows below MySQL's limit of 65,535 parameters.
	MaxWrittenColumns = 32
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
}

// isRejected reports whether err is caused by the values in a row: one does not fit its column, or violates
// a constraint.
func isRejected(err error) bool {
	return hasErrorNumber(err, 1048, 1062, 1264, 1265, 1292, 1366, 1406, 1451, 1452, 3140, 3819, 4025)
}

// Write gives the rows of each ID the values for the columns after the ID. It updates only the rows that differ,
// and can be repeated after an error.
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

	results := make([]WriteResult, len(w.set.Databases))
	err = w.set.eachDatabase(ctx, func(ctx context.Context, d *Database, tables []*Table) error {
		result := &results[slices.Index(w.set.Databases, d)]
		for _, t := range tables {
			for part := range slices.Chunk(byTable[t], batchIDs) {
				if err := w.writeBatch(ctx, t, part, values, result); err != nil {
					return err
				}
			}
		}
		return nil
	})

	total := WriteResult{Missing: uint64(len(byTable[nil]))}
	for _, result := range results {
		total.Updated += result.Updated
		total.Missing += result.Missing
	}
	return total, err
}

func (w *Writer) writeBatch(
	ctx context.Context, t *Table, ids []string, values map[string][]int64, result *WriteResult,
) error {
	condition, args, err := t.matchIDs(ids...)
	if err != nil {
		return err
	}
	rows, err := t.read(ctx, condition, "", args)
	if err != nil {
		return err
	}

	differs := map[string]bool{}
	for _, row := range rows {
		id := string(row.Values[0])
		differs[id] = differs[id] || !row.Holds(values[id])
	}
	result.Missing += uint64(len(ids) - len(differs))

	ids = slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return !differs[id] })
	if len(ids) == 0 {
		return nil
	}
	return w.commit(ctx, t, ids, values, result)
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

// commit updates rows in one transaction. If the table rejects one, commit updates them one by one.
func (w *Writer) commit(
	ctx context.Context, t *Table, ids []string, values map[string][]int64, result *WriteResult,
) error {
	err := w.transact(ctx, t.db, func(ctx context.Context, tx *sql.Tx) error {
		return t.update(ctx, tx, ids, values)
	})

	switch {
	case err == nil:
		result.Updated += uint64(len(ids))
		return nil
	case !isRejected(err):
		return fmt.Errorf("writing table %s: %w", t.name, err)
	case len(ids) == 1:
		return w.Reject(fmt.Errorf("table %s rejects the row for %q: %w", t.name, ids[0], err))
	}

	for i := range ids {
		if err := w.commit(ctx, t, ids[i:i+1], values, result); err != nil {
			return err
		}
	}
	return nil
}

func (t *Table) update(ctx context.Context, tx *sql.Tx, ids []string, values map[string][]int64) error {
	var assignments []string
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
	if t.condition != "" {
		condition = "(" + t.condition + "\n) AND (" + condition + ")"
	}

	statement := "UPDATE " + t.qualifiedName() + " SET " + strings.Join(assignments, ", ") + " WHERE " + condition
	_, err = tx.ExecContext(ctx, statement, append(args, whereArgs...)...)
	return err
}
