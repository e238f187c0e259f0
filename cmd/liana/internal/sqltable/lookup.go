package sqltable

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// A batch of lookups in hash-sharded tables has a row or two for most tables, and a statement costs the server
// about as much as ten rows. The lookups in the tables of one database therefore share a statement, which has a
// branch of UNION ALL for each table.
const (
	// maxBranchFilters is small because the server tests each row that it finds against all filters of its branch.
	maxBranchFilters = 200
	// These limits of a statement bound the server's memory for planning, and the number of tables that it locks.
	maxUnionFilters  = 1000
	maxUnionBranches = 64
)

// Lookup asks some tables for the rows that match a filter.
type Lookup struct {
	Filter Filter
	// Tables holds distinct indexes into Set.Tables. If it is empty, every table is asked.
	Tables []int
}

// Find returns the rows of the lookups, whose filters must all have the same columns. The rows of each lookup are
// in the order of Page.
//
// The tables are read at different moments, so one pass over all tables misses a row that moves to a table that
// has been read from one that has not. That move is complete when the pass ends, so a second pass finds the row.
func (s *Set) Find(ctx context.Context, lookups []Lookup) ([]Row, error) {
	rows, err := s.findOnce(ctx, lookups, false)
	if err != nil {
		return nil, err
	}
	if len(s.Tables) == 1 || s.rowsNeverMove {
		return rows, nil
	}

	again := slices.DeleteFunc(Unmatched(lookups, rows), func(l Lookup) bool { return len(l.Tables) > 0 })
	moved, err := s.findOnce(ctx, again, false)
	return append(rows, moved...), err
}

// FindExcluded returns the rows that match one of the lookups, but not Selection.Where.
func (s *Set) FindExcluded(ctx context.Context, lookups []Lookup) ([]Row, error) {
	if s.Tables[0].condition == "" {
		return nil, nil
	}
	return s.findOnce(ctx, lookups, true)
}

// Unmatched returns the lookups whose filter matches none of the rows. All filters must have the same columns.
// A row that has another of Column.Spellings does not count as a match, which at worst repeats its lookup.
func Unmatched(lookups []Lookup, rows []Row) (unmatched []Lookup) {
	if len(lookups) == 0 {
		return nil
	}

	columns := slices.Sorted(maps.Keys(lookups[0].Filter))
	keyOf := func(value func(column int) string) string {
		var key []byte
		for _, column := range columns {
			key = strconv.AppendQuote(key, value(column))
		}
		return string(key)
	}

	found := make(map[string]bool)
	for _, row := range rows {
		found[keyOf(func(column int) string { return string(row.Values[column]) })] = true
	}
	for _, l := range lookups {
		if !found[keyOf(func(column int) string { return l.Filter[column] })] {
			unmatched = append(unmatched, l)
		}
	}
	return unmatched
}

func (s *Set) findOnce(ctx context.Context, lookups []Lookup, excluded bool) ([]Row, error) {
	if len(lookups) == 0 {
		return nil, nil
	}

	var everywhere []Filter
	filters := make([][]Filter, len(s.Tables))
	for _, l := range lookups {
		if len(l.Tables) == 0 {
			everywhere = append(everywhere, l.Filter)
		}
		for _, i := range l.Tables {
			filters[i] = append(filters[i], l.Filter)
		}
	}

	rows := make([][]Row, len(s.Tables))
	err := s.eachDatabase(ctx, func(ctx context.Context, _ *Database, tables []*Table) error {
		slices.SortStableFunc(tables, func(a, b *Table) int { return strings.Compare(a.definition, b.definition) })
		u := &union{excluded: excluded, rows: rows}
		for _, t := range tables {
			for part := range slices.Chunk(slices.Concat(filters[t.index], everywhere), maxBranchFilters) {
				if err := u.add(ctx, t, part); err != nil {
					return err
				}
			}
		}
		return u.flush(ctx)
	})
	return slices.Concat(rows...), err
}

// union combines the lookups in the tables of one database into few statements.
type union struct {
	// excluded selects the rows that do not satisfy Selection.Where.
	excluded bool
	// rows receives the result for each table of the Set.
	rows [][]Row

	// The remaining fields describe the next statement. first is the table of its first branch.
	first    *Table
	branches []string
	args     []any
	filters  int
}

// add appends a branch to the next statement. If the branch does not fit, add runs that statement first.
func (u *union) add(ctx context.Context, t *Table, filters []Filter) error {
	isFull := len(u.branches) == maxUnionBranches || u.filters+len(filters) > maxUnionFilters
	// The server would convert or reject the values of columns that differ in their type or collation.
	differs := u.first != nil && u.first.definition != t.definition
	if isFull || differs {
		if err := u.flush(ctx); err != nil {
			return err
		}
	}

	where, args, err := t.where(u.args, filters...)
	if err != nil {
		return err
	}
	if where == "" {
		return nil
	}

	from := t.from(where)
	if u.excluded {
		from = t.fromExcluded(where)
	}
	if u.first == nil {
		u.first = t
	}
	t.lookedUp = true
	u.branches = append(u.branches, fmt.Sprintf("SELECT %d, %s%s", t.index, t.selectList(), from))
	u.args = args
	u.filters += len(filters)
	return nil
}

// flush runs the next statement, if it has a branch.
func (u *union) flush(ctx context.Context) error {
	if u.first == nil {
		return nil
	}

	var order []string
	for i := range u.first.key {
		order = append(order, strconv.Itoa(i+2)) // The first column is the index of the table.
	}
	statement := strings.Join(u.branches, " UNION ALL ") + " ORDER BY " + strings.Join(order, ", ")

	var found []Row
	each := func(values [][]byte) (err error) {
		row := u.first.newRow(values[1:])
		row.Table, err = strconv.Atoi(string(values[0]))
		found = append(found, row)
		return err
	}
	if err := u.first.db.query(ctx, func() { found = nil }, each, statement, u.args...); err != nil {
		return fmt.Errorf("looking up rows: %w", err)
	}

	for _, row := range found {
		u.rows[row.Table] = append(u.rows[row.Table], row)
	}
	*u = union{excluded: u.excluded, rows: u.rows}
	return nil
}
