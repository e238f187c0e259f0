package migrate

import (
	"context"

	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// tableNumber is the index of a table in its sqltable.Set, plus 1. It is 0 if the table is unknown, if the rows of
// an edge are in several tables, or if the source has nothing to choose from.
type tableNumber uint16

// indexes returns the value for sqltable.Lookup.Tables.
func (n tableNumber) indexes() []int {
	if n == 0 {
		return nil
	}
	return []int{int(n) - 1}
}

// shardedBy implements sourceInfo.shardedBy.
func (s *tableSource) shardedBy() string {
	if len(s.Tables) == 1 {
		return ""
	}
	return s.opts.shardedRole
}

func (s *tableSource) rowsMayMove() bool { return len(s.Tables) > 1 && s.opts.ShardedBy == "" }

// readerFor returns a rowReader over rows that have already been fetched.
func (s *tableSource) readerFor(rows []sqltable.Row) rowReader {
	return &tableRows{table: s, opts: s.opts, timeColumn: s.opts.timeColumn(), page: rows, lastPage: true}
}

func (s *tableSource) requirePrimary(ctx context.Context) error {
	if !s.opts.AssumePrimary {
		if err := s.RequirePrimary(ctx); err != nil {
			return err
		}
	}
	return s.RequireSameTables(ctx)
}

func (s *tableSource) sample(ctx context.Context, n int) (rowReader, error) {
	const rowsPerSample = 20
	var all []sqltable.Row
	for range (n + rowsPerSample - 1) / rowsPerSample {
		rows, err := s.Sample(ctx, rowsPerSample)
		if err != nil {
			return nil, err
		}
		all = append(all, rows...)
	}
	return s.readerFor(all), nil
}

// lookup does not filter by destination type, so that it also finds rows whose type is not recognized.
func (s *tableSource) lookup(ctx context.Context, _ comparedType, edges []edgeLookup) (rowReader, error) {
	columns := &s.opts.Mapping.vertices
	var lookups []sqltable.Lookup
	for _, e := range edges {
		filter := sqltable.Filter{columns.src: e.src, columns.dst: e.dst}
		lookups = append(lookups, sqltable.Lookup{Filter: filter, Tables: e.tables})
	}
	rows, err := s.Find(ctx, lookups)
	return s.readerFor(rows), err
}

// listRows returns the index of the neighbor ID column, and a filter that selects a vertex's edges
// in direction d.
func (s *tableSource) listRows(t comparedType, d lianav1.Direction, id string) (int, sqltable.Filter) {
	columns := &s.opts.Mapping.vertices
	owner := columns.src
	neighbor := columns.dst
	if d == lianav1.Direction_IN {
		owner, neighbor = neighbor, owner
	}
	filter := sqltable.Filter{owner: id}
	if columns.dstType >= 0 {
		filter[columns.dstType] = t.to.label
	}
	return neighbor, filter
}

func (s *tableSource) count(ctx context.Context, t comparedType, d lianav1.Direction, id string) (uint64, bool, error) {
	neighbor, filter := s.listRows(t, d, id)
	n, err := s.Count(ctx, neighbor, filter)
	return n, true, err
}

func (s *tableSource) neighbors(
	ctx context.Context, t comparedType, d lianav1.Direction, id string, limit int,
) ([]string, error) {
	neighbor, filter := s.listRows(t, d, id)
	return s.Distinct(ctx, neighbor, filter, limit)
}
