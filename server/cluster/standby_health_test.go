package cluster

import (
	"fmt"
	"testing"
	"time"

	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/health"
)

// standbyFixture returns a cluster whose node a leads the catalog and two shards. The nodes x and y are the standby.
// Their copies are 2 s and 30 s stale.
func standbyFixture() (*catalog.Map, nodeReports) {
	mp := &catalog.Map{
		Version:       1,
		Replication:   1,
		PrimaryRegion: "east",
		Nodes: []catalog.Node{
			{ID: "a", Region: "east", Storage: true, State: catalog.Active},
			{ID: "x", Region: "west", Storage: true, State: catalog.Active},
			{ID: "y", Region: "west", Storage: true, State: catalog.Active},
		},
		Shards:  []catalog.Shard{{ID: 0}, {ID: 1}},
		Catalog: catalog.Shard{ID: catalogShard},
	}
	for _, s := range mp.Groups() {
		s.Replicas = []catalog.Replica{{Node: "a"}}
		s.ReadReplicas = []string{"x", "y"}
	}

	reports := nodeReports{}
	for node, seconds := range map[string]uint64{"a": 0, "x": 2, "y": 30} {
		reports[node] = new(peerv1.GetReplicasResponse)
		for _, id := range []uint32{0, 1, catalogShard} {
			reports[node].Replicas = append(reports[node].Replicas, &peerv1.Replica{
				Shard:       id,
				Replica:     node + "-1",
				Leader:      node == "a",
				Applied:     100 - seconds,
				StalenessMs: new(1000 * seconds),
				Members:     []*peerv1.Member{{Replica: "a-1", Voter: true}},
			})
		}
	}
	return mp, reports
}

func TestStandbyReadinessAndLag(t *testing.T) {
	// both changes the standby's copies of a shard.
	both := func(shard uint32, change func(*peerv1.Replica)) func(nodeReports) {
		return func(reports nodeReports) {
			change(replicaOf(reports["x"], shard))
			change(replicaOf(reports["y"], shard))
		}
	}
	wrongClock := &peerv1.ClockReading{Wall: 5e6, Confirmed: true}

	// Each case changes the reports of a second poll, which is one second after the first.
	for name, test := range map[string]struct {
		change       func(nodeReports)
		lag, problem string
	}{
		"the newest copy counts": {func(nodeReports) {}, "2s", ""},
		"its node is down":       {func(r nodeReports) { delete(r, "x") }, "30s", ""},
		"it has failed":          {func(r nodeReports) { r["x"].Replicas[1].Failed = true }, "30s", ""},
		"it has restarted":       {both(1, func(r *peerv1.Replica) { r.StalenessMs = nil }), "3s", ""},
		"it was replaced": {
			both(1, func(r *peerv1.Replica) { r.Replica, r.StalenessMs = "new", nil }), "unknown", "",
		},
		"the leader has nothing newer": {
			func(r nodeReports) {
				for _, leader := range r["a"].Replicas {
					leader.Applied = 98
				}
			}, "0s", "",
		},
		"the region is down": {
			func(r nodeReports) { delete(r, "x"); delete(r, "y") }, "3s", "none of its nodes responds",
		},
		"the catalog is empty": {
			both(catalogShard, func(r *peerv1.Replica) { r.Applied = 0 }),
			"unknown", "no node that responds has a copy of the catalog",
		},
		"a split was missed": {
			both(1, func(r *peerv1.Replica) { r.Shard = 9 }), "unknown", "no node that responds has a copy of shard 1",
		},
		"one disk is full": {func(r nodeReports) { r["x"].DiskLow = true }, "2s", ""},
		"all disks are full": {
			func(r nodeReports) { r["x"].DiskLow, r["y"].DiskLow = true, true },
			"2s", "only nodes that are low on disk space have shard 0, shard 1",
		},
		"all clocks are wrong": {
			func(r nodeReports) { r["x"].Clock, r["y"].Clock = wrongClock, wrongClock },
			"2s", "2 of its 2 clocks are wrong",
		},
	} {
		mp, reports := standbyFixture()
		var tracker standbyTracker
		now := time.Now()
		tracker.observe(mp, reports, now.Add(-time.Second))
		test.change(reports)
		tracker.observe(mp, reports, now)

		s := tracker.describe(mp, reports, now)[0]
		lag := "unknown"
		if s.LagKnown {
			lag = fmt.Sprint(s.Lag)
		}
		if lag != test.lag || s.Problem != test.problem {
			t.Errorf("%s: got the lag %s and the problem %q, want %s and %q",
				name, lag, s.Problem, test.lag, test.problem)
		}
	}
}

func TestStandbyNodesMakeTheClusterAtWorstDegraded(t *testing.T) {
	mp, reports := standbyFixture()
	reports["a"].HasSink = true
	failing := health.Node{ID: "x", DiskLow: true, Bootstrapping: catalog.ErrUninitialized}
	reports["x"].Problems = health.Encode(failing.Problems())

	for _, self := range []health.Node{{ID: "a"}, failing} {
		report := health.Evaluate(self, clusterHealth(self.ID, mp, reports))
		if report.State() != health.Degraded || !health.HasCondition(report.Proto(), health.StandbyNodeProblem) {
			t.Errorf("node %s reports %v: %v", self.ID, report.State(), report.Problems)
		}
	}

	// The primary region needs no sink just because a standby node has one.
	reports["a"].HasSink = false
	reports["y"].HasSink = true
	if clusterHealth("a", mp, reports).HasSink {
		t.Error("the sink of a standby node counts for the cluster")
	}
}

// A gateway that has lost its watch misses revoked keys until it tries a voter again.
func TestMapWatchSoonReturnsToAVoter(t *testing.T) {
	mp, _ := standbyFixture()
	for i := range 100 {
		mp.Nodes = append(mp.Nodes, catalog.Node{ID: fmt.Sprintf("z%02d", i), Region: "east", Gateway: true})
	}

	client := &catalogClient{self: "z00", maps: catalog.NewMapCache(mp)}
	var watched []string
	for attempt := range 7 {
		watched = append(watched, client.nodeToWatch(attempt))
	}
	if got, want := fmt.Sprint(watched), "[a x z01 a y z02 a]"; got != want {
		t.Errorf("a gateway watches %s, want %s", got, want)
	}
}

func TestPrimaryNodesDoNotDependOnStandbyNodes(t *testing.T) {
	mp, reports := standbyFixture()
	mp.Nodes = append(mp.Nodes, catalog.Node{ID: "z", Region: "east", Gateway: true})

	client := &catalogClient{self: "z", maps: catalog.NewMapCache(mp)}
	watched := ""
	for attempt := range 4 {
		watched += client.nodeToWatch(attempt)
	}
	if proposers := fmt.Sprint(client.candidateNodes()); proposers != "[a]" || watched != "axay" {
		t.Errorf("a gateway proposes through %s and watches %s, want [a] and axay", proposers, watched)
	}

	// A standby node with a full disk may be unable to delete a failed replica that has left its group.
	reports["x"].Replicas[0].Failed = true
	if _, nodes := failedReplicas(reports, raftGroups(reports)); nodes != 0 {
		t.Error("a failed replica of a standby node counts toward cluster.max_dead_nodes")
	}
}
