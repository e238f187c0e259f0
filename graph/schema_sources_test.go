package graph

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestSourceTablesFollowTheirType(t *testing.T) {
	must := func(s *Schema, err error) *Schema {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	before := DefaultSchema().ForCluster("a")
	favorite, _ := before.EdgeType("favorite")
	tables := []SourceTable{{"db1", "a"}, {"db1", "b"}, {"db2", "a"}}
	s := must(before.WithSourceTables(favorite.ID, []SourceTable{tables[2], tables[1], tables[0], tables[1]}, nil))

	const stored = `"sources":{"2":{"db1":["a","b"],"db2":["a"]}}}`
	if !strings.HasSuffix(string(s.Encode()), stored) {
		t.Errorf("got the stored form %s, want it to end with %s", s.Encode(), stored)
	}
	if must(s.WithSourceTables(favorite.ID, tables[:1], nil)) != s {
		t.Error("adding a recorded table changed the schema")
	}
	if s.CheckRevision(before.Revision()) != nil {
		t.Error("recording a table rejects a write that is in progress")
	}

	successor := func(favorite string) *Schema {
		return must(s.Successor(must(ParseSchema([]byte(strings.Replace(defaultSchema, "favorite", favorite, 1))))))
	}
	retired := must(s.WithSourceTables(favorite.ID, nil, tables[2:]))
	for name, c := range map[string]struct {
		schema *Schema
		want   []SourceTable
	}{
		"decoded":                 {must(DecodeSchema(s.Encode())), tables},
		"same file":               {successor("favorite"), tables},
		"renamed":                 {successor("star, renamed_from: favorite"), tables},
		"dropped":                 {successor("replacement"), nil},
		"restored":                {s.Restored(before), tables},
		"restored after retire":   {retired.Restored(s), tables[:2]},
		"restored in new cluster": {DefaultSchema().ForCluster("b").Restored(s), tables},
	} {
		if got := c.schema.SourceTables(favorite.ID); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}

	huge := []SourceTable{{"db1", strings.Repeat("x", MaxSourceBytes)}}
	if _, err := s.WithSourceTables(favorite.ID, huge, nil); !errors.Is(err, ErrSchema) {
		t.Errorf("got %v for tables above the limit, want ErrSchema", err)
	}
}
