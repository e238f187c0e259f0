package graph

import (
	"errors"
	"strings"
	"testing"
)

func TestStoredFormOfAuditedCutover(t *testing.T) {
	before := DefaultSchema().ForCluster("a")
	favorite, _ := before.EdgeType("favorite")
	s := before.WithCutovers(map[EdgeType]Cutover{favorite.ID: {Attempt: 1, Time: 2, AuditPosition: "p"}})

	const stored = `"cutovers":{"2":{"attempt":1,"time":2,"audit_position":"p"}},"cutovers_since":2}`
	if !strings.HasSuffix(string(s.Encode()), stored) {
		t.Errorf("got the stored form %s, want it to end with %s", s.Encode(), stored)
	}
}

func TestCutoverFollowsItsType(t *testing.T) {
	before := DefaultSchema().ForCluster("a")
	favorite, _ := before.EdgeType("favorite")
	s := before.WithCutovers(map[EdgeType]Cutover{favorite.ID: {Attempt: 1, Time: 2, Complete: true}})
	const stored = `"cutovers":{"2":{"attempt":1,"time":2,"complete":true}},"cutovers_since":2}`
	if !strings.HasSuffix(string(s.Encode()), stored) {
		t.Errorf("got the stored form %s, want it to end with %s", s.Encode(), stored)
	}
	if s.CheckRevision(before.Revision()) != nil || s.CheckRevision(MigrationRevision(s.Revision())) != nil {
		t.Error("a cutover rejects the revision of an ordinary write, or its own revision")
	}
	for name, wantRefusal := range map[string]bool{
		"favorite": true, "star, renamed_from: favorite": true, "replacement": false,
	} {
		file, err := ParseSchema([]byte(strings.Replace(defaultSchema, "favorite", name, 1)))
		if err != nil {
			t.Fatal(err)
		}
		next, err := s.Successor(file)
		if err != nil {
			t.Fatal(err)
		}
		if err := next.CheckMigration(favorite.ID); errors.Is(err, ErrCutOver) != wantRefusal {
			t.Errorf("%s: got %v, want a refusal: %t", name, err, wantRefusal)
		}
		if next.CheckRevision(MigrationRevision(before.Revision())) == nil {
			t.Errorf("%s: a migration write from before the cutover is accepted", name)
		}
	}
}
