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
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// The score of a member, or the value of a hash field, is a column named "value". With score: none it has no
// role, but it may say which members count: applications often store 1 for a like and 0 for a canceled one.

const (
	valueColumn = "value"
	// redisSampleRows is the number of members of each pattern whose values are sampled.
	redisSampleRows = 10_000
	valueRemedy     = "select the members that count with where: value=VALUE; " +
		"only if the values do not matter, confirm that with ignore_columns: value"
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

// ambiguities implements Info.ambiguities. It samples the values that score: none ignores, and starts to watch them.
func (s *redisSource) ambiguities(ctx context.Context, _ []*lianav1.Mutation) (ambiguities []Ambiguity, err error) {
	for i, key := range s.opts.keys {
		if !key.hasValues() || s.opts.scoreMicros != 0 {
			continue
		}

		column := &ignoredColumn{
			name:      valueColumn,
			condition: func(value []byte) string { return valueColumn + "=" + string(value) },
			confirmed: s.opts.ignores(valueColumn),
			inWhere:   len(key.conditions) > 0,
		}
		if err := s.sampleValues(ctx, i, column); err != nil {
			return nil, err
		}

		logf := func(format string, args ...any) { s.logf("%s: %s", key.setting, fmt.Sprintf(format, args...)) }
		for _, ambiguity := range selectorAmbiguities([]*ignoredColumn{column}, "", logf) {
			ambiguity.Reason = "in " + key.setting + ", " + ambiguity.Reason
			if key.edges.needsLabel() {
				ambiguity.warnOfNoLabel(
					"give each value a source of its own, with where and a pattern that ends in :LABEL")
			}
			ambiguities = append(ambiguities, ambiguity)
		}
		if column.needsWatching() {
			key.watched = column
		}
	}
	return ambiguities, nil
}

// sampleValues adds the first members of a pattern to column.
func (s *redisSource) sampleValues(ctx context.Context, pattern int, column *ignoredColumn) error {
	key := s.opts.keys[pattern]
	reader := s.client.ReadPattern(s.patterns(), pattern)
	for n := 0; n < redisSampleRows && !column.confirmed; n++ {
		item, err := reader.Next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case item.Vanished || item.Err != nil:
		case key.selects(item):
			column.add(key.value(item))
		default:
			column.filters = true
		}
	}
	return nil
}

// checkWatched returns an error if a member shows that the ignored values may select members.
func (k *keyMapping) checkWatched(item *rediskeys.Item) error {
	if k.watched == nil {
		return nil
	}
	if err := k.watched.check(k.value(item), valueRemedy); err != nil {
		return fmt.Errorf("stopped at the member %q of %q, because %w", item.Member, item.Key, err)
	}
	return nil
}
