package sqltable

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
)

// Set reads the union of several tables, such as the shards of one logical table. It does not know the
// sharding rule, so a [Lookup] names the tables to ask. It is not safe for concurrent use.
type Set struct {
	Databases []*Database
	// Tables is not empty. It is ordered like Databases, and then by schema and name.
	Tables []*Table

	pattern string
	// shardColumn is the index of Selection.ShardedBy, or -1.
	shardColumn int
	// descending is the order in which the last lookups read the tables.
	descending bool
}

// MaxTables is the maximum size of a Set.
const MaxTables = 10_000

// Position identifies a row of a Set. The zero value is before the first row.
type Position struct {
	// Table is an index into Set.Tables.
	Table int `json:"table,omitempty"`
	Key   Key `json:"key"`
}

// IsPattern reports whether a table name has wildcards.
func IsPattern(name string) bool { return strings.ContainsAny(name, "*?[") }

// OpenSet opens the selected tables of each database. It fails if one of the databases has none.
func OpenSet(ctx context.Context, databases []*Database, selection Selection) (*Set, error) {
	s := &Set{
		Databases:   databases,
		pattern:     selection.Table,
		shardColumn: slices.IndexFunc(selection.Columns, func(c Column) bool { return c.Name == selection.ShardedBy }),
	}

	// A server that is listed twice would make up for one that is missing.
	opened := make(map[[2]string]*Table)
	for _, d := range databases {
		names, err := d.matchTables(ctx, s.pattern)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", d.Address, err)
		}
		if len(names) == 0 {
			return nil, fmt.Errorf("%s: the pattern %q matches no table that the account may read",
				d.Address, s.pattern)
		}
		if len(s.Tables)+len(names) > MaxTables {
			return nil, fmt.Errorf("the pattern %q matches more than %d tables", s.pattern, MaxTables)
		}

		for _, name := range names {
			selection.Table = name
			t, err := d.openTable(ctx, selection)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", d.Address, err)
			}

			key := [2]string{t.server, t.Name()}
			if same := opened[key]; same != nil {
				return nil, fmt.Errorf("%s and %s are the same table; give the URL of each server once", same, t)
			}
			opened[key] = t
			s.add(t)
		}
	}

	if err := s.chooseFormats(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *Set) add(t *Table) {
	t.index = len(s.Tables)
	s.Tables = append(s.Tables, t)
}

// matchTables returns the sorted names of the tables that match a pattern, as "schema.name". A name without
// wildcards is returned unchanged.
func (d *Database) matchTables(ctx context.Context, pattern string) ([]string, error) {
	if !IsPattern(pattern) {
		return []string{pattern}, nil
	}

	statement := "SELECT table_schema, table_name FROM information_schema.tables"
	if !strings.Contains(pattern, ".") {
		statement += " WHERE table_schema = " + d.currentSchema()
		pattern = "*." + pattern
	}

	records, err := d.query(ctx, statement)
	if err != nil {
		return nil, fmt.Errorf("listing the tables: %w", err)
	}

	var names []string
	for _, values := range records {
		name := string(values[0]) + "." + string(values[1])
		matches, err := path.Match(pattern, name)
		if err != nil {
			return nil, fmt.Errorf("listing the tables: %w", err)
		}
		if matches {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return names, nil
}

// eachDatabase calls f for all databases concurrently.
func (s *Set) eachDatabase(ctx context.Context, f func(context.Context, *Database, []*Table) error) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, d := range s.Databases {
		group.Go(func() error {
			if err := f(ctx, d, s.TablesIn(d)); err != nil {
				return fmt.Errorf("%s: %w", d.Address, err)
			}
			return nil
		})
	}
	return group.Wait()
}

// TablesIn returns the tables of one database.
func (s *Set) TablesIn(d *Database) []*Table {
	return slices.DeleteFunc(slices.Clone(s.Tables), func(t *Table) bool { return t.db != d })
}

// collect returns the result of read for each table. It runs one query at a time in each database.
func collect[T any](ctx context.Context, s *Set, read func(context.Context, *Table) (T, error)) ([]T, error) {
	results := make([]T, len(s.Tables))
	err := s.eachDatabase(ctx, func(ctx context.Context, _ *Database, tables []*Table) error {
		for _, t := range tables {
			result, err := read(ctx, t)
			if err != nil {
				return err
			}
			results[t.index] = result
		}
		return nil
	})
	return results, err
}

// Page returns up to limit rows after a position. A short page marks the end of the last table.
func (s *Set) Page(ctx context.Context, after Position, limit int) ([]Row, error) {
	var rows []Row
	for after.Table < len(s.Tables) && len(rows) < limit {
		t := s.Tables[after.Table]
		page, err := t.Page(ctx, after.Key, limit-len(rows))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", t.db.Address, err)
		}

		rows = append(rows, page...)
		if len(page) > 0 {
			after = page[len(page)-1].Position
		} else {
			after = Position{Table: after.Table + 1}
		}
	}
	return rows, nil
}

// Count returns the sum of [Table.Count], so a value counts once for each table that has it.
func (s *Set) Count(ctx context.Context, column int, filter Filter) (uint64, error) {
	counts, err := collect(ctx, s, func(ctx context.Context, t *Table) (uint64, error) {
		return t.Count(ctx, column, filter)
	})
	return sum(counts), err
}

// Distinct concatenates the results of [Table.Distinct].
func (s *Set) Distinct(ctx context.Context, column int, filter Filter, limit int) ([]string, error) {
	values, err := collect(ctx, s, func(ctx context.Context, t *Table) ([]string, error) {
		return t.Distinct(ctx, column, filter, limit)
	})
	return slices.Concat(values...), err
}

// Estimate returns the approximate number of rows, or 0 if it is unknown.
func (s *Set) Estimate(ctx context.Context) (uint64, error) {
	counts, err := collect(ctx, s, func(ctx context.Context, t *Table) (uint64, error) { return t.Estimate(ctx) })
	return sum(counts), err
}

func sum(counts []uint64) (total uint64) {
	for _, n := range counts {
		total += n
	}
	return total
}

// Sample returns up to limit consecutive rows of a random table that has any.
func (s *Set) Sample(ctx context.Context, limit int) ([]Row, error) {
	for _, i := range rand.Perm(len(s.Tables)) {
		rows, err := s.Tables[i].Sample(ctx, limit)
		if err != nil {
			return rows, err
		}
		if len(rows) > 0 {
			return rows, nil
		}
	}
	return nil, nil
}

// HasUniqueKey reports whether a constraint guarantees that no two rows have the same value in a column.
func (s *Set) HasUniqueKey(column string) bool {
	return len(s.Tables) == 1 && s.Tables[0].HasUniqueKey(column)
}

// Describe formats a position for messages. It names the table only if there are several.
func (s *Set) Describe(p Position) string {
	t := s.Tables[p.Table]
	if len(s.Tables) == 1 {
		return t.Describe(p.Key)
	}
	return t.String() + " " + t.Describe(p.Key)
}
