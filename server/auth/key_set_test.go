package auth

import (
	"reflect"
	"testing"
)

func TestRestoreReplacesEarlierAttempt(t *testing.T) {
	nameOf := func(identity uint64) string { return map[uint64]string{1: "like"}[identity] }
	s := KeySet{Keys: []Key{{ID: "initial"}, {ID: "former"}}}

	s = s.Restore(KeySet{Keys: []Key{{ID: "foreign"}, {ID: "initial"}}}, nameOf)
	s = s.Restore(KeySet{
		Keys:    []Key{{ID: "app", Grants: []Grant{{1, "like"}, {2, "later"}}}},
		Revoked: []string{"former"},
	}, nameOf)

	want := []Key{{ID: "app", Grants: []Grant{{1, "like"}, {0, "later"}}}, {ID: "initial"}}
	if !reflect.DeepEqual(s.Keys, want) {
		t.Errorf("got the keys %v, want %v", s.Keys, want)
	}
}
