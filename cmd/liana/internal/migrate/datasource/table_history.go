package datasource

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqltable"
)

const (
	// historyLookups is the number of excluded rows whose edges are looked up. One statement for each table suffices.
	historyLookups = 200
	// historyTimeout limits those lookups, because an import does not need an index on the IDs.
	historyTimeout = 30 * time.Second
)

// historyRemedy is needed because a condition on single rows cannot see that a like was taken back.
const historyRemedy = "if no row cancels another, add duplicates: first; if a later row cancels an earlier one, " +
	"select only the latest row of each edge, with NOT EXISTS in the key where, or with a view"

// findSuperseded implements Info.resolveDuplicates. It looks for an excluded version of an edge in the sample, and
// then in all rows of some edges that have an excluded row in the sample.
func (s *tableSource) findSuperseded(ctx context.Context, duplicates string) (ambiguities []string, err error) {
	if duplicates != "" || s.opts.Where == "" {
		return nil, nil
	}

	// isDistinct says for each table whether its keys show that the selected rows have no other versions in it.
	isDistinct := make([]bool, len(s.Tables))
	for i, t := range s.Tables {
		if isDistinct[i], err = t.IsUniqueBy(ctx, s.edgeColumns()); err != nil {
			return nil, err
		}
	}

	var sample []sqltable.Row
	for _, t := range s.Tables {
		rows, err := t.ReadEnds(ctx, nil, s.endRows())
		if err != nil {
			return nil, err
		}
		sample = append(sample, rows...)
	}
	if pair := s.findExcludedVersion(sample, isDistinct); pair != "" {
		return []string{pair + "; " + historyRemedy}, nil
	}

	// A key cannot tell a kind of thing, such as a comment, from a kind of action, such as an unlike.
	if pair := s.findExcludedVersion(sample, make([]bool, len(s.Tables))); pair != "" {
		return []string{pair + "; the table's unique key shows that they are of different kinds, but the second " +
			"may still cancel the first, as an unlike does; " + historyRemedy}, nil
	}
	if !s.rowsMayMove() && !slices.Contains(isDistinct, false) {
		return nil, nil
	}

	limited, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	rows, err := s.FindAll(limited, s.excludedLookups(sample))
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil {
		reason := fmt.Sprintf("cannot look up whether excluded rows cancel others (%v); %s", err, historyRemedy)
		return []string{reason}, nil
	}

	if pair := s.findExcludedVersion(rows, isDistinct); pair != "" {
		return []string{pair + "; " + historyRemedy}, nil
	}
	return nil, nil
}

// excludedLookups returns lookups for the edges of up to historyLookups excluded rows, spread evenly over a sample.
func (s *tableSource) excludedLookups(sample []sqltable.Row) (lookups []sqltable.Lookup) {
	columns := &s.opts.Mapping.vertices
	excluded := slices.DeleteFunc(sample, func(row sqltable.Row) bool { return !row.Excluded })
	for i := 0; i < len(excluded); i += 1 + (len(excluded)-1)/historyLookups {
		row := excluded[i]
		lookup := sqltable.Lookup{Filter: sqltable.Filter{
			columns.src: string(row.Values[columns.src]),
			columns.dst: string(row.Values[columns.dst]),
		}}
		if !s.rowsMayMove() {
			lookup.Tables = []int{row.Table}
		}
		lookups = append(lookups, lookup)
	}
	return lookups
}

// edgeColumns returns the indexes of the columns that identify an edge.
func (s *tableSource) edgeColumns() (columns []int) {
	for i, role := range strings.Split(s.opts.Mapping.Columns, ",") {
		if slices.Contains([]string{"src", "dst", "dst_type", "label"}, role) {
			columns = append(columns, i)
		}
	}
	return columns
}

// findExcludedVersion describes a selected row of an edge whose last row the condition excludes, or returns "".
// The source may then be a history, in which that row takes back the earlier one. The rows of each edge must be
// ordered by table and key.
func (s *tableSource) findExcludedVersion(rows []sqltable.Row, isDistinct []bool) string {
	columns := s.edgeColumns()
	last := make(map[string]sqltable.Row)
	for _, row := range slices.Backward(rows) {
		var edge string
		for _, i := range columns {
			edge += strconv.Quote(string(row.Values[i]))
		}

		later, found := last[edge]
		if !found {
			last[edge] = row
		}
		isOtherKind := later.Table == row.Table && isDistinct[row.Table]
		if later.Excluded && !row.Excluded && !isOtherKind {
			return fmt.Sprintf("the rows %s and %s have the same IDs, but only the first satisfies the condition",
				s.describeRow(row), s.describeRow(later))
		}
	}
	return ""
}

func (s *tableSource) describeRow(row sqltable.Row) string {
	t := s.Tables[row.Table]
	return t.Describe(row.Key) + " of " + t.Name()
}
