package sqltable

import (
	"context"
	"fmt"
	"maps"
	"regexp"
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
	if len(s.Tables) == 1 {
		return s.findOnce(ctx, lookups, selectedRows)
	}
	if s.shardColumn >= 0 {
		located, err := s.locate(ctx, lookups)
		if err != nil {
			return nil, err
		}
		return s.findOnce(ctx, located, selectedRows)
	}

	rows, err := s.findOnce(ctx, lookups, selectedRows)
	if err != nil {
		return nil, err
	}

	again := slices.DeleteFunc(Unmatched(lookups, rows), func(l Lookup) bool { return len(l.Tables) > 0 })
	moved, err := s.findOnce(ctx, again, selectedRows)
	return append(rows, moved...), err
}

// locate fills in the tables of the lookups that have none, and drops those for which no table has a row with the
// value of Selection.ShardedBy. Finding that value in an index costs much less than a lookup, and many lookups
// share a value.
func (s *Set) locate(ctx context.Context, lookups []Lookup) (located []Lookup, _ error) {
	var probes []Lookup
	tables := make(map[string][]int)
	valueOf := make(map[string]string)
	for _, l := range lookups {
		value := l.Filter[s.shardColumn]
		if _, asked := tables[value]; !asked && len(l.Tables) == 0 {
			tables[value] = nil
			probes = append(probes, Lookup{Filter: Filter{s.shardColumn: value}})
			for _, text := range s.Tables[0].encodings(s.shardColumn, value) {
				valueOf[text] = value
			}
		}
	}
	found, err := s.findOnce(ctx, probes, shardValues)
	if err != nil {
		return nil, err
	}

	// A table may return a value in yet another form, for example with padding. It is then asked for all values.
	unclear := make(map[int]bool)
	for _, row := range found {
		if value, asked := valueOf[string(row.Values[0])]; asked {
			tables[value] = append(tables[value], row.Table)
		} else {
			unclear[row.Table] = true
		}
	}

	for _, l := range lookups {
		if len(l.Tables) == 0 {
			l.Tables = slices.AppendSeq(slices.Clone(tables[l.Filter[s.shardColumn]]), maps.Keys(unclear))
			slices.Sort(l.Tables)
			l.Tables = slices.Compact(l.Tables)
		}
		if len(l.Tables) > 0 {
			located = append(located, l)
		}
	}
	return located, nil
}

// FindAll makes one pass of Find that also returns the rows that Selection.Where excludes.
func (s *Set) FindAll(ctx context.Context, lookups []Lookup) ([]Row, error) {
	return s.findOnce(ctx, lookups, allRows)
}

// Unmatched returns the lookups whose filter matches none of the rows. All filters must have the same columns.
// A row that has another of Column.Encodings does not count as a match, which at worst repeats its lookup.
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

func (s *Set) findOnce(ctx context.Context, lookups []Lookup, kind lookupKind) ([]Row, error) {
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

	// By default, MySQL keeps 250 tables open for a connection, and closes the least recently used one. If
	// all passes had the same direction, each would have to open every table again.
	s.descending = !s.descending

	rows := make([][]Row, len(s.Tables))
	err := s.eachDatabase(ctx, func(ctx context.Context, _ *Database, tables []*Table) error {
		if s.descending {
			slices.Reverse(tables)
		}
		slices.SortStableFunc(tables, func(a, b *Table) int { return strings.Compare(a.definition, b.definition) })
		u := &union{kind: kind, rows: rows}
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

// lookupKind says what a lookup returns.
type lookupKind int

const (
	selectedRows lookupKind = iota
	// allRows includes those that do not satisfy Selection.Where.
	allRows
	// shardValues are rows without a key, which hold the distinct values of the one column of the filters.
	shardValues
)

// branch returns a query without its first word SELECT, or "" if no row can match. The first column is the index
// of the table. branch appends the query's arguments to args.
func (t *Table) branch(kind lookupKind, filters []Filter, args []any) (statement string, _ []any, _ error) {
	if kind == shardValues {
		return t.valuesBranch(filters, args)
	}

	where, args, err := t.where(args, filters...)
	if err != nil {
		return "", nil, err
	}
	if where == "" {
		return "", args, nil
	}

	list := t.selectList()
	from := t.from(where)
	if kind == allRows {
		list += ", " + t.isSelected()
		from = " FROM " + t.qualifiedName() + " WHERE " + where
	}
	return fmt.Sprintf("%d, %s%s", t.index, list, from), args, nil
}

// valuesBranch ignores Selection.Where, so that the server needs only the index.
func (t *Table) valuesBranch(filters []Filter, args []any) (statement string, _ []any, _ error) {
	column := slices.Collect(maps.Keys(filters[0]))[0]
	var values []any
	for _, filter := range filters {
		more, err := t.lookupArguments(column, filter[column])
		if err != nil {
			return "", nil, err
		}
		values = append(values, more...)
	}
	if len(values) == 0 {
		return "", args, nil
	}

	operands, args := t.bindValues(column, values, args)
	name := t.names[column]
	return fmt.Sprintf("DISTINCT %d, %s FROM %s WHERE %s", t.index,
		t.db.bytewise(name, t.types[column]), t.qualifiedName(), equalsAny(name, operands)), args, nil
}

// union combines the lookups in the tables of one database into few statements.
type union struct {
	kind lookupKind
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
	filters, err := t.holdable(ctx, filters...)
	if err != nil {
		return err
	}
	if len(filters) == 0 {
		return nil
	}

	isFull := len(u.branches) == maxUnionBranches || u.filters+len(filters) > maxUnionFilters
	// The server would convert or reject the values of columns that differ in their type or collation.
	differs := u.first != nil && u.first.definition != t.definition
	if isFull || differs {
		if err := u.flush(ctx); err != nil {
			return err
		}
	}

	branch, args, err := t.branch(u.kind, filters, u.args)
	if err != nil {
		return err
	}
	if branch == "" {
		return nil
	}

	if u.first == nil {
		u.first = t
	}
	u.branches = append(u.branches, "SELECT "+u.hints(t, len(filters))+branch)
	u.args = args
	u.filters += len(filters)
	return nil
}

// hints returns MySQL's optimizer hints for the next branch. They make a few filters in each of many tables as cheap
// as many filters in one. A server that does not know a hint ignores it.
func (u *union) hints(t *Table, filters int) string {
	var hints string
	if len(u.branches) == 0 { // For fewer than 200 values, MySQL would also search the index to estimate their rows.
		hints += "SET_VAR(eq_range_index_dive_limit = 1) "
	}
	if filters > 1 && u.kind != shardValues && plainName.MatchString(t.name) { // MySQL would scan a small table.
		hints += "JOIN_INDEX(" + t.db.quote(t.name) + ") "
	}

	if hints == "" || t.db.dialect != (mysqlDialect{}) {
		return ""
	}
	return "/*+ " + hints + "*/ "
}

// flush runs the next statement, if it has a branch.
func (u *union) flush(ctx context.Context) error {
	if u.first == nil {
		return nil
	}

	statement := strings.Join(u.branches, " UNION ALL ")
	if u.kind != shardValues {
		statement += " ORDER BY 1"
		for i := range u.first.key {
			statement += ", " + strconv.Itoa(i+2)
		}
	}

	records, err := u.first.db.query(ctx, statement, u.args...)
	if err != nil {
		return fmt.Errorf("looking up rows: %w", err)
	}

	for _, values := range records {
		var row Row
		switch u.kind {
		case selectedRows:
			row = u.first.newRow(values[1:])
		case allRows:
			row = u.first.newMarkedRow(values[1:])
		case shardValues:
			row.Values = values[1:]
		}

		if row.Table, err = strconv.Atoi(string(values[0])); err != nil {
			return fmt.Errorf("looking up rows: %w", err)
		}
		u.rows[row.Table] = append(u.rows[row.Table], row)
	}
	*u = union{kind: u.kind, rows: u.rows}
	return nil
}

// plainName matches a name that needs no quotes.
var plainName = regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)
