package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/health"
)

// AutoSplitConfig configures automatic splits. Its field comments appear in docs/reference/settings.md.
type AutoSplitConfig struct {
	// Enabled lets the cluster split shards automatically.
	Enabled bool `yaml:"enabled"`
	// ShardBytes is the disk space of one replica, not counting its logs, above which a shard is split.
	ShardBytes uint64 `yaml:"shard_bytes"`
	// Delay is how long a shard must stay too large. Size and load are measured four times in this period, and at
	// least every 30 seconds.
	Delay time.Duration `yaml:"delay"`
	// Interval is the minimum time before an automatic split, counted from the last split or the election of the
	// catalog leader.
	Interval time.Duration `yaml:"interval"`
	// MaxShards is the number of shards at which automatic splits stop. Manual splits ignore it.
	MaxShards int `yaml:"max_shards"`
}

// splitCondition identifies a shard that must stay too large for AutoSplitConfig.Delay.
type splitCondition struct {
	shard uint32
	// version is the shard's descriptor version, so a split restarts the delay.
	version uint32
}

// wantedSplit is a split that the cluster needs.
type wantedSplit struct {
	splitCondition
	reason string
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
		start := cmp.Or(p.since[w.splitCondition], now)
		since[w.splitCondition] = start

		switch {
		case len(mp.Shards) >= p.cfg.MaxShards:
			w.waitingFor = fmt.Sprintf("a higher cluster.auto_split.max_shards (%d)", p.cfg.MaxShards)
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

// shardSplits returns the splits of the shards that their leaders report as too large.
func (p *splitPolicy) shardSplits(
	mp *catalog.Map, reports nodeReports, status catalog.ClusterStatus,
) (wanted []wantedSplit) {
	for _, s := range mp.Shards {
		leader := reports[status.Leaders[s.ID]]
		load := loadOf(leader, s.ID)
		if load == nil || load.GetVersion() != s.Version || s.First == s.Last || s.Splitting != nil {
			continue
		}

		if size := load.GetDiskBytes(); size > p.cfg.ShardBytes {
			wanted = append(wanted, wantedSplit{
				splitCondition: splitCondition{s.ID, s.Version},
				reason:         fmt.Sprintf("its %d bytes exceed the limit of %d", size, p.cfg.ShardBytes),
			})
		}
	}
	return wanted
}

// splitBlocker returns what all automatic splits wait for, or "" if there is nothing.
func splitBlocker(mp *catalog.Map, reports nodeReports, plan catalog.Plan) string {
	if upload := uploadInProgress(mp, reports); upload != "" {
		return upload
	}
	if slices.ContainsFunc(mp.Nodes, func(n catalog.Node) bool { return reports[n.ID].GetHasPinnedSnapshots() }) {
		return "a backup, an export or a sink's snapshot"
	}

	hasStandby := len(mp.StandbyRegions()) > 0
	for _, p := range health.Evaluate(health.Node{}, clusterHealth("", mp, reports)).Problems {
		if p.Condition == health.ClockOffset || p.Condition == health.CertificateExpiring {
			continue // Neither affects a shard yet.
		}
		if p.Condition == health.LinkBroken && hasStandby {
			continue // The link may lead to a standby, and its traffic takes another path.
		}
		ofNonVoter := p.Condition == health.NonVoterFailed || p.Condition == health.NonVoterDiskLow
		ofSpareNode := mp.Node(p.Node) != nil && !mp.HasVoter(p.Node)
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
