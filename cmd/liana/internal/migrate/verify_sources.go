package migrate

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/rediskeys"
	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// readerFor returns a rowReader over rows that have already been fetched.
func (s *tableSource) readerFor(rows []sqltable.Row) rowReader {
	return &tableRows{table: s.Table, opts: s.opts, timeColumn: s.opts.timeColumn(), page: rows, lastPage: true}
}

// columnIndex returns the index of the column with the role "src" or "dst".
func (s *tableSource) columnIndex(role string) int {
	return slices.IndexFunc(s.opts.Columns, func(c string) bool { return strings.HasPrefix(c, role+"=") })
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

func (s *tableSource) lookup(ctx context.Context, _ *Mapping, edges []edgeID) (rowReader, error) {
	var values [][]uint64
	for _, e := range edges {
		values = append(values, []uint64{e.src, e.dst})
	}
	rows, err := s.Find(ctx, []int{s.columnIndex("src"), s.columnIndex("dst")}, values)
	return s.readerFor(rows), err
}

// listColumns returns the indexes of the columns that hold a vertex's ID and its neighbors' IDs in direction d.
func (s *tableSource) listColumns(d lianav1.Direction) (owner, neighbor int) {
	if d == lianav1.Direction_IN {
		return s.columnIndex("dst"), s.columnIndex("src")
	}
	return s.columnIndex("src"), s.columnIndex("dst")
}

func (s *tableSource) count(ctx context.Context, _ *Mapping, d lianav1.Direction, id uint64) (uint64, bool, error) {
	owner, neighbor := s.listColumns(d)
	n, err := s.Count(ctx, neighbor, owner, id)
	return n, true, err
}

func (s *tableSource) neighbors(ctx context.Context, _ *Mapping, d lianav1.Direction, id uint64, limit int) ([]string, error) {
	owner, neighbor := s.listColumns(d)
	return s.Distinct(ctx, neighbor, owner, id, limit)
}

func (s *redisSource) sample(ctx context.Context, n int) (rowReader, error) {
	items, err := s.client.Sample(ctx, s.patterns(), n)
	return &redisRows{opts: s.opts, reader: &items}, err
}

// key returns the Redis key and member that represent an edge.
func (k *keyMapping) key(e edgeID) (key, member string) {
	id, other := e.src, e.dst
	if k.inbound {
		id, other = other, id
	}
	return k.Prefix + strconv.FormatUint(id, 10) + k.Suffix, strconv.FormatUint(other, 10)
}

func (s *redisSource) lookup(ctx context.Context, m *Mapping, edges []edgeID) (rowReader, error) {
	var queries []rediskeys.Item
	for i, key := range s.opts.keys {
		if key.edges == nil || key.edges.Type != m.Type {
			continue
		}
		for _, e := range edges {
			query := rediskeys.Item{Pattern: i}
			query.Key, query.Member = key.key(e)
			queries = append(queries, query)
		}
	}
	items, err := s.client.Lookup(ctx, s.patterns(), queries)
	return &redisRows{opts: s.opts, reader: &items}, err
}

// listKey returns the Redis key of a vertex's edge list. ok is false unless one non-bitmap key holds it all.
func (s *redisSource) listKey(m *Mapping, d lianav1.Direction, id uint64) (kind rediskeys.Kind, name string, ok bool) {
	var keys []*keyMapping
	for _, key := range s.opts.keys {
		if key.edges != nil && key.edges.Type == m.Type {
			keys = append(keys, key)
		}
	}
	if len(keys) != 1 || keys[0].inbound != (d == lianav1.Direction_IN) || keys[0].Kind == rediskeys.Bitmap {
		return kind, "", false
	}
	name, _ = keys[0].key(edgeID{src: id, dst: id})
	return keys[0].Kind, name, true
}

func (s *redisSource) count(ctx context.Context, m *Mapping, d lianav1.Direction, id uint64) (uint64, bool, error) {
	kind, name, ok := s.listKey(m, d, id)
	if !ok {
		return 0, false, nil
	}
	n, err := s.client.Size(ctx, kind, name)
	return n, true, err
}

func (s *redisSource) neighbors(ctx context.Context, m *Mapping, d lianav1.Direction, id uint64, limit int) ([]string, error) {
	kind, name, _ := s.listKey(m, d, id)
	return s.client.Scan(ctx, kind, name, limit)
}
