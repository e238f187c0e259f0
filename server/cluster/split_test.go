package cluster

import (
	"testing"
	"time"

	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

// A replica is considered lost only if its node's reports omit it for all of missingReplicaTimeout.
// This also applies to learners, because the reconciler would otherwise wait for them forever.
func TestMissingReplicaIsConsideredLost(t *testing.T) {
	reportOf := func(shards ...uint32) *peerv1.GetReplicasResponse {
		r := &peerv1.GetReplicasResponse{}
		for _, id := range shards {
			r.Replicas = append(r.Replicas, &peerv1.Replica{Shard: id})
		}
		return r
	}
	start := time.Now()
	learner := voter("c")
	learner.voter = false
	another := &peerv1.GetReplicasResponse{Replicas: []*peerv1.Replica{{Shard: 7, Replica: "c-9"}}}
	for _, c := range []struct {
		name        string
		early, late *peerv1.GetReplicasResponse
		gone        bool
	}{
		{"present", reportOf(7), reportOf(7), false},
		{"failed to start", reportOf(1, 7), reportOf(7), false},
		{"node is unreachable", reportOf(1), nil, false},
		{"appears late", reportOf(1), reportOf(1, 7), false},
		{"never appears", reportOf(1), reportOf(1), true},
		{"just disappeared", reportOf(1, 7), reportOf(1), false},
		{"different replica ID", another, another, true},
	} {
		for _, third := range []raftMember{voter("c"), learner} {
			s := raftGroup{id: 7, leader: "a", members: []raftMember{voter("a"), voter("b"), third}}
			l := &reconciler{missingSince: map[string]time.Time{}}
			reports := nodeReports{"a": reportOf(7), "b": reportOf(7), "c": c.early}
			if _, lost := l.findLostMember(s, reports, nil, start); lost {
				t.Errorf("%s: the member was considered lost before the timeout", c.name)
			}
			reports["c"] = c.late
			m, lost := l.findLostMember(s, reports, nil, start.Add(missingReplicaTimeout+time.Second))
			wrongMember := lost && m.node != "c"
			if lost != c.gone || wrongMember {
				t.Errorf("%s, voter %v: %v, %v", c.name, third.voter, m, lost)
			}
		}
	}
}

// During a split, a lookup of the new shard returns the nodes of the shard being split.
func TestLookupsDuringSplit(t *testing.T) {
	mp := &catalog.Map{Version: 5, Shards: []catalog.Shard{
		{
			ID: 0, Last: 99, Replicas: []catalog.Replica{{Node: "a"}, {Node: "b"}},
			Splitting: &catalog.Split{At: 50, New: 2},
		},
		{ID: 1, First: 100, Last: 4095, Version: 3, Replicas: []catalog.Replica{{Node: "c"}}},
	}}
	maps := catalog.NewMapCache(mp)
	m := &Member{cfg: Config{Maps: maps}}
	if got := m.ReplicasOf(2); len(got) != 2 || got[0] != "a" {
		t.Errorf("replicas of the child = %v, want [a b]", got)
	}
	if got := m.ReplicasOf(9); got != nil {
		t.Errorf("replicas of an unknown shard = %v, want none", got)
	}
	claims := ShardDescriptors(mp)
	if len(claims) != 2 || claims[1].Shard != 1 || claims[1].Version != 3 || claims[1].First != 100 ||
		claims[1].Last != 4095 {
		t.Errorf("descriptors do not match the map: %+v", claims)
	}
}
