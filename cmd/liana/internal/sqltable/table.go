package sqltable

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// errInexactType is returned for column types whose values do not survive a round trip as text.
var errInexactType = errors.New("the column type cannot be compared exactly")

// Column is a column to read.
type Column struct {
	Name string
	// IsTime, if true, causes dates in the column to be read as microseconds since 1970. Invalid
	// dates, such as '0000-00-00' and infinity, become 0 or NULL.
	IsTime bool
}

// Row is a table row. Values are in the server's text format, and nil is NULL.
type Row struct {
	Key    Key
	Values [][]byte
}

// Key holds the values of a row's unique key.
type Key [][]byte

// Table reads selected columns of a SQL table. Rows are ordered by the primary key, or else by the
// first unique key whose columns are NOT NULL.
type Table struct {
	db     *Database
	schema sql.NullString
	name   string
	// These are the quoted names, plain names and types of the key columns.
	key, keyNames, keyTypes []string
	// These are the quoted names, types and SELECT expressions of the requested columns.
	names, types, expressions []string
	// Zoneless lists the time columns whose type has no time zone.
	Zoneless []string
}

// Table opens the table "name" or "schema.name" for reading the given columns.
func (d *Database) Table(ctx context.Context, name string, columns []Column) (*Table, error) {
	t := &Table{db: d, name: name}
	if schema, rest, found := strings.Cut(name, "."); found {
		t.schema, t.name = sql.NullString{String: schema, Valid: true}, rest
	}
	if err := t.findColumns(ctx, columns); err != nil {
		return nil, fmt.Errorf("table %s: %w", name, err)
	}
	if err := t.findKey(ctx); err != nil {
		return nil, fmt.Errorf("table %s: %w", name, err)
	}
	return t, nil
}

func (t *Table) qualifiedName() string {
	if t.schema.Valid {
		return t.db.quote(t.schema.String) + "." + t.db.quote(t.name)
	}
	return t.db.quote(t.name)
}

// findColumns checks that the columns exist and records their types.
func (t *Table) findColumns(ctx context.Context, columns []Column) error {
	quoted := make([]string, len(columns))
	for i, column := range columns {
		quoted[i] = t.db.quote(column.Name)
	}
	rows, err := t.db.db.QueryContext(ctx, "SELECT "+strings.Join(quoted, ", ")+" FROM "+t.qualifiedName()+" WHERE 1 = 0")
	if err != nil {
		return err
	}
	defer rows.Close()
	types, err := rows.ColumnTypes()
	if err != nil {
		return err
	}
	t.names = quoted
	for i, column := range columns {
		t.types = append(t.types, types[i].DatabaseTypeName())
		expression := quoted[i]
		if column.IsTime {
			var zoneless bool
			if expression, zoneless = t.db.toMicros(quoted[i], t.types[i]); zoneless {
				t.Zoneless = append(t.Zoneless, column.Name)
			}
		}
		t.expressions = append(t.expressions, expression)
	}
	return rows.Close()
}

// findKey selects the key to paginate by: the first unique key whose columns are NOT NULL and
// support exact comparison. With any other key, pagination could skip rows.
func (t *Table) findKey(ctx context.Context) error {
	type part struct{ name, kind string }
	keys := make(map[string][]part)
	var order []string
	unusable := make(map[string]bool)
	reset := func() { clear(keys); clear(unusable); order = nil }
	each := func(v []sql.RawBytes) error {
		index := string(v[0])
		if _, known := keys[index]; !known {
			order = append(order, index)
		}
		keys[index] = append(keys[index], part{string(v[1]), string(v[2])})
		_, err := t.db.argument(string(v[2]), []byte("1"))
		nullable := string(v[3]) == "1" || string(v[3]) == "true"
		if nullable || len(v[1]) == 0 || errors.Is(err, errInexactType) {
			unusable[index] = true
		}
		return nil
	}
	if err := t.db.query(ctx, reset, each, t.db.uniqueKeysQuery(), t.schema, t.name); err != nil {
		return err
	}
	for _, index := range order {
		if unusable[index] {
			continue
		}
		for _, p := range keys[index] {
			t.key = append(t.key, t.db.quote(p.name))
			t.keyNames, t.keyTypes = append(t.keyNames, p.name), append(t.keyTypes, p.kind)
		}
		return nil
	}
	return errors.New("a primary key, or a unique key whose columns are all NOT NULL, is required for pagination, but the table has no usable one")
}

// Page returns up to limit rows after a key, or from the start if after is nil. A short page marks
// the end of the table.
func (t *Table) Page(ctx context.Context, after Key, limit int) ([]Row, error) {
	where, args := "", []any(nil)
	if after != nil {
		key, err := t.arguments(after)
		if err != nil {
			return nil, err
		}
		where, args = t.db.keyAfter(t.key, key)
		where = " WHERE " + where
	}
	return t.read(ctx, where+" ORDER BY "+strings.Join(t.key, ", ")+fmt.Sprintf(" LIMIT %d", limit), args)
}

// read selects the key and the requested columns. tail is the SQL that follows the FROM clause.
func (t *Table) read(ctx context.Context, tail string, args []any) ([]Row, error) {
	columns := strings.Join(append(t.key[:len(t.key):len(t.key)], t.expressions...), ", ")
	var rows []Row
	reset := func() { rows = rows[:0] }
	each := func(values []sql.RawBytes) error {
		all := make([][]byte, len(values))
		for i, v := range values {
			all[i] = bytes.Clone(v)
		}
		rows = append(rows, Row{Key: all[:len(t.key):len(t.key)], Values: all[len(t.key):]})
		return nil
	}
	err := t.db.query(ctx, reset, each, "SELECT "+columns+" FROM "+t.qualifiedName()+tail, args...)
	if err != nil {
		return nil, fmt.Errorf("reading table %s: %w", t.name, err)
	}
	return rows, nil
}

func (t *Table) arguments(key Key) ([]any, error) {
	if len(key) != len(t.key) {
		return nil, fmt.Errorf("table %s: cannot resume: the row key in the checkpoint has %d values, but the table's unique key has %d columns", t.name, len(key), len(t.key))
	}
	out := make([]any, len(key))
	for i, value := range key {
		var err error
		if out[i], err = t.db.argument(t.keyTypes[i], value); err != nil {
			return nil, fmt.Errorf("table %s: column %s: %w", t.name, t.keyNames[i], err)
		}
	}
	return out, nil
}

// Estimate returns the approximate number of rows, or 0 if it is unknown.
func (t *Table) Estimate(ctx context.Context) (uint64, error) {
	text, err := t.db.queryValue(ctx, t.db.rowEstimateQuery(), t.schema, t.name)
	if err != nil {
		return 0, fmt.Errorf("table %s: %w", t.name, err)
	}
	rows, _ := strconv.ParseUint(text, 10, 64) // A table without statistics reports -1 or NULL.
	return rows, nil
}

// Describe formats a key for messages, such as "id=5".
func (t *Table) Describe(key Key) string {
	var parts []string
	for i, value := range key {
		parts = append(parts, t.keyNames[i]+"="+string(value))
	}
	return strings.Join(parts, " ")
}
