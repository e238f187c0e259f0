package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/kv/catalog"
	"github.com/lianadb/liana/server/health"
)

// AutoSplitConfig configures automatic splits. docs/configuration.md describes each field.
type AutoSplitConfig struct {
	Enabled     bool          `yaml:"enabled"`
	ShardBytes  uint64        `yaml:"shard_bytes"`
	BusyPercent int           `yaml:"busy_percent"`
	SpareCores  int           `yaml:"spare_cores"`
	Delay       time.Duration `yaml:"delay"`
	Interval    time.Duration `yaml:"interval"`
	MaxShards   int           `yaml:"max_shards"`
}

// These are the triggers of automatic splits. They appear in logs and metrics.
const (
	triggerSize      = "size"
	triggerLoad      = "load"
	triggerIdleNodes = "idle_nodes"
)

// splitCondition identifies a condition that must last for AutoSplitConfig.Delay.
type splitCondition struct {
	trigger string
	shard   uint32 // 0 for triggerIdleNodes, which concerns the whole cluster
	// version is the shard's descriptor version, or for triggerIdleNodes the map version at which a
	// storage node last changed. A split or a change of the nodes therefore restarts the delay.
	version uint64
}

// wantedSplit is a split that the cluster needs.
type wantedSplit struct {
	condition splitCondition
	shard     uint32
	at        uint16 // 0 to divide the data in half
	reason    string
	// obstacle, if not empty, is something that the split waits for and that also restarts its delay.
	obstacle string
	// waitingFor is empty if the split is due. Unlike reason, it has no measurements, so it rarely changes.
	waitingFor string
}

// splitPolicy decides when shards are split. Its decisions depend only on the arguments of the calls
// to decide. A new catalog leader starts with a new policy, so it waits for both the delay and the
// interval. The rate limit thus needs neither stored state nor synchronized clocks.
type splitPolicy struct {
	cfg       AutoSplitConfig
	since     map[splitCondition]time.Time
	shards    int       // shard count at the previous call
	lastSplit time.Time // when a split, manual or automatic, was last seen or attempted
}

// decide returns the wanted splits. At most one is due, and the caller must then start it.
func (p *splitPolicy) decide(
	mp *catalog.Map, reports nodeReports, status catalog.ClusterStatus, now time.Time,
) []wantedSplit {
	if !p.cfg.Enabled {
		return nil
	}
	if len(mp.Shards) != p.shards || slices.ContainsFunc(mp.Shards, isSplitting) {
		p.shards, p.lastSplit = len(mp.Shards), now
	}
	plan := catalog.MakePlan(mp, status)
	wanted := append(p.shardSplits(mp, reports, status), idleNodeSplits(mp, plan, status)...)
	blocker := ""
	if len(wanted) > 0 {
		blocker = splitBlocker(mp, reports, plan)
	}
	since := map[splitCondition]time.Time{}
	for i := range wanted {
		w := &wanted[i]
		start, ok := p.since[w.condition]
		if !ok {
			start = now
		}
		if w.obstacle == "" {
			since[w.condition] = start
		}
		switch {
		case len(mp.Shards) >= p.cfg.MaxShards:
			w.waitingFor = fmt.Sprintf("a higher cluster.auto_split.max_shards (%d)", p.cfg.MaxShards)
		case w.obstacle != "":
			w.waitingFor = w.obstacle
		case blocker != "":
			w.waitingFor = blocker
		case now.Sub(start) < p.cfg.Delay:
			w.waitingFor = fmt.Sprintf("this to last until %s (cluster.auto_split.delay is %v)",
				start.Add(p.cfg.Delay).UTC().Format(time.RFC3339), p.cfg.Delay)
		case now.Sub(p.lastSplit) < p.cfg.Interval:
			w.waitingFor = fmt.Sprintf("cluster.auto_split.interval (%v) to pass", p.cfg.Interval)
		default:
			p.lastSplit = now
		}
	}
	p.since = since
	return wanted
}

func isSplitting(s catalog.Shard) bool { return s.Splitting != nil }

// shardSplits returns the splits of the shards that their leaders report as saturated or too large.
func (p *splitPolicy) shardSplits(
	mp *catalog.Map, reports nodeReports, status catalog.ClusterStatus,
) (wanted []wantedSplit) {
	limit := float64(p.cfg.BusyPercent) / 100
	for _, s := range mp.Shards {
		leader := reports[status.Leaders[s.ID]]
		load := loadOf(leader, s.ID)
		if load == nil || load.GetVersion() != s.Version || s.First == s.Last || s.Splitting != nil {
			continue
		}
		if load.GetBusy() >= limit {
			w := wantedSplit{
				condition: splitCondition{triggerLoad, s.ID, uint64(s.Version)}, shard: s.ID,
				at:     uint16(load.GetMedianSlot()),
				reason: fmt.Sprintf("its apply thread is busy %.0f%% of the time", 100*load.GetBusy()),
			}
			lacksCores := func(r catalog.Replica) bool { // Every replica applies every write.
				return reports[r.Node].GetSpareCores() < float64(p.cfg.SpareCores)
			}
			switch {
			case leader.GetUpload() != "": // An upload keeps the thread busy only temporarily.
				w.obstacle = leader.GetUpload()
			case load.GetBusy()*(1-2*load.GetHottestShare()) < limit:
				// The hottest slot counts twice, because each like of a hot note also writes a user's list.
				// A split would spread those lists, but every like would still pass through the note's
				// shard, and many would then need a second commit. So the other writes must exceed the limit.
				w.obstacle = "load that does not depend on one hot vertex or counter"
			case slices.ContainsFunc(s.Replicas, lacksCores):
				w.obstacle = fmt.Sprintf("%d spare cores on each of its nodes", p.cfg.SpareCores)
			}
			wanted = append(wanted, w)
		}
		if size := load.GetDiskBytes(); size > p.cfg.ShardBytes {
			wanted = append(wanted, wantedSplit{
				condition: splitCondition{triggerSize, s.ID, uint64(s.Version)}, shard: s.ID,
				reason: fmt.Sprintf("its %d bytes exceed the limit of %d", size, p.cfg.ShardBytes),
			})
		}
	}
	return wanted
}

// idleNodeSplits returns a split of the widest shard if a storage node will have no data even after all
// planned moves. The planner then moves replicas to that node, because it evens out their numbers.
func idleNodeSplits(mp *catalog.Map, plan catalog.Plan, status catalog.ClusterStatus) []wantedSplit {
	used := map[string]bool{}
	for _, s := range mp.Shards {
		for _, node := range desiredNodes(&s) {
			used[node] = true
		}
	}
	for _, step := range plan.Steps {
		used[step.To] = used[step.To] || step.Shard != catalogShard
	}
	widest := slices.MaxFunc(mp.Shards, func(a, b catalog.Shard) int {
		return int(a.Last-a.First) - int(b.Last-b.First)
	})
	w := wantedSplit{condition: splitCondition{trigger: triggerIdleNodes}, shard: widest.ID}
	var idle []string
	for _, n := range mp.Nodes {
		if !n.Storage {
			continue
		}
		w.condition.version = max(w.condition.version, n.Changed)
		switch {
		case n.State == catalog.Removed:
		case n.IsDraining() || status.Unreachable[n.ID]: // The idle node may be meant to replace this one.
			w.obstacle = fmt.Sprintf("node %.8s to be active and reachable, or removed", n.ID)
		case !used[n.ID]:
			idle = append(idle, fmt.Sprintf("%.8s", n.ID))
		}
	}
	if len(idle) == 0 || mp.Bootstrapping {
		return nil
	}
	w.reason = "there are too few shards to give data to node " + abbreviate(idle)
	return []wantedSplit{w}
}

// splitBlocker returns what all automatic splits wait for, or "" if there is nothing.
func splitBlocker(mp *catalog.Map, reports nodeReports, plan catalog.Plan) string {
	if upload := uploadInProgress(mp, reports); upload != "" {
		return upload
	}
	if slices.ContainsFunc(mp.Nodes, func(n catalog.Node) bool { return reports[n.ID].GetHasPinnedSnapshots() }) {
		return "a backup, an export or a sink's snapshot"
	}
	for _, p := range health.Evaluate(health.Node{}, clusterHealth("", mp, reports)).Problems {
		if p.Condition == health.ClockOffset {
			continue // No shard depends on the wall clock of one node.
		}
		// A split can relieve a full disk or a lag, and gateways take no part in it.
		n, lag := mp.Node(p.Node), p.Condition == health.SinkLagging || p.Condition == health.ExpiryLagging
		if p.Condition != health.DiskLow && !lag && (n == nil || n.Storage) {
			return fmt.Sprintf("a healthy cluster (%s)", p.Condition)
		}
	}
	switch {
	case slices.ContainsFunc(mp.Shards, isSplitting):
		return "another split"
	case len(plan.Steps)+len(plan.Stuck)+len(movingShards(mp)) > 0:
		return "replica moves"
	}
	return ""
}

// uploadInProgress names a restore or bulk load that a node reports, or returns "".
func uploadInProgress(mp *catalog.Map, reports nodeReports) string {
	for _, n := range mp.Nodes {
		if upload := reports[n.ID].GetUpload(); upload != "" {
			return upload
		}
	}
	return ""
}
