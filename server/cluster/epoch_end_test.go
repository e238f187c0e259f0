package cluster

import "testing"

// A paused leader can append an entry whose time is later than that of changes which its successor has committed.
func TestCutIgnoresTheTimeAfterAChangeOfLeader(t *testing.T) {
	cut := Cut{After: 10, Since: 1000, Term: 3}
	if got := cut.ForReplica(3); got != cut {
		t.Errorf("a replica of the same term gets %+v, want %+v", got, cut)
	}
	if got := cut.ForReplica(4); got.Since != 0 || got.After != cut.After {
		t.Errorf("a replica of a later term gets %+v, want every change after position %d", got, cut.After)
	}
}
