package datasource

import (
	"context"
	"errors"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqltable"
)

const (
	// tableSampleRows is the size of a sample. It is divided among the ends of all tables, so its cost does not
	// depend on their size. The last rows show a feature that was added late.
	tableSampleRows = 100_000
	// minEndRows is the least number of rows that is read at each end of a table.
	minEndRows = 50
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
			s.logf("warning: %v, so check yourself that none of the others decides which rows count", err)
			continue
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
