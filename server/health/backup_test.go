package health

import "testing"

func TestBackupsAffectHealthOnlyIfConfigured(t *testing.T) {
	for name, test := range map[string]struct {
		backups    Backups
		want       State
		configured bool
		end        int64
	}{
		"none":         {Backups{Now: 1000}, Healthy, false, 0},
		"current":      {Backups{Start: 1, End: 940, Now: 1000}, Healthy, true, 940},
		"silent":       {Backups{Start: 1, End: 939, Now: 1000}, Degraded, true, 939},
		"failed":       {Backups{Start: 1, End: 999, Problem: "x", Now: 1000}, Degraded, true, 999},
		"first backup": {Backups{Problem: "x", Now: 1000}, Degraded, true, 0},
		"unconfirmed":  {Backups{End: 999, Problem: "x", Now: 1000}, Degraded, true, 0},
	} {
		shard := Group{Shard: new(uint32), HasLeader: true, Voters: 1, Available: 1}
		r := Evaluate(Node{}, &Cluster{Groups: []Group{shard}, Backups: test.backups})
		if r.State() != test.want || r.NotReady != nil {
			t.Errorf("%s: got %v and %v, want %v and a ready node", name, r.State(), r.NotReady, test.want)
		}
		got := r.Proto().GetRecoverable()
		if (got != nil) != test.configured || got.GetEndTime() != test.end {
			t.Errorf("%s: got the range %v", name, got)
		}
	}
}
