package admin

import (
	"strings"
	"testing"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestClusterStatusListsReadReplicas(t *testing.T) {
	resp := &lianav1.GetClusterResponse{
		Nodes:  []*lianav1.ClusterNode{{Id: "bbbb-2", Reachable: true, Replicas: 1}},
		Shards: []*lianav1.ClusterShard{{Id: 0, Leader: "aaaa-1"}, {Id: 1, Leader: "aaaa-1"}, {Id: 2}},
	}
	var without, with strings.Builder
	printCluster(&without, resp)
	if strings.Contains(strings.ToLower(without.String()), "read") {
		t.Errorf("a cluster without read replicas mentions them:\n%s", &without)
	}
	resp.Nodes[0].ReadReplicas = 2
	resp.Shards[0].ReadReplicas = []*lianav1.ClusterReplica{
		{Node: "bbbb-2"}, {Node: "cccc-3", CatchingUp: true, Lag: 5000}, {Node: "dddd-4", Fault: "disk error"},
	}
	// The lag is unknown while a shard has no leader.
	resp.Shards[2].ReadReplicas = []*lianav1.ClusterReplica{{Node: "bbbb-2", CatchingUp: true}}
	printCluster(&with, resp)
	for _, want := range []string{
		"\t1 + 2 read\t",
		"\nSHARD\tREAD REPLICAS\n0\tbbbb, cccc (catching up, 5000 entries behind), dddd (disk error)\n2\tbbbb\n",
	} {
		if !strings.Contains(with.String(), want) {
			t.Errorf("the output lacks %q:\n%s", want, &with)
		}
	}
	if got := replicasOn(resp, "bbbb-2"); got != 2 {
		t.Errorf("a drain would wait for %d replicas, want 2", got)
	}
}

func TestClusterStatusShowsRegions(t *testing.T) {
	resp := &lianav1.GetClusterResponse{
		Nodes:  []*lianav1.ClusterNode{{Id: "bbbb-2", Region: "west", Zone: "w1"}},
		Shards: []*lianav1.ClusterShard{{Catalog: true, ReadReplicas: []*lianav1.ClusterReplica{{Node: "bbbb-2"}}}},
	}
	var without, with strings.Builder
	printCluster(&without, resp)
	if text := without.String(); strings.Contains(text, "REGION") || strings.Contains(text, "primary") {
		t.Errorf("a cluster without regions mentions them:\n%s", text)
	}

	resp.PrimaryRegion = "east"
	resp.Health = &lianav1.Health{Standbys: []*lianav1.StandbyStatus{
		{Region: "north", Ready: true},
		{Region: "south", Problem: "it is down", LagSeconds: new(42.0)},
		{Region: "west", Ready: true, LagSeconds: new(0.11)},
	}}
	printCluster(&with, resp)
	for _, want := range []string{
		"primary\teast\n", "\tREGION\tZONE\t", "\twest\tw1\t", "READ REPLICAS\ncatalog\tbbbb\n",
		"standby\tnorth: ready; it is unknown how much",
		"standby\tsouth: NOT READY (it is down); at most 42.0s behind\n",
		"standby\twest: ready; a promotion would lose at most 0.2s of writes\n",
	} {
		if !strings.Contains(with.String(), want) {
			t.Errorf("the output lacks %q:\n%s", want, &with)
		}
	}
}

func TestNodesWithVotersDoNotLookEmpty(t *testing.T) {
	resp := &lianav1.GetClusterResponse{Shards: []*lianav1.ClusterShard{
		{Catalog: true, Replicas: []*lianav1.ClusterReplica{{Node: "voter"}}},
	}}
	for want, node := range map[string]*lianav1.ClusterNode{
		"catalog + 1 read": {Id: "voter", Reachable: true, ReadReplicas: 1},
		"0 + 1 read":       {Id: "other", Reachable: true, ReadReplicas: 1},
		"2":                {Id: "voter", Reachable: true, Replicas: 2},
		"unknown":          {Id: "voter", State: "active"},
	} {
		if got := formatReplicaCount(resp, node); got != want {
			t.Errorf("%v: got %q, want %q", node, got, want)
		}
	}
}

// A drained node cannot be removed until all replica moves away from it have finished.
func TestReplicasOnCountsUnfinishedMoves(t *testing.T) {
	a := &lianav1.GetClusterResponse{
		Shards: []*lianav1.ClusterShard{{MovingFrom: "a", Replicas: []*lianav1.ClusterReplica{{Node: "b"}}}},
	}
	for node, want := range map[string]int{"a": 1, "b": 1, "c": 0} {
		if got := replicasOn(a, node); got != want {
			t.Errorf("%d replicas on %s, want %d", got, node, want)
		}
	}
}
