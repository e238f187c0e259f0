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

// errInexactType is the answer for columns whose values do not compare exactly when
// they are sent back.
var errInexactType = errors.New("not a type to read in the order of")

// Column is a column to read.
type Column struct {
	Name string
	// A moment: dates come out as microseconds since 1970 in UTC, 0 or NULL where they
	// cannot be told ('0000-00-00', infinity, before 1970).
	IsTime bool
}

// Row is a row of a table. Its values are text as the server writes it; nil is NULL.
type Row struct {
	Key    Key
	Values [][]byte
}

// Key is the place of a row: the values of a unique key.
type Key [][]byte

// Table reads the columns of a table in the order of its primary key, or of the first
// unique key without NULL.
type Table struct {
	db     *Database
	schema sql.NullString
	name   string
	// Of the key: quoted columns, their names and their types.
	key, keyNames, keyTypes []string
	// Of the columns to read: quoted, their types, and how they are asked for.
	names, types, expressions []string
	// Zoneless are the moments whose columns do not know their time zone.
	Zoneless []string
}

// Table finds a table, "name" or "schema.name", and its key.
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

// qualifiedName is the table in a statement.
func (t *Table) qualifiedName() string {
	if t.schema.Valid {
		return t.db.quote(t.schema.String) + "." + t.db.quote(t.name)
	}
	return t.db.quote(t.name)
}

// findColumns asks for the types of the columns, and so whether they are there.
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

// findKey takes the first unique key that has every row: without NULL, and of types that
// compare exactly.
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
	return errors.New("it has no primary key, and no unique key whose columns are all NOT NULL: rows cannot be read in pages without one")
}

// Page returns up to limit rows behind a key; nil is the beginning. Fewer rows are the
// last ones for now.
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

// read selects the key and the columns of rows.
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
		return nil, fmt.Errorf("table %s: the place has %d values, its key %d columns", t.name, len(key), len(t.key))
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

// Estimate is about how many rows there are, or 0 where the server does not know.
func (t *Table) Estimate(ctx context.Context) (uint64, error) {
	text, err := t.db.queryValue(ctx, t.db.rowEstimateQuery(), t.schema, t.name)
	if err != nil {
		return 0, fmt.Errorf("table %s: %w", t.name, err)
	}
	rows, _ := strconv.ParseUint(text, 10, 64) // -1 or nothing where it was never counted
	return rows, nil
}

// Describe is a key for people: id=5.
func (t *Table) Describe(key Key) string {
	var parts []string
	for i, value := range key {
		parts = append(parts, t.keyNames[i]+"="+string(value))
	}
	return strings.Join(parts, " ")
}
