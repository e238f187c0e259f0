package datasource

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqltable"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// tableSampleRows is the size of the sample of ignored columns. It is divided among the ends of all
	// tables, so its cost does not depend on their size. The last rows show a feature that was added late.
	tableSampleRows = 100_000
	// minEndRows is the least number of rows that is read at each end of a table.
	minEndRows = 50
	// historyLookups is the number of excluded rows whose edges are looked up. One statement for each table suffices.
	historyLookups = 200
	// historyTimeout limits those lookups, because an import does not need an index on the IDs.
	historyTimeout = 30 * time.Second
)

// historyRemedy is needed because a condition on single rows cannot see that a like was taken back.
const historyRemedy = "if a later row cancels an earlier one, select only the latest row of each edge, with " +
	"NOT EXISTS in the key where, or with a view"

// tableRemedy is the advice for a column that seems to select rows only after the command has started.
const tableRemedy = "select the rows that count with the key where, or give the column a role in columns; " +
	"only if a column does not matter, confirm that with ignore_columns: NAME; " + historyRemedy

// ambiguities implements Info.ambiguities.
func (s *tableSource) ambiguities(ctx context.Context, _ []*lianav1.Mutation) ([]Ambiguity, error) {
	ignored, err := s.ignoredAmbiguities(ctx)
	if err != nil {
		return nil, err
	}
	cases, err := s.caseAmbiguities(ctx)
	if err != nil {
		return nil, err
	}
	zones, err := s.zoneAmbiguities(ctx)
	if err != nil {
		return nil, err
	}
	return slices.Concat(ignored, cases, zones), nil
}

// ignoredAmbiguities samples the ignored columns once, and starts to watch them.
func (s *tableSource) ignoredAmbiguities(ctx context.Context) ([]Ambiguity, error) {
	if s.watched != nil {
		return nil, nil
	}

	var all []*ignoredColumn
	byName := make(map[string]*ignoredColumn)
	ofTable := make([][]sqltable.IgnoredColumn, len(s.Tables))
	for i, t := range s.Tables {
		columns, err := t.IgnoredColumns(ctx)
		if errors.Is(err, sqltable.ErrColumnsHidden) {
			s.logf("warning: %v, so check yourself that none of the others decides which rows count", err)
			continue
		}
		if err != nil {
			return nil, err
		}

		// A row that has a vertex ID as its key is that vertex, whatever its other columns say.
		isVertexTable := s.opts.hasCounters() && t.HasUniqueKey(s.opts.sqlColumns[0].Name)
		for _, column := range columns {
			if byName[column.Name] == nil {
				byName[column.Name] = &ignoredColumn{
					name:      column.Name,
					condition: column.Condition,
					mayBeKey:  column.StartsKey,
					confirmed: column.IsKey || isVertexTable || s.opts.ignores(column.Name),
					inWhere:   column.InWhere,
				}
				all = append(all, byName[column.Name])
			}
			if !byName[column.Name].confirmed {
				ofTable[i] = append(ofTable[i], column)
			}
		}

		if err := s.sampleIgnored(ctx, t, ofTable[i], byName); err != nil {
			return nil, err
		}
	}

	if ambiguities := selectorAmbiguities(all, historyRemedy, s.logf); ambiguities != nil {
		if s.opts.Mapping.needsLabel() {
			ambiguities[0].offerLabels(all, asKeys, func(i int) Setting {
				return Setting{"columns", strings.Join(s.opts.Columns, ",") + ",label=" + all[i].name}
			})
		}
		return ambiguities, nil
	}

	s.watched = make([][]*ignoredColumn, len(s.Tables))
	for i, t := range s.Tables {
		columns := slices.DeleteFunc(ofTable[i],
			func(column sqltable.IgnoredColumn) bool { return !byName[column.Name].needsWatching() })
		t.Watch(columns)
		for _, column := range columns {
			s.watched[i] = append(s.watched[i], byName[column.Name])
		}
	}
	return nil, nil
}

// sampleIgnored adds the first and the last rows of one table to the summaries of its columns.
func (s *tableSource) sampleIgnored(
	ctx context.Context, t *sqltable.Table, columns []sqltable.IgnoredColumn, byName map[string]*ignoredColumn,
) error {
	if len(columns) == 0 {
		return nil
	}
	rows, err := t.ReadEnds(ctx, columns, s.endRows())
	if err != nil {
		return err
	}

	for i, column := range columns {
		summary := byName[column.Name]
		for _, row := range rows {
			if !row.Excluded {
				summary.add(row.Watched[i])
			} else if column.InWhere {
				summary.filters = true
			}
		}
	}
	return nil
}

// endRows returns the number of rows that a sample reads at each end of a table.
func (s *tableSource) endRows() int { return max(tableSampleRows/2/len(s.Tables), minEndRows) }

// findSuperseded implements Info.resolveDuplicates. It returns the historyAmbiguity of the sample, or else that of
// all rows of some edges that have an excluded row in the sample.
func (s *tableSource) findSuperseded(ctx context.Context, duplicates string) (ambiguities []Ambiguity, err error) {
	if duplicates != "" || s.opts.Where == "" {
		return nil, nil
	}

	var sample []sqltable.Row
	for _, t := range s.Tables {
		rows, err := t.ReadEnds(ctx, nil, s.endRows())
		if err != nil {
			return nil, err
		}
		sample = append(sample, rows...)
	}
	if ambiguity := s.historyAmbiguity(sample); ambiguity != "" {
		return []Ambiguity{{Reason: ambiguity}}, nil
	}

	limited, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	rows, err := s.FindAll(limited, s.excludedLookups(sample))
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil {
		return []Ambiguity{{
			Reason:   fmt.Sprintf("cannot look up whether excluded rows cancel others (%v); %s", err, historyRemedy),
			Remedies: []Remedy{independentRows},
		}}, nil
	}

	if ambiguity := s.historyAmbiguity(rows); ambiguity != "" {
		return []Ambiguity{{Reason: ambiguity}}, nil
	}
	return nil, nil
}

// excludedLookups returns lookups for the edges of up to historyLookups excluded rows, spread evenly over a sample.
func (s *tableSource) excludedLookups(sample []sqltable.Row) (lookups []sqltable.Lookup) {
	roles := strings.Split(s.opts.Mapping.Columns, ",")
	excluded := slices.DeleteFunc(sample, func(row sqltable.Row) bool { return !row.Excluded })
	for i := 0; i < len(excluded); i += 1 + (len(excluded)-1)/historyLookups {
		row := excluded[i]
		lookup := sqltable.Lookup{Filter: sqltable.Filter{}}
		for column, role := range roles {
			if role == "src" || role == "dst" {
				lookup.Filter[column] = string(row.Values[column])
			}
		}
		if !s.rowsMayMove() {
			lookup.Tables = []int{row.Table}
		}
		lookups = append(lookups, lookup)
	}
	return lookups
}

// historyAmbiguity returns an ambiguity if an edge has a selected row, but the condition excludes its last one.
// The source may then be a history, in which that row takes back the earlier one. The rows of each edge must be
// ordered by table and key.
func (s *tableSource) historyAmbiguity(rows []sqltable.Row) string {
	roles := strings.Split(s.opts.Mapping.Columns, ",")
	last := make(map[string]sqltable.Row)
	for _, row := range slices.Backward(rows) {
		var edge string
		for i, role := range roles {
			if slices.Contains([]string{"src", "dst", "dst_type", "label"}, role) {
				edge += strconv.Quote(string(row.Values[i]))
			}
		}

		later, found := last[edge]
		if !found {
			last[edge] = row
		}
		if later.Excluded && !row.Excluded {
			return fmt.Sprintf("the rows %s and %s are the same edge, but only the first satisfies the condition; %s; "+
				"otherwise add duplicates: first", s.describeRow(row), s.describeRow(later), historyRemedy)
		}
	}
	return ""
}

func (s *tableSource) describeRow(row sqltable.Row) string {
	t := s.Tables[row.Table]
	return t.Describe(row.Key) + " of " + t.Name()
}

// checkWatched returns an error if a row shows that an ignored column may select rows.
func (s *tableSource) checkWatched(row sqltable.Row) error {
	for i, value := range row.Watched {
		if err := s.watched[row.Table][i].check(value, tableRemedy); err != nil {
			return fmt.Errorf("stopped at the row %s, because %w", s.Describe(row.Position), err)
		}
	}
	return nil
}
