package sqltable

import (
	"strings"
	"testing"
)

func find(t *testing.T, table *Table, filter Filter) ([]Row, error) {
	table.columns = make([]Column, len(table.names))
	table.ids = make([]binaryIDs, len(table.names))
	set := &Set{Databases: []*Database{table.db}, Tables: []*Table{table}}
	return set.Find(t.Context(), []Lookup{{Filter: filter}})
}

// Find must fail for a column that it cannot compare exactly. An empty result would imply that no rows exist.
func TestFindRejectsInexactColumnTypes(t *testing.T) {
	for sqlType, dialect := range map[string]dialect{
		"DECIMAL": mysqlDialect{}, "DOUBLE": mysqlDialect{}, "FLOAT8": postgresDialect{},
	} {
		table := &Table{
			db: &Database{dialect: dialect}, name: "likes", names: []string{"a", "b"},
			types: []string{sqlType, sqlType},
		}
		_, err := find(t, table, Filter{0: "1", 1: "2"})
		if err == nil || !strings.Contains(err.Error(), sqlType) {
			t.Errorf("%s: Find returned %v, want an error that names the type", sqlType, err)
		}
		_, err = table.Count(t.Context(), 0, Filter{1: "2"})
		if err == nil || !strings.Contains(err.Error(), sqlType) {
			t.Errorf("%s: Count returned %v, want an error that names the type", sqlType, err)
		}
	}
	small := &Table{db: &Database{dialect: postgresDialect{}}, names: []string{"a"}, types: []string{"INT2"}}
	if rows, err := find(t, small, Filter{0: "1048576"}); len(rows) > 0 || err != nil {
		t.Errorf("out-of-range value: got %v, %v, want no rows and no error", rows, err)
	}
}
