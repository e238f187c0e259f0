package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

// standbySim is a cluster with eight shards of 10 GB on three primary nodes. A new copy needs one round.
type standbySim struct {
	*splitSim
	t        *testing.T
	policy   readReplicaPolicy
	status   catalog.ClusterStatus
	diskGB   map[string]uint64
	shardGB  uint64
	copying  map[replicaLocation]bool
	edits    int
	warnings string
}

func newStandbySim(t *testing.T, diskGB ...uint64) *standbySim {
	c := &standbySim{
		splitSim: newSplitSim(t, 3),
		t:        t,
		policy:   readReplicaPolicy{limit: AutoReadReplicas},
		status:   catalog.ClusterStatus{Dead: map[string]bool{}},
		diskGB:   map[string]uint64{},
		shardGB:  10,
	}
	c.policy.reset()
	c.load = func(_ catalog.Shard, l *peerv1.ShardLoad) { l.DiskBytes = c.shardGB * 1e9 }

	c.mp.PrimaryRegion = "east"
	for id := uint32(1); id < 8; id++ {
		s := c.mp.Shards[0]
		s.ID = id
		c.mp.Shards = append(c.mp.Shards, s)
	}
	for _, gb := range diskGB {
		c.addStandby(gb)
	}
	return c
}

func (ss *standbySim) addStandby(diskGB uint64) {
	n := ss.join()
	n.Region = "west"
	ss.diskGB[n.ID] = diskGB
}

func (ss *standbySim) copiesOn(node string) (n uint64) {
	for _, s := range ss.mp.Shards {
		if s.HasReadReplica(node) {
			n++
		}
	}
	return n
}

// run runs the policy for two hours, and fails if it still makes edits in the second one.
func (ss *standbySim) run() {
	ss.t.Helper()
	for range 2 {
		ss.edits = 0
		for end := ss.now.Add(time.Hour); ss.now.Before(end); ss.now = ss.now.Add(simRound) {
			ss.runRound()
		}
	}
	if ss.edits > 0 {
		ss.t.Fatalf("the policy has not settled: it made %d more edits", ss.edits)
	}
}

func (ss *standbySim) runRound() {
	reports := ss.reports()
	groups := raftGroups(reports)
	for _, s := range ss.mp.Groups() {
		group := groups[s.ID]
		for _, node := range s.ReadReplicas {
			empty := ss.copying[replicaLocation{s.ID, node}] || ss.status.Dead[node]
			group.members = append(group.members, raftMember{node: node, empty: empty})
		}
		groups[s.ID] = group
	}
	for node, gb := range ss.diskGB {
		reports[node].DiskFreeBytes = (gb - min(gb, ss.copiesOn(node)*ss.shardGB)) * 1e9
		reports[node].DiskReserveBytes = 1e9
		if ss.status.Dead[node] {
			delete(reports, node)
		}
	}

	edits, warnings := ss.policy.decide(ss.mp, reports, groups, ss.status, ss.now)
	ss.warnings = strings.Join(warnings, "\n")
	ss.edits += len(edits)

	ss.copying = map[replicaLocation]bool{}
	for _, e := range edits {
		set := e.(*catalogv1.SetReadReplicas)
		s := ss.mp.Shard(set.Shard)
		keepsOne := slices.ContainsFunc(set.Nodes, s.HasReadReplica)
		if len(s.ReadReplicas) > 0 && !keepsOne && len(ss.mp.StandbyRegions()) > 0 {
			ss.t.Fatalf("%s loses its last copy: %v becomes %v", catalog.ShardName(s.ID), s.ReadReplicas, set.Nodes)
		}

		for _, node := range set.Nodes {
			ss.copying[replicaLocation{s.ID, node}] = !s.HasReadReplica(node)
		}
		s.ReadReplicas = set.Nodes
	}
}

// want checks the number of copies on each standby node, and that every shard has at least the given number.
func (ss *standbySim) want(perNode string, perShard int, warning string) {
	ss.t.Helper()
	ss.run()

	var counts []uint64
	for _, n := range ss.mp.Nodes[3:] {
		counts = append(counts, ss.copiesOn(n.ID))
	}
	if got := fmt.Sprint(counts); got != perNode {
		ss.t.Errorf("got %s copies on the nodes, want %s", got, perNode)
	}

	for _, s := range ss.mp.Groups() {
		if len(s.ReadReplicas) < perShard {
			ss.t.Errorf("%s has the copies %v, want at least %d", catalog.ShardName(s.ID), s.ReadReplicas, perShard)
		}
	}
	if (warning == "") != (ss.warnings == "") || !strings.Contains(ss.warnings, warning) {
		ss.t.Errorf("got the warnings %q, want %q", ss.warnings, warning)
	}
}

func TestStandbyFollowsItsNodes(t *testing.T) {
	c := newStandbySim(t, 1000)
	c.want("[8]", 1, "")

	c.addStandby(1000)
	c.addStandby(1000)
	c.want("[8 8 8]", 3, "")

	c.addStandby(1000)
	c.want("[6 6 6 6]", 3, "")

	c.status.Dead["n03"] = true
	c.want("[0 8 8 8]", 3, "")

	for _, n := range c.mp.Nodes[3:] {
		c.status.Dead[n.ID] = true
	}
	c.want("[0 8 8 8]", 3, "")

	clear(c.status.Dead)
	c.mp.Nodes[4].State = catalog.Draining
	c.want("[8 0 8 8]", 3, "")

	for i := range c.mp.Nodes[3:] {
		c.mp.Nodes[3+i].State = catalog.Draining
	}
	c.want("[0 0 0 0]", 0, "")
}

func TestStandbySpreadsDataThatFitsOnNoNode(t *testing.T) {
	c := newStandbySim(t, 35, 35, 35)
	c.want("[3 3 2]", 1, "so a planned switch would fail")

	c = newStandbySim(t, 35, 35)
	c.want("[3 3]", 0, "any copy of shard 6, shard 7, so a promotion would fail")
}

func TestStandbyKeepsTheLastCopyOnFullDisks(t *testing.T) {
	c := newStandbySim(t, 160, 160, 160)
	c.want("[8 8 8]", 3, "")

	c.shardGB = 60
	c.run()
	total := 0
	for _, s := range c.mp.Shards {
		total += len(s.ReadReplicas)
	}
	if total != len(c.mp.Shards) || !strings.Contains(c.warnings, "enlarge its disks") {
		t.Errorf("got %d copies and the warnings %q; want one copy of each shard, and a warning", total, c.warnings)
	}
}

func TestStandbyUsesAnEnlargedDiskAtOnce(t *testing.T) {
	c := newStandbySim(t, 1000, 1000, 1000)
	c.want("[8 8 8]", 3, "")

	node := c.mp.Nodes[3].ID
	for _, step := range []struct{ diskGB, copies uint64 }{{80, 7}, {1000, 8}} {
		c.diskGB[node] = step.diskGB
		c.runRound()
		if got := c.copiesOn(node); got != step.copies {
			t.Fatalf("got %d copies on a disk of %d GB, want %d", got, step.diskGB, step.copies)
		}
	}
}

func TestStandbySpreadsCopiesOverZones(t *testing.T) {
	c := newStandbySim(t, 1000, 1000, 1000, 1000)
	for i, zone := range []string{"a", "a", "b", "c"} {
		c.mp.Nodes[3+i].Zone = zone
	}
	c.want("[4 4 8 8]", 3, "")
}
