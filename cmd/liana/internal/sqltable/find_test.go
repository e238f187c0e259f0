package sqltable

import (
	"strings"
	"testing"
)

// Rows that cannot be asked for may be there: an empty answer would say that they are not.
func TestFindRejectsInexactColumnTypes(t *testing.T) {
	for sqlType, dialect := range map[string]dialect{"DECIMAL": mysqlDialect{}, "DOUBLE": mysqlDialect{}, "TEXT": mysqlDialect{}, "FLOAT8": postgresDialect{}} {
		table := &Table{db: &Database{dialect: dialect}, name: "likes", names: []string{"a", "b"}, types: []string{sqlType, sqlType}}
		if _, err := table.Find(t.Context(), []int{0, 1}, [][]uint64{{1, 2}}); err == nil || !strings.Contains(err.Error(), sqlType) {
			t.Errorf("%s: finding: got %v", sqlType, err)
		}
		if _, err := table.Count(t.Context(), 0, 1, 2); err == nil || !strings.Contains(err.Error(), sqlType) {
			t.Errorf("%s: counting: got %v", sqlType, err)
		}
	}
	small := &Table{db: &Database{dialect: postgresDialect{}}, names: []string{"a"}, types: []string{"INT2"}}
	if rows, err := small.Find(t.Context(), []int{0}, [][]uint64{{1 << 20}}); len(rows) > 0 || err != nil {
		t.Errorf("a number beyond the column: got %v, %v", rows, err)
	}
}
