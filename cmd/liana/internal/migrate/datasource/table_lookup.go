package datasource

import (
	"context"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqltable"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// TableNumber is the index of a table in its sqltable.Set, plus 1. It is 0 if the table is unknown, if the rows of
// an edge are in several tables, or if the source has nothing to choose from.
type TableNumber uint16

// Indexes returns the value for sqltable.Lookup.Tables.
func (n TableNumber) Indexes() []int {
	if n == 0 {
		return nil
	}
	return []int{int(n) - 1}
}

// shardedBy implements Info.ShardedBy.
func (s *tableSource) shardedBy() string {
	if len(s.Tables) == 1 {
		return ""
	}
	return s.opts.shardedRole
}

func (s *tableSource) rowsMayMove() bool { return len(s.Tables) > 1 && s.opts.ShardedBy == "" }

// readerFor returns a RowReader over rows that have already been fetched.
func (s *tableSource) readerFor(rows []sqltable.Row) RowReader {
	return &tableRows{table: s, page: rows, lastPage: true}
}

func (s *tableSource) RequirePrimary(ctx context.Context) error {
	if !s.opts.AssumePrimary {
		if err := s.Set.RequirePrimary(ctx); err != nil {
			return err
		}
	}
	return s.RequireSameTables(ctx)
}

func (s *tableSource) Sample(ctx context.Context, n int) (RowReader, error) {
	const rowsPerSample = 20
	var all []sqltable.Row
	for range (n + rowsPerSample - 1) / rowsPerSample {
		rows, err := s.Set.Sample(ctx, rowsPerSample)
		if err != nil {
			return nil, err
		}
		all = append(all, rows...)
	}
	return s.readerFor(all), nil
}

// Lookup does not filter by destination type, so that it also finds rows whose type is not recognized.
func (s *tableSource) Lookup(ctx context.Context, _ Variant, edges []EdgeLookup) (RowReader, error) {
	columns := &s.opts.Mapping.vertices
	var lookups []sqltable.Lookup
	for _, e := range edges {
		filter := sqltable.Filter{columns.src: e.Src, columns.dst: e.Dst}
		lookups = append(lookups, sqltable.Lookup{Filter: filter, Tables: e.Tables})
	}
	rows, err := s.Find(ctx, lookups)
	return s.readerFor(rows), err
}

// listRows returns the index of the neighbor ID column, and a filter that selects a vertex's edges
// in direction d.
func (s *tableSource) listRows(v Variant, d lianav1.Direction, id string) (int, sqltable.Filter) {
	columns := &s.opts.Mapping.vertices
	owner := columns.src
	neighbor := columns.dst
	if d == lianav1.Direction_IN {
		owner, neighbor = neighbor, owner
	}
	filter := sqltable.Filter{owner: id}
	if columns.dstType >= 0 {
		filter[columns.dstType] = columns.dstEndpoint(v).typeCode
	}
	return neighbor, filter
}

func (s *tableSource) Count(ctx context.Context, v Variant, d lianav1.Direction, id string) (uint64, bool, error) {
	neighbor, filter := s.listRows(v, d, id)
	n, err := s.Set.Count(ctx, neighbor, filter)
	return n, true, err
}

func (s *tableSource) Neighbors(
	ctx context.Context, v Variant, d lianav1.Direction, id string, limit int,
) ([]string, error) {
	neighbor, filter := s.listRows(v, d, id)
	texts, err := s.Distinct(ctx, neighbor, filter, limit)
	return s.opts.Mapping.vertices.parseNeighbors(v, d, texts), err
}
