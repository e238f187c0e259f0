package sqltable

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

const (
	// editRows is the number of keys in one transaction. It limits the time for which rows are locked.
	editRows = 200
	// MaxWrittenColumns keeps a statement for editRows keys below MySQL's limit of 65,535 parameters.
	MaxWrittenColumns = 32
)

// Op is what happens to the rows that have a key.
type Op uint8

// These are the operations of an Edit.
const (
	Keep Op = iota
	Insert
	Update
	Delete
)

// An Edit changes the rows that have a key.
type Edit struct {
	Op Op
	// Values holds the columns after the key, for Insert and Update. A date in a Column with IsTime is in
	// microseconds since 1970.
	Values []sql.NullString

	key []string
}

// An Editor decides the edits of Writer.Sync. Its methods are called concurrently for different databases.
type Editor interface {
	// Edit returns the edit for a key, given the rows that have it.
	Edit(key []string, rows []Row) Edit
	// Edited reports an edit that was committed.
	Edited(op Op)
	// Rejected reports an edit that a table cannot hold. Sync continues if the result is nil.
	Rejected(err error) error
}

var errNotSelected = errors.New("the new row does not satisfy --where, or a unique key confuses it with another " +
	"row; set the columns of --where with --insert-value, and use a binary collation for string IDs")

// isRejected reports whether err is caused by the values in a row: one does not fit its column, or violates
// a constraint.
func isRejected(err error) bool {
	return errors.Is(err, errNotSelected) ||
		hasErrorNumber(err, 1048, 1062, 1264, 1265, 1292, 1366, 1406, 1451, 1452, 3140, 3819, 4025)
}

// Sync reads the rows of each key from the key's table, and applies the edits that editor chooses for them.
// The keys must be distinct. Sync can be repeated after an error, because it reads the rows again.
func (w *Writer) Sync(ctx context.Context, keys [][]string, editor Editor) error {
	tables, err := w.route(ctx, keys)
	if err != nil {
		return err
	}

	byTable := map[*Table][][]string{}
	for i, key := range keys {
		byTable[tables[i]] = append(byTable[tables[i]], key)
	}

	for _, key := range byTable[nil] {
		if editor.Edit(key, nil).Op == Keep {
			continue
		}
		if err := editor.Rejected(fmt.Errorf("the columns cannot hold the IDs %q", key)); err != nil {
			return err
		}
	}

	return w.set.eachDatabase(ctx, func(ctx context.Context, _ *Database, tables []*Table) error {
		for _, t := range tables {
			for part := range slices.Chunk(byTable[t], editRows) {
				if err := w.syncTable(ctx, t, part, editor); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

func (w *Writer) syncTable(ctx context.Context, t *Table, keys [][]string, editor Editor) error {
	condition, args, err := t.matchKeys(keys...)
	if err != nil {
		return err
	}
	rows, err := t.read(ctx, condition, "", args)
	if err != nil {
		return err
	}

	byKey := map[string][]Row{}
	for _, row := range rows {
		key := joinKey(texts(row.Values[:w.Keys]))
		byKey[key] = append(byKey[key], row)
	}

	var edits []Edit
	for _, key := range keys {
		if e := editor.Edit(key, byKey[joinKey(key)]); e.Op != Keep {
			e.key = key
			edits = append(edits, e)
		}
	}
	if len(edits) == 0 {
		return nil
	}
	return w.commit(ctx, t, edits, editor)
}

// joinKey separates the parts of a key with a byte that no UTF-8 text has.
func joinKey(key []string) string { return strings.Join(key, "\xff") }

// matchKeys returns a condition for the rows that have one of the keys.
func (t *Table) matchKeys(keys ...[]string) (condition string, args []any, err error) {
	filters := make([]Filter, len(keys))
	for i, key := range keys {
		filters[i] = maps.Collect(slices.All(key))
	}

	condition, args, err = t.where(nil, filters...)
	if err != nil {
		return "", nil, err
	}
	return cmp.Or(condition, "1 = 0"), args, nil
}

// commit applies edits in one transaction. If the table rejects one, commit applies them one by one.
func (w *Writer) commit(ctx context.Context, t *Table, edits []Edit, editor Editor) error {
	byOp := map[Op][]Edit{}
	for _, e := range edits {
		byOp[e.Op] = append(byOp[e.Op], e)
	}

	err := w.transact(ctx, t.db, func(ctx context.Context, tx *sql.Tx) error {
		if err := w.delete(ctx, tx, t, byOp[Delete]); err != nil {
			return err
		}
		if err := w.update(ctx, tx, t, byOp[Update]); err != nil {
			return err
		}
		return w.insert(ctx, tx, t, byOp[Insert])
	})

	switch {
	case err == nil:
		for _, e := range edits {
			editor.Edited(e.Op)
		}
		return nil
	case hasErrorNumber(err, mysqlNoDefault):
		return fmt.Errorf("writing table %s: %w; set that column with --insert-value", t.name, err)
	case !isRejected(err):
		return fmt.Errorf("writing table %s: %w", t.name, err)
	case len(edits) == 1:
		return editor.Rejected(fmt.Errorf("table %s rejects the row for %q: %w", t.name, edits[0].key, err))
	}

	for i := range edits {
		if err := w.commit(ctx, t, edits[i:i+1], editor); err != nil {
			return err
		}
	}
	return nil
}

// whereKeys returns a WHERE clause for the selected rows that have the keys of edits.
func (t *Table) whereKeys(edits []Edit) (clause string, args []any, err error) {
	keys := make([][]string, len(edits))
	for i, e := range edits {
		keys[i] = e.key
	}

	condition, args, err := t.matchKeys(keys...)
	if err != nil {
		return "", nil, err
	}
	return " WHERE (" + cmp.Or(t.condition, "1 = 1") + "\n) AND (" + condition + ")", args, nil
}

// valueExpression returns the expression that converts a parameter for a column. The server would otherwise
// guess the parameter's type from its context.
func (w *Writer) valueExpression(t *Table, column int) string {
	isReadAsMicros := t.expressions[column] != t.names[column]
	if isReadAsMicros {
		return "FROM_UNIXTIME(CAST(? AS DECIMAL(20)) * 0.000001)"
	}
	return "CONCAT(?)"
}

func (w *Writer) delete(ctx context.Context, tx *sql.Tx, t *Table, edits []Edit) error {
	if len(edits) == 0 {
		return nil
	}
	where, args, err := t.whereKeys(edits)
	if err != nil {
		return err
	}
	_, err = tx.ExecContext(ctx, "DELETE FROM "+t.qualifiedName()+where, args...)
	return err
}

func (w *Writer) update(ctx context.Context, tx *sql.Tx, t *Table, edits []Edit) error {
	if len(edits) == 0 {
		return nil
	}

	var assignments []string
	var args []any
	for column := w.Keys; column < len(t.names); column++ {
		var cases strings.Builder
		for _, e := range edits {
			condition, keyArgs, err := t.matchKeys(e.key)
			if err != nil {
				return err
			}
			cases.WriteString(" WHEN " + condition + " THEN " + w.valueExpression(t, column))
			args = append(append(args, keyArgs...), e.Values[column-w.Keys])
		}
		assignments = append(assignments, t.names[column]+" = CASE"+cases.String()+" END")
	}

	where, whereArgs, err := t.whereKeys(edits)
	if err != nil {
		return err
	}
	statement := "UPDATE " + t.qualifiedName() + " SET " + strings.Join(assignments, ", ") + where
	_, err = tx.ExecContext(ctx, statement, append(args, whereArgs...)...)
	return err
}

// insert adds rows. If a unique key already has a row that the Selection excludes, as after a soft delete,
// that row gets the new values instead.
func (w *Writer) insert(ctx context.Context, tx *sql.Tx, t *Table, edits []Edit) error {
	if len(edits) == 0 {
		return nil
	}

	names := slices.Clone(t.names)
	var expressions []string
	for column := range t.names {
		expressions = append(expressions, w.valueExpression(t, column))
	}
	for _, a := range w.InsertValues {
		names = append(names, t.db.quote(a.Column))
		expressions = append(expressions, a.Expression+"\n")
	}

	assignments := []string{names[0] + " = " + names[0]} // The clause must not be empty.
	for _, name := range names[w.Keys:] {
		assignments = append(assignments, name+" = VALUES("+name+")")
	}

	var args []any
	for _, e := range edits {
		for _, value := range e.key {
			args = append(args, value)
		}
		for _, value := range e.Values {
			args = append(args, value)
		}
	}

	rows := slices.Repeat([]string{"(" + strings.Join(expressions, ", ") + ")"}, len(edits))
	statement := fmt.Sprintf("INSERT INTO %s (%s) VALUES %s ON DUPLICATE KEY UPDATE %s",
		t.qualifiedName(), strings.Join(names, ", "), strings.Join(rows, ", "), strings.Join(assignments, ", "))
	if _, err := tx.ExecContext(ctx, statement, args...); err != nil {
		return err
	}
	return checkInserted(ctx, tx, t, edits)
}

// checkInserted returns errNotSelected unless each edit has a selected row now. Every later Sync would
// otherwise insert the row again, or the insert has overwritten an unrelated row.
func checkInserted(ctx context.Context, tx *sql.Tx, t *Table, edits []Edit) error {
	where, args, err := t.whereKeys(edits)
	if err != nil {
		return err
	}

	var n int
	if err := tx.QueryRowContext(ctx, "SELECT COUNT(*) FROM "+t.qualifiedName()+where, args...).Scan(&n); err != nil {
		return err
	}
	if n < len(edits) {
		return errNotSelected
	}
	return nil
}
