package cluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/replica"
	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

// splitSim is a cluster in which splits and moves finish at once, and in which the first replica of
// each shard leads it.
type splitSim struct {
	mp     *catalog.Map
	policy splitPolicy
	now    time.Time
	load   func(s catalog.Shard, l *peerv1.ShardLoad) // edits the load of a small, idle shard
	edit   func(nodeReports)                          // edits the reports of a healthy cluster
	frozen bool                                       // planned moves do not run
	splits []wantedSplit
	times  []time.Time // of the splits
}

const (
	simDelay    = 10 * time.Minute
	simInterval = time.Minute
	simRound    = 10 * time.Second
)

// newSplitSim returns a cluster with one shard and no idle nodes.
func newSplitSim(t *testing.T, replication int) *splitSim {
	mp := testMapWithReplication(t, replication, replication)
	mp.Shards = mp.Shards[:1]
	mp.Shards[0].Last = graph.NumSlots - 1
	return &splitSim{
		mp: mp, now: time.Unix(1e9, 0), load: func(catalog.Shard, *peerv1.ShardLoad) {}, edit: func(nodeReports) {},
		policy: splitPolicy{cfg: AutoSplitConfig{
			Enabled: true, ShardBytes: 60e9, Delay: simDelay, Interval: simInterval,
			MaxShards: graph.MaxShards,
		}},
	}
}

func (ss *splitSim) join() *catalog.Node {
	ss.mp.Version++
	ss.mp.Nodes = append(ss.mp.Nodes, catalog.Node{
		ID: fmt.Sprintf("n%02d", len(ss.mp.Nodes)), Storage: true, State: catalog.Active, Changed: ss.mp.Version,
	})
	return &ss.mp.Nodes[len(ss.mp.Nodes)-1]
}

func (ss *splitSim) reports() nodeReports {
	reports := nodeReports{}
	for _, n := range ss.mp.Nodes {
		reports[n.ID] = &peerv1.GetReplicasResponse{}
	}
	for _, s := range append(slices.Clone(ss.mp.Shards), ss.mp.Catalog) {
		var members []*peerv1.Member
		for _, r := range s.Replicas {
			members = append(members, &peerv1.Member{Replica: r.Node + "-0000000000000001", Voter: true})
		}
		load := &peerv1.ShardLoad{Version: s.Version}
		ss.load(s, load)
		for i, r := range s.Replicas {
			reports[r.Node].Replicas = append(reports[r.Node].Replicas, &peerv1.Replica{
				Shard: s.ID, Replica: members[i].Replica, Leader: i == 0, Members: members, Load: load,
			})
		}
	}
	ss.edit(reports)
	return reports
}

// run advances the time by d and returns what the splits of the last round wait for.
func (ss *splitSim) run(d time.Duration) (waitingFor string) {
	for end := ss.now.Add(d); ss.now.Before(end); ss.now = ss.now.Add(simRound) {
		reports := ss.reports()
		status := catalog.ClusterStatus{Leaders: leadersOf(raftGroups(reports)), Unreachable: map[string]bool{}}
		for _, id := range unreachableNodes(ss.mp, reports) {
			status.Unreachable[id] = true
		}
		waitingFor = ""
		for _, w := range ss.policy.decide(ss.mp, reports, status, ss.now) {
			waitingFor += w.waitingFor
			if w.waitingFor == "" {
				ss.split(w)
			}
		}
		for _, step := range catalog.MakePlan(ss.mp, status).Steps {
			s := ss.mp.Shard(step.Shard)
			if !ss.frozen {
				s.Replicas[s.ReplicaIndex(step.From)].Node = step.To
			}
		}
	}
	return waitingFor
}

func (ss *splitSim) split(w wantedSplit) {
	ss.splits, ss.times = append(ss.splits, w), append(ss.times, ss.now)
	i := slices.IndexFunc(ss.mp.Shards, func(s catalog.Shard) bool { return s.ID == w.shard })
	s := &ss.mp.Shards[i]
	s.Version++
	child := *s
	child.ID, child.First, child.Replicas = ss.mp.NextShardID(), (s.First+s.Last+1)/2, slices.Clone(s.Replicas)
	s.Last = child.First - 1
	ss.mp.Shards = slices.Insert(ss.mp.Shards, i+1, child)
}

func (ss *splitSim) setLoad(bytes uint64, busy float64) {
	ss.load = func(s catalog.Shard, l *peerv1.ShardLoad) {
		part := float64(s.Last-s.First+1) / graph.NumSlots
		l.DiskBytes, l.Busy = uint64(float64(bytes)*part), busy*part
	}
}

func TestSplitPolicyTriggersAndBlockers(t *testing.T) {
	type sim = *splitSim
	large := func(edit func(nodeReports)) func(sim) {
		return func(c sim) { c.setLoad(61e9, 0); c.edit = edit }
	}
	problem := func(condition string) func(sim) {
		return large(func(r nodeReports) {
			r["n01"].Problems = []*pb.HealthProblem{{Condition: condition, Node: "n01"}}
		})
	}
	healthy := large(func(nodeReports) {})
	for _, test := range []struct {
		name    string
		setup   func(sim)
		splits  int
		waiting string
	}{
		{"below the limits", func(c sim) { c.setLoad(60e9, 0.79) }, 0, ""},
		{"large", healthy, 1, ""},
		{"saturated", func(c sim) { c.setLoad(0, 1) }, 0, ""},
		{"idle node", func(c sim) { c.join() }, 0, ""},
		{"unreachable read replica", func(c sim) {
			large(func(r nodeReports) { delete(r, "n03") })(c)
			c.mp.Shards[0].ReadReplicas = []string{c.join().ID}
		}, 1, ""},
		{"switched off", func(c sim) { healthy(c); c.join(); c.policy.cfg.Enabled = false }, 0, ""},
		{"shard limit", func(c sim) { healthy(c); c.policy.cfg.MaxShards = 1 }, 0, "max_shards"},
		{"one slot", func(c sim) { c.setLoad(1e18, 0); c.mp.Shards[0].Last = 0 }, 0, ""},
		{"outdated load", large(func(r nodeReports) { r["n00"].Replicas[0].Load.Version++ }), 0, ""},
		{"no load", large(func(r nodeReports) { r["n00"].Replicas[0].Load = nil }), 0, ""},
		{"backup", large(func(r nodeReports) { r["n02"].HasPinnedSnapshots = true }), 0, "a backup"},
		{"restore", large(func(r nodeReports) { r["n00"].Upload = "a restore" }), 0, "a restore"},
		{"unreachable node", large(func(r nodeReports) { delete(r, "n01") }), 0, "node_unreachable"},
		{"stuck outbox", problem("outbox_stuck"), 0, "outbox_stuck"},
		{"unknown problem", problem("from_a_newer_version"), 0, "a healthy cluster"},
		{"expiry lag", problem("expiry_lagging"), 1, ""},
		{"full disk", problem("disk_low"), 1, ""},
		{"unreachable gateway", func(c sim) {
			large(func(r nodeReports) { delete(r, "n03") })(c)
			c.join().Storage = false
		}, 1, ""},
		{"pending move", func(c sim) {
			healthy(c)
			c.join()
			c.mp.Nodes[1].State, c.frozen = catalog.Draining, true
		}, 0, "replica moves"},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newSplitSim(t, 3)
			test.setup(c)
			c.run(simDelay)
			if len(c.splits) > 0 {
				t.Fatalf("split before the delay: %+v", c.splits)
			}
			waiting := c.run(3 * simDelay)
			unexpectedWait := test.waiting == "" && waiting != ""
			if len(c.splits) != test.splits || !strings.Contains(waiting, test.waiting) || unexpectedWait {
				t.Errorf("%d splits and waiting for %q, want %d and %q",
					len(c.splits), waiting, test.splits, test.waiting)
			}
		})
	}
}

func TestSplitDelayRestarts(t *testing.T) {
	type sim = *splitSim
	for name, test := range map[string]struct {
		interrupt func(sim)
		restarts  bool
	}{
		"dip":        {func(c sim) { c.setLoad(59e9, 0) }, true},
		"new leader": {func(c sim) { c.policy = splitPolicy{cfg: c.policy.cfg} }, true},
		"bulk load":  {func(c sim) { c.edit = func(r nodeReports) { r["n00"].Upload = "a bulk load" } }, false},
		"backup":     {func(c sim) { c.edit = func(r nodeReports) { r["n00"].HasPinnedSnapshots = true } }, false},
	} {
		c := newSplitSim(t, 3)
		c.setLoad(61e9, 0)
		c.run(simDelay - simRound)
		test.interrupt(c)
		c.run(simRound)
		c.setLoad(61e9, 0)
		c.edit = func(nodeReports) {}
		c.run(simDelay - simRound)
		if (len(c.splits) == 0) != test.restarts {
			t.Errorf("%s: %d splits, want the delay to restart: %t", name, len(c.splits), test.restarts)
		}
		c.run(2 * simRound)
		if len(c.splits) != 1 {
			t.Errorf("%s: %d splits after another delay, want 1", name, len(c.splits))
		}
	}
}

// If a shard cannot add a replica, more shards would have the same problem.
func TestFailingMovesCauseNoSplit(t *testing.T) {
	c := newSplitSim(t, 3)
	c.setLoad(61e9, 0)
	status := catalog.ClusterStatus{
		Leaders: map[uint32]string{0: "n00"}, Blocked: map[uint32]string{0: "the disk is broken"},
	}
	for range 3 {
		c.now = c.now.Add(simDelay)
		if got := c.policy.decide(c.mp, c.reports(), status, c.now); len(got) != 1 || got[0].waitingFor == "" {
			t.Fatalf("got %+v, want a waiting split", got)
		}
	}
}

// Random clusters must reach the fewest shards that meet the size limit, whatever their nodes. Splits
// must keep their distance although the catalog leader changes.
func TestSplitsConvergeAndAreRateLimited(t *testing.T) {
	for seed := range uint64(30) {
		rng := rand.New(rand.NewPCG(seed, 0))
		replication, zones, bySize := 1+2*rng.IntN(3), 1+seed%2*2, 1<<rng.IntN(4)
		c := newSplitSim(t, replication)
		c.policy.cfg.Delay = []time.Duration{simRound, 2 * simInterval}[rng.IntN(2)]
		for range rng.IntN(10) {
			c.join().Zone = fmt.Sprint(rng.Uint64N(zones))
		}
		for i := range replication {
			c.mp.Nodes[i].Zone = fmt.Sprint(uint64(i) % zones)
		}
		c.setLoad(uint64(bySize)*59e9, 0)
		for range 10 {
			c.run(time.Duration(rng.IntN(30)) * simRound)
			c.policy = splitPolicy{cfg: c.policy.cfg}
		}
		if waiting := c.run(40 * simInterval); waiting != "" {
			t.Errorf("seed %d: still waiting for %s", seed, waiting)
		}
		for i := 1; i < len(c.times); i++ {
			if gap := c.times[i].Sub(c.times[i-1]); gap < simInterval {
				t.Errorf("seed %d: %v between two splits", seed, gap)
			}
		}
		if got := len(c.mp.Shards); got != bySize {
			t.Errorf("seed %d: %d shards on %d nodes in %d zones, want %d", seed, got, len(c.mp.Nodes), zones, bySize)
		}
	}
}

func TestSaturatedShardIsReported(t *testing.T) {
	for name, test := range map[string]struct {
		busy float64
		edit func(nodeReports)
		want bool
	}{
		"below the limit": {0.79, func(nodeReports) {}, false},
		"saturated":       {0.95, func(nodeReports) {}, true},
		"bulk load":       {0.95, func(r nodeReports) { r["n00"].Upload = "a bulk load" }, false},
		"before a split":  {0.95, func(r nodeReports) { r["n00"].Replicas[0].Load.Version++ }, false},
		"no leader":       {0.95, func(r nodeReports) { delete(r, "n00") }, false},
	} {
		c := newSplitSim(t, 3)
		c.setLoad(0, test.busy)
		c.edit = test.edit

		reports := c.reports()
		got := fmt.Sprint(saturationWarnings(c.mp, reports, raftGroups(reports)))
		if strings.Contains(got, "shard 0 is saturated: its apply thread is busy 95%") != test.want {
			t.Errorf("%s: got the warnings %s, want a saturated shard: %t", name, got, test.want)
		}
	}
}

func TestBusyShareOfApplyThread(t *testing.T) {
	before := nodeUsage{time: time.Unix(0, 0), shards: map[uint32]replica.Usage{0: {ApplyTime: time.Hour}}}
	after := nodeUsage{time: time.Unix(4, 0), shards: map[uint32]replica.Usage{0: {ApplyTime: time.Hour + time.Second}}}
	if got := loadBetween(before, after, 2).shards[0].GetBusy(); got != 0.25 {
		t.Errorf("got %v, want 0.25", got)
	}
}

func TestSpareCores(t *testing.T) {
	for _, test := range []struct {
		name             string
		cores            float64
		replicas         int
		used, idle, want float64
	}{
		{"large machine", 16, 1, 3, 13, 13},
		{"idle machine with two cores", 2, 1, 0, 2, 1},
		{"other processes fill the machine", 16, 1, 1, 0.5, 0.5},
		{"container on a large machine", 4, 1, 3.5, 60, 0.5},
		{"container at a fractional limit", 2.5, 1, 2.5, 60, 0},
		{"apply threads wait for the disk", 8, 9, 1, 7, 0},
	} {
		before := nodeUsage{time: time.Unix(0, 0), processCPU: 5, machineIdle: 7}
		after := nodeUsage{
			time: time.Unix(10, 0), processCPU: 5 + 10*test.used, machineIdle: 7 + 10*test.idle,
			shards: map[uint32]replica.Usage{},
		}
		for id := range uint32(test.replicas) {
			after.shards[id] = replica.Usage{}
		}
		if got := loadBetween(before, after, test.cores).spareCores; got != test.want {
			t.Errorf("%s: %v spare cores, want %v", test.name, got, test.want)
		}
		before.machineIdle = 0
		if got := loadBetween(before, after, test.cores).spareCores; got != 0 {
			t.Errorf("%s: %v spare cores after a failed reading, want 0", test.name, got)
		}
	}
}
