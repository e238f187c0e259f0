package commands

import (
	"context"
	"slices"
	"strconv"

	"github.com/lianadb/liana/cmd/liana/internal/rediskeys"
	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// these are given rows of the table.
func (o *tableOrigin) these(rows []sqltable.Row) rowReader {
	return &tableRows{table: o.Table, flags: o.flags, timeColumn: o.flags.timeColumn(), page: rows, last: true}
}

// column is the place of the column with a meaning.
func (o *tableOrigin) column(meaning string) int {
	return slices.IndexFunc(o.flags.columns, func(c string) bool { return len(c) > 3 && c[:4] == meaning+"=" })
}

func (o *tableOrigin) sample(ctx context.Context, n int) (rowReader, error) {
	const together = 20
	var all []sqltable.Row
	for range (n + together - 1) / together {
		rows, err := o.Sample(ctx, together)
		if err != nil {
			return nil, err
		}
		all = append(all, rows...)
	}
	return o.these(all), nil
}

func (o *tableOrigin) look(ctx context.Context, _ *mapping, edges []edgeID) (rowReader, error) {
	var values [][]uint64
	for _, e := range edges {
		values = append(values, []uint64{e.src, e.dst})
	}
	rows, err := o.Find(ctx, []int{o.column("src"), o.column("dst")}, values)
	return o.these(rows), err
}

// listColumns returns the columns with the owner of a list and with its neighbors.
func (o *tableOrigin) listColumns(d lianav1.Direction) (owner, neighbor int) {
	if d == lianav1.Direction_IN {
		return o.column("dst"), o.column("src")
	}
	return o.column("src"), o.column("dst")
}

func (o *tableOrigin) count(ctx context.Context, _ *mapping, d lianav1.Direction, id uint64) (uint64, bool, error) {
	owner, neighbor := o.listColumns(d)
	n, err := o.Count(ctx, neighbor, owner, id)
	return n, true, err
}

func (o *tableOrigin) neighbors(ctx context.Context, _ *mapping, d lianav1.Direction, id uint64, limit int) ([]string, error) {
	owner, neighbor := o.listColumns(d)
	return o.Distinct(ctx, neighbor, owner, id, limit)
}

func (o *keyOrigin) sample(ctx context.Context, n int) (rowReader, error) {
	items, err := o.source.Sample(ctx, o.patterns(), n)
	return &keyRows{flags: o.flags, reader: &items}, err
}

// key is the name of the key that has an edge, and the edge's member in it.
func (k *keyMapping) key(e edgeID) (key, member string) {
	id, other := e.src, e.dst
	if k.inbound {
		id, other = other, id
	}
	return k.Prefix + strconv.FormatUint(id, 10) + k.Suffix, strconv.FormatUint(other, 10)
}

func (o *keyOrigin) look(ctx context.Context, m *mapping, edges []edgeID) (rowReader, error) {
	var questions []rediskeys.Item
	for i, key := range o.flags.keys {
		if key.edges == nil || key.edges.Type != m.Type {
			continue
		}
		for _, e := range edges {
			question := rediskeys.Item{Pattern: i}
			question.Key, question.Member = key.key(e)
			questions = append(questions, question)
		}
	}
	items, err := o.source.Members(ctx, o.patterns(), questions)
	return &keyRows{flags: o.flags, reader: &items}, err
}

// listKey returns the key that holds a list, or false unless exactly one countable key does.
func (o *keyOrigin) listKey(m *mapping, d lianav1.Direction, id uint64) (kind rediskeys.Kind, name string, ok bool) {
	var keys []*keyMapping
	for _, key := range o.flags.keys {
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

func (o *keyOrigin) count(ctx context.Context, m *mapping, d lianav1.Direction, id uint64) (uint64, bool, error) {
	kind, name, ok := o.listKey(m, d, id)
	if !ok {
		return 0, false, nil
	}
	n, err := o.source.Size(ctx, kind, name)
	return n, true, err
}

func (o *keyOrigin) neighbors(ctx context.Context, m *mapping, d lianav1.Direction, id uint64, limit int) ([]string, error) {
	kind, name, _ := o.listKey(m, d, id)
	return o.source.Scan(ctx, kind, name, limit)
}
