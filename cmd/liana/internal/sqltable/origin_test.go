package sqltable

import (
	"slices"
	"testing"
)

func TestTablesOf(t *testing.T) {
	first := &Database{identity: serverIdentity{id: "1", uuid: "a", executed: "a:1-3,\nold:1-5:9:tag:20-21"}}
	second := &Database{identity: serverIdentity{id: "2"}}
	s := &Set{byName: map[tableName][]*Table{}}
	for _, table := range []*Table{
		{db: first, database: "part_0", schema: "part_0", name: "likes"},
		{db: second, database: "part_1", schema: "part_1", name: "likes"},
		{db: new(Database), database: "shop", schema: "public", name: "likes"},
		{db: first, database: "both", schema: "both", name: "likes"},
		{db: second, database: "both", schema: "both", name: "likes"},
	} {
		s.add(table)
	}

	// A snapshot does not identify its server.
	if got, err := s.TablesOf(Origin{DB: "both", Table: "likes"}); !slices.Equal(got, []int{3, 4}) {
		t.Errorf("got the tables %v and error %v for a snapshot, want those of both servers", got, err)
	}

	const foreign = -1
	for origin, want := range map[Origin]int{
		{DB: "part_0", Table: "likes"}:                                  0,
		{DB: "part_0", Table: "votes"}:                                  foreign,
		{DB: "part_2", Table: "likes"}:                                  foreign,
		{Table: "likes"}:                                                foreign,
		{DB: "part_1", Table: "likes", ServerID: 2}:                     1,
		{DB: "part_1", Table: "likes", ServerID: 1}:                     foreign,
		{DB: "part_0", Table: "likes", ServerID: 1, GTID: "a:4"}:        0, // The commit is not visible yet.
		{DB: "part_0", Table: "likes", ServerID: 1, GTID: "b:1"}:        foreign,
		{DB: "part_0", Table: "likes", ServerID: 7, GTID: "old:5"}:      0,
		{DB: "part_0", Table: "likes", ServerID: 7, GTID: "old:6"}:      foreign,
		{DB: "part_0", Table: "likes", ServerID: 7, GTID: "old:9"}:      0,
		{DB: "part_0", Table: "likes", ServerID: 7, GTID: "old:20"}:     foreign,
		{DB: "part_0", Table: "likes", ServerID: 7, GTID: "old:tag:20"}: 0,
		{DB: "both", Table: "likes", ServerID: 2}:                       4,
		{DB: "shop", Schema: "public", Table: "likes"}:                  2,
		{DB: "shop", Schema: "other", Table: "likes"}:                   foreign,
		{DB: "other", Schema: "public", Table: "likes"}:                 foreign,
	} {
		got := foreign
		tables, err := s.TablesOf(origin)
		if len(tables) == 1 {
			got = tables[0]
		}
		if got != want || (err != nil) != (want == foreign) {
			t.Errorf("%+v: got table %d and error %v, want table %d", origin, got, err, want)
		}
	}
}
