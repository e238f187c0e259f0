package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/server/catalog"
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
	triggerSize = "size"
	triggerLoad = "load"
)

// splitCondition identifies a condition that must last for AutoSplitConfig.Delay.
type splitCondition struct {
	trigger string
	shard   uint32
	// version is the shard's descriptor version, so a split restarts the delay.
	version uint32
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
		p.shards = len(mp.Shards)
		p.lastSplit = now
	}

	wanted := p.shardSplits(mp, reports, status)
	blocker := ""
	if len(wanted) > 0 {
		blocker = splitBlocker(mp, reports, catalog.MakePlan(mp, status))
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
				condition: splitCondition{triggerLoad, s.ID, s.Version},
				shard:     s.ID,
				at:        uint16(load.GetMedianSlot()),
				reason:    fmt.Sprintf("its apply thread is busy %.0f%% of the time", 100*load.GetBusy()),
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
			case slices.ContainsFunc(s.Replicas, lacksCores) && !hasRoomForShard(mp, reports):
				w.obstacle = fmt.Sprintf("%d spare cores on each of its nodes, or %d storage nodes without voters",
					p.cfg.SpareCores, mp.Replication)
			}
			wanted = append(wanted, w)
		}

		if size := load.GetDiskBytes(); size > p.cfg.ShardBytes {
			wanted = append(wanted, wantedSplit{
				condition: splitCondition{triggerSize, s.ID, s.Version},
				shard:     s.ID,
				reason:    fmt.Sprintf("its %d bytes exceed the limit of %d", size, p.cfg.ShardBytes),
			})
		}
	}
	return wanted
}

// hasRoomForShard reports whether enough storage nodes have no voter of a data shard to take all voters of
// a new one. The planner then moves them there, because it evens out their numbers.
func hasRoomForShard(mp *catalog.Map, reports nodeReports) bool {
	free := 0
	for _, n := range mp.Nodes {
		used := slices.ContainsFunc(mp.Shards, func(s catalog.Shard) bool { return s.HasVoter(n.ID) })
		if n.Storage && n.State == catalog.Active && reports[n.ID] != nil && !used && !mp.IsStandby(n.ID) {
			free++
		}
	}
	return free >= mp.Replication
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
		if p.Condition == health.LinkBroken && len(mp.StandbyRegions()) > 0 {
			continue // The link may lead to a standby, and its traffic takes another path.
		}
		ofNonVoter := p.Condition == health.NonVoterFailed || p.Condition == health.NonVoterDiskLow
		ofSpareNode := mp.Node(p.Node) != nil && !hasVoters(mp, p.Node)
		if ofNonVoter || ofSpareNode {
			continue // A split waits for neither gateways nor read replicas.
		}

		lag := p.Condition == health.SinkLagging || p.Condition == health.ExpiryLagging ||
			p.Condition == health.ChangeLogFilling
		if p.Condition != health.DiskLow && !lag { // A split can relieve a full disk or a lag.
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
