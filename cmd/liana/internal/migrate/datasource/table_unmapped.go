package datasource

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqltable"
)

const (
	// tableSampleRows is the size of a sample. It is divided among the ends of all tables, so its cost does not
	// depend on their size. The last rows show a feature that was added late.
	tableSampleRows = 100_000
	// minEndRows is the least number of rows that is read at each end of a table.
	minEndRows = 50
	// hiddenColumns stands in ignore_columns for the columns of a table that the account may not read completely.
	hiddenColumns = "*"
)

// endRows returns the number of rows that a sample reads at each end of a table.
func (s *tableSource) endRows() int { return max(tableSampleRows/2/len(s.Tables), minEndRows) }

// ambiguities implements Info.ambiguities.
func (s *tableSource) ambiguities(ctx context.Context) ([]string, error) {
	columns, err := s.columnAmbiguities(ctx)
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
	return slices.Concat(columns, cases, zones), nil
}

// columnAmbiguities checks the columns that have no role. A column that is the whole key of its table is exempt,
// because a value that identifies one row is neither a status nor a kind.
func (s *tableSource) columnAmbiguities(ctx context.Context) ([]string, error) {
	var unmapped []*unmappedColumn
	byName := make(map[string]*unmappedColumn)
	for _, t := range s.Tables {
		columns, err := t.OtherColumns(ctx)
		if errors.Is(err, sqltable.ErrColumnsHidden) {
			if s.opts.ignores(hiddenColumns) {
				continue
			}
			return []string{fmt.Sprintf("%v, and one of the others may decide which rows count; grant SELECT on the "+
				"whole table, or check them yourself and add ignore_columns: '%s'", err, hiddenColumns)}, nil
		}
		if err != nil {
			return nil, err
		}

		columns = slices.DeleteFunc(columns, func(c sqltable.OtherColumn) bool {
			return c.IsKey || s.opts.ignores(c.Name)
		})
		if len(columns) == 0 {
			continue
		}
		rows, err := t.ReadEnds(ctx, columns, s.endRows())
		if err != nil {
			return nil, err
		}

		for i, c := range columns {
			column := byName[c.Name]
			if column == nil {
				column = &unmappedColumn{name: c.Name, inWhere: c.InWhere}
				byName[c.Name] = column
				unmapped = append(unmapped, column)
			}
			for _, row := range rows {
				column.add(row.Others[i])
				column.filters = column.filters || row.Excluded
			}
		}
	}
	return unmappedAmbiguities(unmapped, asKeys), nil
}
