package sqltable

import (
	"context"
	"fmt"
	"strconv"
	"strings"
)

// CountRows has the servers count the rows that a scan with Page must return at least. It takes one query for each
// table, which has no time limit because it reads the whole table.
func (s *Set) CountRows(ctx context.Context) (uint64, error) {
	counts, err := collect(ctx, s, func(ctx context.Context, t *Table) (uint64, error) {
		n, err := t.countRows(ctx)
		if err != nil {
			return 0, fmt.Errorf("counting the rows of table %s: %w", t.name, err)
		}
		return n, nil
	})
	return sum(counts), err
}

func (t *Table) countRows(ctx context.Context) (uint64, error) {
	statement := "SELECT COUNT(*)" + t.from("")
	if t.uncheckedKey && t.allowRepeats { // A scan may omit the repeats of a row.
		statement = "SELECT COUNT(*) FROM (SELECT DISTINCT " + strings.Join(t.key, ", ") + t.from("") + ") liana_keys"
	}

	var records []record
	err := t.db.withRetry(ctx, func() error {
		return t.db.inSession(ctx, func(ctx context.Context, q querier) (err error) {
			records, err = scanAll(ctx, q, statement)
			return err
		})
	})
	if err != nil {
		return 0, err
	}
	if len(records) != 1 {
		return 0, fmt.Errorf("the server returned %d counts; give its own address instead of a proxy", len(records))
	}
	return strconv.ParseUint(string(records[0][0]), 10, 64)
}
