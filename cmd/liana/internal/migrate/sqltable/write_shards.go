package sqltable

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

const (
	// scanRows is the number of rows in a page of Scan.
	scanRows = 1000
	// routedIDs is the number of IDs for which one query evaluates the shard rule.
	routedIDs = 500
	// checkedRows is the number of rows of each table with which NewWriter tests the shard rule.
	checkedRows = 4
)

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

// route returns the table of each ID that may have a row. The first server evaluates the rule, so an ID
// costs the same for any number of tables.
func (w *Writer) route(ctx context.Context, ids []string) (map[string]*Table, error) {
	first := w.set.Tables[0]
	ids = slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return !first.canHold(id) })

	tables := make(map[string]*Table, len(ids))
	if w.ShardRule == "" {
		for _, id := range ids {
			tables[id] = first
		}
		return tables, nil
	}

	value := first.inCharset(0, "CONCAT(?)")
	if first.hasIntegerID() {
		value = "CAST(? AS UNSIGNED)"
	}

	for part := range slices.Chunk(ids, routedIDs) {
		rows := make([]string, len(part))
		args := make([]any, len(part))
		for i, id := range part {
			rows[i] = fmt.Sprintf("SELECT %d AS liana_index, %s AS %s", i, value, first.names[0])
			args[i] = id
			if first.ids[0].converts() { // The rule must see the value that the column holds.
				args[i] = []byte(first.ids[0].encode(id)[0])
			}
		}

		statement := fmt.Sprintf("SELECT liana_index, %s, %s FROM (%s) liana_ids",
			w.rule(), first.db.bytewise(first.names[0], first.types[0]), strings.Join(rows, " UNION ALL "))
		records, err := first.db.query(ctx, statement, args...)
		if err != nil {
			return nil, fmt.Errorf("applying --shard-rule to the column %s: %w", first.names[0], err)
		}

		for _, values := range records {
			i, err := strconv.Atoi(string(values[0]))
			if err == nil && first.collations[0] != "" && string(values[2]) != part[i] {
				continue // The column's character set lacks a character of the ID.
			}
			if err == nil {
				tables[part[i]], err = w.tableNamed(string(values[1]))
			}
			if err != nil {
				return nil, fmt.Errorf("applying --shard-rule to the column %s: %w", first.names[0], err)
			}
		}
	}
	return tables, nil
}

func (t *Table) hasIntegerID() bool { return strings.HasSuffix(t.types[0], "INT") }

// canHold reports whether a row can have an ID. An integer column cannot hold "007", because the server would find
// the row of another ID.
func (t *Table) canHold(id string) bool {
	arg, err := t.db.lookupArgument(t.types[0], id)
	return err == nil && len(t.ids[0].encode(id)) > 0 && (!t.hasIntegerID() || fmt.Sprint(arg) == id)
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

	rows := slices.Concat(pages...)
	var ids []string
	for _, row := range rows {
		if id := string(row.Values[0]); id != "" && id[0] != '-' { // NULL and negative numbers are not IDs.
			ids = append(ids, id)
		}
	}

	tables, err := w.route(ctx, ids)
	if err != nil {
		return err
	}
	for _, row := range rows {
		if t := tables[string(row.Values[0])]; t != nil && t != w.set.Tables[row.Table] {
			return w.misplaced(row, t.String())
		}
	}
	return nil
}

func (w *Writer) misplaced(row Row, table string) error {
	return fmt.Errorf("--shard-rule puts the row %s in %q; correct the rule, or move the row",
		w.set.Describe(row.Position), table)
}

// Scan passes all selected rows to fn, one page at a time. It calls fn concurrently for different databases.
// It fails if a row is not in the table that the shard rule gives, because Write would never find that row.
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
		if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
			// A failure would end the writes to the other tables too.
			t.db.logf("table %s did not answer within %s, and may be locked; retrying", t, queryTimeout)
			continue
		}
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			return nil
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
		after = rows[len(rows)-1].Key
	}
}
