package datasource

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/rediskeys"
)

// The score of a member, or the value of a hash field, is a column named "value". With score: none it has no
// role, but it may say which members count: applications often store 1 for a like and 0 for a canceled one.

const (
	valueColumn = "value"
	// redisSampleRows is the number of members of each pattern whose values are sampled.
	redisSampleRows = 10_000
)

// hasValues reports whether the keys hold edges that each have a score or a value.
func (k *keyMapping) hasValues() bool {
	return k.edges != nil && (k.Kind == rediskeys.SortedSet || k.Kind == rediskeys.Hash)
}

// value returns the value of an item. A score is normalized, because scans and lookups format it differently.
func (k *keyMapping) value(item *rediskeys.Item) []byte {
	if score, err := strconv.ParseFloat(item.Value, 64); err == nil && k.Kind == rediskeys.SortedSet {
		return strconv.AppendFloat(nil, score, 'f', -1, 64)
	}
	return []byte(item.Value)
}

// compileWhere parses the conditions, which apply to all patterns that have values.
func (o *RedisOptions) compileWhere() error {
	for _, text := range o.Where {
		name, cond, ok := parseCondition(text)
		if !ok || name != valueColumn {
			return cli.Usagef("where: want value=VALUE or value!=VALUE, got %q", text)
		}
		if !slices.ContainsFunc(o.keys, (*keyMapping).hasValues) {
			return cli.Usagef("where: applies only to the edges of zset and hash")
		}

		for _, key := range o.keys {
			if key.hasValues() {
				key.conditions = append(key.conditions, cond)
			}
		}
	}
	return nil
}

// selects reports whether a member satisfies the conditions.
func (k *keyMapping) selects(item *rediskeys.Item) bool {
	return len(k.conditions) == 0 || satisfies(k.value(item), k.conditions)
}

// ambiguities implements Info.ambiguities. It checks the values that have no role because of score: none.
func (s *redisSource) ambiguities(ctx context.Context) (ambiguities []string, err error) {
	for i, key := range s.opts.keys {
		if !key.hasValues() || s.opts.scoreMicros != 0 || s.opts.ignores(valueColumn) {
			continue
		}

		column := &unmappedColumn{name: valueColumn, inWhere: len(key.conditions) > 0}
		if err := s.sampleValues(ctx, i, column); err != nil {
			return nil, err
		}
		if !column.isFiltered() {
			ambiguities = append(ambiguities, fmt.Sprintf("the values of %s are neither mapped nor ignored:\n  %s\n"+
				"select members with where: value=VALUE, or add ignore_columns: value; a status or a kind may need "+
				"a filter, or a source for each value whose pattern ends in :LABEL", key.setting, column))
		}
	}
	return ambiguities, nil
}

// sampleValues adds the first members of a pattern to column.
func (s *redisSource) sampleValues(ctx context.Context, pattern int, column *unmappedColumn) error {
	key := s.opts.keys[pattern]
	reader := s.client.ReadPattern(s.patterns(), pattern)
	for range redisSampleRows {
		item, err := reader.Next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case !item.Vanished && item.Err == nil:
			column.add(key.value(item))
			column.filters = column.filters || !key.selects(item)
		}
	}
	return nil
}
