package sqltable

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// scanRows is the number of rows in a page of Scan.
	scanRows = 1000
	// routedKeys is the number of keys for which one query evaluates the shard rule.
	routedKeys = 500
	// checkedRows is the number of rows of each table with which NewWriter tests the shard rule.
	checkedRows = 4
)

// describe returns the types of the selected columns.
func (w *Writer) describe(ctx context.Context, t *Table) ([]ColumnType, error) {
	rows, err := t.db.db.QueryContext(ctx, "SELECT "+strings.Join(t.names, ", ")+" FROM "+t.qualifiedName()+" LIMIT 0")
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	columns, err := rows.ColumnTypes()
	if err != nil {
		return nil, err
	}

	types := make([]ColumnType, len(columns))
	for i, column := range columns {
		if _, err := t.db.lookupArgument(t.types[i], "1"); i < w.Keys && errors.Is(err, errInexactType) {
			return nil, fmt.Errorf("table %s: rows cannot be looked up by column %s of type %s; "+
				"use an integer or text column", t.name, t.names[i], t.types[i])
		}

		types[i].Nullable, _ = column.Nullable()
		types[i].IsInteger = strings.HasSuffix(t.types[i], "INT")
		if t.types[i] == "DATETIME" || t.types[i] == "TIMESTAMP" {
			_, digits, _ := column.DecimalSize()
			types[i].Precision = time.Second
			for range digits {
				types[i].Precision /= 10
			}
		}
	}
	return types, nil
}

func (w *Writer) indexNames() {
	w.byName = map[string]*Table{}
	for _, t := range w.set.Tables {
		server, _, _ := strings.Cut(t.db.Address, "/")
		for _, name := range []string{t.name, t.Name(), server + "/" + t.Name()} {
			if _, taken := w.byName[name]; taken {
				w.byName[name] = nil
			} else {
				w.byName[name] = t
			}
		}
	}
}

// rule returns the shard rule as an SQL expression. The line break ends a trailing comment.
func (w *Writer) rule() string { return "(" + w.ShardRule + "\n)" }

// tableNamed returns the table for a result of the shard rule.
func (w *Writer) tableNamed(name string) (*Table, error) {
	t, known := w.byName[name]
	if !known {
		return nil, fmt.Errorf("--shard-rule returns %q, which is not among the %d tables of the URLs and --table; "+
			"correct the rule, or add the missing table", name, len(w.set.Tables))
	}
	if t == nil {
		return nil, fmt.Errorf("--shard-rule returns %q, but several tables have that name; "+
			"let it return DATABASE.TABLE or HOST:PORT/DATABASE.TABLE", name)
	}
	return t, nil
}

// route returns the table of each key, or nil if the key columns cannot hold the key. The first server
// evaluates the rule, so a key costs the same for any number of tables.
func (w *Writer) route(ctx context.Context, keys [][]string) ([]*Table, error) {
	tables := make([]*Table, len(keys))
	first := w.set.Tables[0]
	if w.ShardRule == "" {
		for i, key := range keys {
			if w.keyArguments(key) != nil {
				tables[i] = first
			}
		}
		return tables, nil
	}

	each := func(values [][]byte) error {
		i, err := strconv.Atoi(string(values[0]))
		if err != nil {
			return err
		}
		tables[i], err = w.tableNamed(string(values[1]))
		return err
	}

	for start := 0; start < len(keys); start += routedKeys {
		rows, args := w.selectKeys(keys, start)
		if rows == "" {
			continue
		}
		statement := "SELECT liana_index, " + w.rule() + " FROM (" + rows + ") liana_keys"
		if err := first.db.query(ctx, func() {}, each, statement, args...); err != nil {
			return nil, fmt.Errorf("applying --shard-rule to the columns %s: %w",
				strings.Join(first.names[:w.Keys], ", "), err)
		}
	}
	return tables, nil
}

// selectKeys returns a query whose rows have the key columns, and hold up to routedKeys keys from an index on.
func (w *Writer) selectKeys(keys [][]string, start int) (query string, args []any) {
	first := w.set.Tables[0]
	var rows []string
	for i := start; i < min(start+routedKeys, len(keys)); i++ {
		keyArgs := w.keyArguments(keys[i])
		if keyArgs == nil {
			continue
		}

		row := "SELECT " + strconv.Itoa(i) + " AS liana_index"
		for column := range keyArgs {
			if w.Columns[column].IsInteger {
				row += ", CAST(? AS UNSIGNED) AS " + first.names[column]
			} else {
				row += ", CONCAT(?) AS " + first.names[column]
			}
		}
		rows = append(rows, row)
		args = append(args, keyArgs...)
	}
	return strings.Join(rows, " UNION ALL "), args
}

// keyArguments returns a query argument for each part of a key, or nil if the columns cannot hold the key. An integer
// column cannot hold "007", because the server would store another key.
func (w *Writer) keyArguments(key []string) (args []any) {
	first := w.set.Tables[0]
	for column, text := range key {
		arg, err := first.db.lookupArgument(first.types[column], text)
		if err != nil {
			return nil
		}
		if w.Columns[column].IsInteger && fmt.Sprint(arg) != text {
			return nil
		}
		args = append(args, arg)
	}
	return args
}

// checkRule returns an error unless route finds the first rows of each table where they are.
func (w *Writer) checkRule(ctx context.Context) error {
	if w.ShardRule == "" {
		return nil
	}

	pages, err := collect(ctx, w.set, func(ctx context.Context, t *Table) ([]Row, error) {
		return t.Page(ctx, nil, checkedRows)
	})
	if err != nil {
		return err
	}

	// NULL and negative numbers are not IDs, so no key has them.
	isInvalid := func(id string) bool { return id == "" || id[0] == '-' }
	rows := slices.DeleteFunc(slices.Concat(pages...), func(row Row) bool {
		key := texts(row.Values[:w.Keys])
		return slices.ContainsFunc(key, isInvalid) || w.keyArguments(key) == nil
	})
	keys := make([][]string, len(rows))
	for i, row := range rows {
		keys[i] = texts(row.Values[:w.Keys])
	}

	tables, err := w.route(ctx, keys)
	if err != nil {
		return err
	}
	for i, row := range rows {
		if tables[i] != w.set.Tables[row.Table] {
			return w.misplaced(row, tables[i].String())
		}
	}
	return nil
}

func (w *Writer) misplaced(row Row, table string) error {
	return fmt.Errorf("--shard-rule puts the row %s in %q; correct the rule, or move the row",
		w.set.Describe(row.Position), table)
}

// Scan passes all selected rows to fn, one page at a time. It calls fn concurrently for different databases.
// It fails if a row is not in the table that the shard rule gives, because Sync would never find that row.
func (w *Writer) Scan(ctx context.Context, fn func(context.Context, []Row) error) error {
	return w.set.eachDatabase(ctx, func(ctx context.Context, _ *Database, tables []*Table) error {
		for _, t := range tables {
			if err := w.scanTable(ctx, t, fn); err != nil {
				return err
			}
		}
		return nil
	})
}

func (w *Writer) scanTable(ctx context.Context, t *Table, fn func(context.Context, []Row) error) error {
	withRule := *t
	if w.ShardRule != "" {
		withRule.expressions = append(slices.Clone(t.expressions), w.rule())
	}

	width := len(t.expressions)
	for after := Key(nil); ; {
		rows, err := withRule.Page(ctx, after, scanRows)
		if err != nil {
			return err
		}

		for i, row := range rows {
			if w.ShardRule != "" && w.byName[string(row.Values[width])] != t {
				return w.misplaced(row, string(row.Values[width]))
			}
			rows[i].Values = row.Values[:width]
		}
		if err := fn(ctx, rows); err != nil {
			return err
		}

		if len(rows) < scanRows {
			return nil
		}
		after = rows[len(rows)-1].Key
	}
}

// texts converts values to strings. NULL becomes "".
func texts(values [][]byte) []string {
	out := make([]string, len(values))
	for i, value := range values {
		out[i] = string(value)
	}
	return out
}
