package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/health"
)

// copySim is a cluster of six nodes with two cores each, and 40 GB of data. Its edits take effect at once.
type copySim struct {
	*splitSim
	policy   readReplicaPolicy
	status   catalog.ClusterStatus
	diskGB   map[string]uint64 // the space for read replicas, if it is limited
	progress func(round uint64) (leader, n03 uint64)
	report   func(leader *peerv1.GetReplicasResponse) // edits the report of n00
	rounds   uint64
	edits    int
	warnings []string
	space    health.ReadReplicaSpace
}

func newCopySim(t *testing.T) *copySim {
	c := &copySim{splitSim: newSplitSim(t, 3), diskGB: map[string]uint64{}}
	c.policy = readReplicaPolicy{limit: AutoReadReplicas}
	c.policy.reset()
	c.setLoad(40e9, 0)
	for range 3 {
		c.join()
	}
	return c
}

// addShard splits the shard and moves the voters of the new one to the last three nodes.
func (c *copySim) addShard() {
	c.split(wantedSplit{})
	c.mp.Shards[1].Replicas = []catalog.Replica{{Node: "n03"}, {Node: "n04"}, {Node: "n05"}}
	c.mp.Shards[1].ReadReplicas = nil
}

// run advances the time by d and returns the read replicas of all shards.
func (c *copySim) run(d time.Duration) (layout string) {
	for end := c.now.Add(d); c.now.Before(end); c.now = c.now.Add(simRound) {
		reports := c.reports()
		for id, r := range reports {
			r.UsedCores, r.IdleCores, r.SpareCores, r.DiskFreeBytes = 1, 1, 1, 1e12
			r.ReadReplicaLimit = int32(c.policy.limit)
			if gb, limited := c.diskGB[id]; limited && c.mp.Shards[0].HasReadReplica(id) {
				r.DiskFreeBytes = (gb - 40) * 1e9
			} else if limited {
				r.DiskFreeBytes = gb * 1e9
			}
		}
		if c.report != nil {
			c.report(reports["n00"])
		}
		groups := raftGroups(reports)
		c.rounds++
		if c.progress != nil {
			leader, n03 := c.progress(c.rounds)
			members := []raftMember{{node: "n03", lag: leader - n03}}
			groups[0] = raftGroup{leader: "n00", applied: leader, members: members}
		}
		c.space = health.Evaluate(health.Node{}, clusterHealth("", c.mp, reports)).ReadReplicaSpace
		var edits []catalog.Edit
		edits, c.warnings = c.policy.decide(c.mp, reports, groups, c.status, c.now)
		for _, e := range edits {
			set := e.(*catalogv1.SetReadReplicas)
			c.mp.Shard(set.Shard).ReadReplicas = set.Nodes
			c.edits++
		}
	}
	for _, s := range c.mp.Shards {
		layout += strings.ReplaceAll(fmt.Sprint(s.ReadReplicas), "n0", "")
	}
	return layout
}

func TestReadReplicaPolicy(t *testing.T) {
	type sim = *copySim
	const all, others, none, both = "[3 4 5]", "[4 5]", "[]", "[3 4 5][0 1 2]"
	edit := func(f func(nodeReports)) func(sim) { return func(c sim) { c.edit = f } }
	busy := func(cores float64) func(sim) { return func(c sim) { c.addShard(); c.setLoad(40e9, cores) } }
	twoInZones := func(c sim) { c.policy.limit, c.mp.Nodes[0].Zone, c.mp.Nodes[5].Zone = 2, "b", "b" }
	for name, test := range map[string]struct {
		change func(sim)
		// These are the layouts if the change comes before or after the first read replicas are placed.
		before, after, warning string
	}{
		"default":     {func(sim) {}, all, all, ""},
		"off":         {func(c sim) { c.policy.limit = 0 }, none, none, ""},
		"two zones":   {twoInZones, "[3 5]", "[3 5]", ""},
		"gateway":     {func(c sim) { c.join().Storage = false }, all, all, ""},
		"draining":    {func(c sim) { c.mp.Nodes[3].State = catalog.Draining }, others, others, ""},
		"dead":        {func(c sim) { c.status.Dead = map[string]bool{"n03": true} }, others, others, ""},
		"unreachable": {edit(func(r nodeReports) { delete(r, "n03") }), others, all, ""},
		"no leader":   {edit(func(r nodeReports) { delete(r, "n00") }), none, all, ""},
		"restore":     {edit(func(r nodeReports) { r["n00"].Upload = "a restore" }), none, all, ""},
		"move":        {func(c sim) { c.mp.Nodes[0].State = catalog.Draining }, none, all, ""},
		"tight disk":  {func(c sim) { c.diskGB["n03"] = 55 }, others, all, "disk space"},
		"full disk":   {func(c sim) { c.diskGB["n03"] = 49 }, others, others, "disk space"},
		"idle CPU":    {func(c sim) { c.setLoad(40e9, 1) }, all, all, ""},
		"few writes":  {busy(0.2), both, both, ""},
		"more writes": {busy(0.8), none + none, all + none, ""},
		"many writes": {busy(1.6), none + none, none + none, ""},
		"on request":  {func(c sim) { busy(1.6)(c); c.policy.limit = 6 }, both, both, ""},
	} {
		for delay, want := range map[time.Duration]string{0: test.before, simRound: test.after} {
			c := newCopySim(t)
			c.run(delay)
			test.change(c)
			if got := c.run(2 * overloadDelay); got != want {
				t.Errorf("%s after %v: got %s, want %s", name, delay, got, want)
			}
			if delay == 0 && !strings.Contains(fmt.Sprint(c.warnings), test.warning) {
				t.Errorf("%s: got warnings %q, want %q", name, c.warnings, test.warning)
			}
			c.edits = 0
			c.run(2 * recopyDelay)
			if c.edits > 0 {
				t.Errorf("%s after %v: %d edits under a constant load", name, delay, c.edits)
			}
		}
	}
}

func TestFillingDiskIsReportedBeforeAndAfterDrop(t *testing.T) {
	const all, others = "[3 4 5]", "[4 5]"
	const low, exhausted = "will drop their read replicas", "lack the disk space"

	c := newCopySim(t)
	c.diskGB["n00"] = 1 // A voter of every shard has no read replicas to lose.
	for _, step := range []struct {
		diskGB          uint64
		limit           ReadReplicas
		layout, warning string
	}{
		{61, AutoReadReplicas, all, ""},
		{59, AutoReadReplicas, all, low},
		{51, AutoReadReplicas, all, low},
		{49, AutoReadReplicas, others, exhausted},
		{59, AutoReadReplicas, others, exhausted},
		{59, 3, others, exhausted},
		{59, 2, others, ""},
		{59, 0, "[]", ""},
		{61, AutoReadReplicas, all, ""},
	} {
		c.policy.reset() // Each step has a new catalog leader.
		c.policy.limit = step.limit
		c.diskGB["n03"] = step.diskGB
		if got := c.run(3 * simRound); got != step.layout {
			t.Errorf("%+v: got the layout %s", step, got)
		}

		got := spaceWarnings(c.space)
		ok := len(got) == 0
		if step.warning != "" {
			ok = len(got) == 1 && strings.Contains(got[0], step.warning) && strings.HasSuffix(got[0], ": n03")
		}
		if !ok {
			t.Errorf("%+v: got the warnings %q", step, got)
		}
	}
}

func TestSlowReadReplicaIsDropped(t *testing.T) {
	const leaderRate = 1000
	for rate, want := range map[uint64]string{0: "[3 4 5]", leaderRate / 2: "[4 5]", 2 * leaderRate: "[3 4 5]"} {
		c := newCopySim(t)
		c.progress = func(round uint64) (_, _ uint64) { return 1e6 + round*leaderRate, 1 + round*rate }
		if got := c.run(recopyDelay / 2); got != want {
			t.Errorf("%d entries per round: got %s, want %s", rate, got, want)
		}
		c.progress = nil
		if got := c.run(recopyDelay); got != "[3 4 5]" {
			t.Errorf("%d entries per round: got %s after the next attempt", rate, got)
		}
	}
}

func TestFailedCopyIsDroppedAndRetriedLater(t *testing.T) {
	const all, others = "[3 4 5]", "[4 5]"
	for name, test := range map[string]struct {
		member *peerv1.Member
		want   string
	}{
		"long copy":   {&peerv1.Member{}, all},
		"failed copy": {&peerv1.Member{CatchUpFailed: true}, others},
	} {
		c := newCopySim(t)
		test.member.Replica = kv.ReplicaID("n03", 1)
		c.report = func(leader *peerv1.GetReplicasResponse) {
			replicaOf(leader, 0).Members = []*peerv1.Member{test.member}
		}
		if got := c.run(recopyDelay); got != test.want || c.edits > 2 {
			t.Errorf("%s: got %s after %d edits, want %s after at most 2", name, got, c.edits, test.want)
		}
		c.report = nil
		if got := c.run(overloadDelay); got != all {
			t.Errorf("%s: got %s after the next attempt", name, got)
		}
	}
}

func TestCaughtUpReadReplicaReplacesLostVoter(t *testing.T) {
	c := newCopySim(t)
	nodes := []string{"n03", "n04", "n05"}
	for _, want := range nodes {
		var group raftGroup
		for _, node := range nodes {
			group.members = append(group.members, raftMember{node: node, empty: node != want})
		}
		plan := catalog.MakePlan(c.mp, catalog.ClusterStatus{
			Dead: map[string]bool{"n01": true}, Promotable: promotableReplicas(map[uint32]raftGroup{0: group}),
		})
		if !slices.Contains(plan.Steps, catalog.Step{From: "n01", To: want, Reason: catalog.ReasonDeadNode}) {
			t.Errorf("got steps %v, want a move to %s", plan.Steps, want)
		}
	}
}

func TestFormerMemberIsNotAddedAsReadReplica(t *testing.T) {
	s := &catalog.Shard{ReadReplicas: []string{"a"}}
	for applied, want := range map[uint64]bool{0: true, 7: false} {
		r := &peerv1.Replica{Applied: applied}
		added := len(readReplicaAdditions(s, raftGroup{}, nodeReports{"a": {Replicas: []*peerv1.Replica{r}}})) > 0
		if kept := mayJoin(s, "a", r); added != want || kept != want {
			t.Errorf("applied index %d: added %t and kept %t, want %t", applied, added, kept, want)
		}
	}
}
