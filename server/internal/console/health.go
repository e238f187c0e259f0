package console

import (
	"fmt"
	"slices"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
)

// unknown is displayed for anything that the console cannot confirm.
const unknown = "unknown"

// tile is one figure in the summary at the top of a page.
type tile struct {
	Label, Value, Note string
	Tone               string // a CSS class: bad, warn or empty
}

func unknownTile(label, reason string) tile { return tile{label, unknown, reason, "warn"} }

// problemGroup holds the problems with the same condition, so that one failed node does not fill the
// page with a row for every shard.
type problemGroup struct {
	Condition, State string
	First, More      []string // More is collapsed
	Advice           string
}

// visibleProblems is the number of problems per condition that are not collapsed.
const visibleProblems = 2

// noQuorumAdvice is needed because the cluster's own warnings come from the catalog's leader, which needs a quorum.
const noQuorumAdvice = "Start the nodes that are down. Nothing is lost as long as they still have their disks. " +
	"If most of them have lost their data, follow docs/recovery.md."

// groupProblems keeps the order of the report, which has the most severe problems first.
func groupProblems(report health.Report, names nodeNames) (groups []problemGroup) {
	for _, p := range report.Problems {
		i := slices.IndexFunc(groups, func(g problemGroup) bool { return g.Condition == string(p.Condition) })
		if i < 0 {
			i, groups = len(groups), append(groups,
				problemGroup{Condition: string(p.Condition), State: p.Condition.State().String()})
			if p.Condition == health.NoQuorum {
				groups[i].Advice = noQuorumAdvice
			}
		}
		text := names.In(p.Message)
		if p.Node != "" {
			text = "node " + names.Of(p.Node) + ": " + text
		}
		if g := &groups[i]; len(g.First) < visibleProblems {
			g.First = append(g.First, text)
		} else {
			g.More = append(g.More, text)
		}
	}
	return groups
}

// warnings returns the notices of "liana status" that need attention. They do not affect the state of the cluster.
func warnings(h *pb.Health) (groups []problemGroup) {
	for _, n := range health.Notices(h) {
		if n.Warning {
			groups = append(groups, problemGroup{Condition: n.Subject, First: []string{n.Text}})
		}
	}
	return groups
}

// coversAllShards reports whether the report lists every problem of every shard. That is not the
// case if the list was truncated or the node has no recent view of the cluster.
func coversAllShards(report health.Report) bool {
	return len(report.Problems) < health.MaxProblems &&
		!slices.ContainsFunc(report.Problems, func(p health.Problem) bool { return p.Condition == health.Unconfirmed })
}

func hasProblem(report health.Report, s *pb.ClusterShard, c health.Condition) bool {
	return slices.ContainsFunc(report.Problems, func(p health.Problem) bool {
		if p.Condition != c {
			return false
		}
		if s.GetCatalog() {
			return p.Shard == nil
		}
		return p.Shard != nil && *p.Shard == s.GetId()
	})
}

// isOnlySlow reports whether the slowness of a node explains the fault of its replica of s.
func isOnlySlow(report health.Report, s *pb.ClusterShard, node string) (slow bool) {
	for _, p := range report.Problems {
		isOtherShard := p.Shard != nil && *p.Shard != s.GetId()
		if p.Node != node || isOtherShard {
			continue
		}
		if p.Condition == health.ReplicaFailed {
			return false
		}
		slow = slow || p.Condition == health.DiskSlow || p.Condition == health.ApplySlow
	}
	return slow
}

// shardState returns the health of a data shard or of the catalog.
func shardState(report health.Report, s *pb.ClusterShard) string {
	state := report.ShardState(s.GetId())
	for _, c := range []health.Condition{health.NoQuorum, health.UnderReplicated} {
		if hasProblem(report, s, c) {
			state = max(state, c.State())
		}
	}
	if !coversAllShards(report) {
		state = max(state, health.Unknown)
	}
	return state.String()
}

// shardTiles counts the data shards that have no quorum and those that lack a replica.
func shardTiles(cluster *pb.GetClusterResponse, report health.Report) []tile {
	const noQuorumLabel, underLabel = "Shards without quorum", "Under-replicated shards"
	if !coversAllShards(report) {
		const reason = "the health report is incomplete"
		return []tile{unknownTile(noQuorumLabel, reason), unknownTile(underLabel, reason)}
	}

	var total, noQuorum, under int
	for _, s := range cluster.GetShards() {
		if s.GetCatalog() {
			continue
		}

		total++
		lost := hasProblem(report, s, health.NoQuorum)
		if lost {
			noQuorum++
		}

		faulty := slices.ContainsFunc(s.GetReplicas(), func(r *pb.ClusterReplica) bool { return r.GetFault() != "" })
		// The report lists only the more severe condition for a shard that has both.
		unlisted := lost && faulty
		if hasProblem(report, s, health.UnderReplicated) || unlisted {
			under++
		}
	}

	return []tile{
		{noQuorumLabel, formatCount(noQuorum), fmt.Sprintf("of %d", total), toneIf(noQuorum > 0, "bad")},
		{
			underLabel, formatCount(under), fmt.Sprintf("of %d, replication %d", total, cluster.GetReplication()),
			toneIf(under > 0, "warn"),
		},
	}
}

func toneIf(condition bool, tone string) string {
	if condition {
		return tone
	}
	return ""
}

// highSinkLag is the lag in seconds above which the tile is highlighted.
const highSinkLag = 10

// sinkTiles shows the largest sink lag of any shard, if there is a sink. Only a shard's leader reports its lag.
func sinkTiles(cluster *pb.GetClusterResponse, nodes []nodeRow) []tile {
	const label = "Sink lag"
	lags := map[uint32]float64{}
	configured := false
	for _, n := range nodes {
		configured = configured || n.History.GetHasSink()
		for shard, lag := range n.Activity.GetSinkLagSeconds() { // any order: computes maximums
			lags[shard] = max(lags[shard], lag)
		}
	}

	if !configured {
		if slices.ContainsFunc(nodes, func(n nodeRow) bool {
			return n.History == nil && slices.Contains(n.GetRoles(), "storage")
		}) {
			return []tile{unknownTile(label, "a storage node has not reported")}
		}
		return nil
	}

	var worst uint32
	highest := -1.0
	missing := 0
	for _, s := range cluster.GetShards() {
		switch lag, ok := lags[s.GetId()]; {
		case s.GetCatalog():
		case !ok || s.GetLeader() == "":
			missing++
		case lag > highest:
			worst = s.GetId()
			highest = lag
		}
	}

	switch {
	case highest < 0:
		return []tile{unknownTile(label, "no shard reports its lag")}
	case missing > 0:
		return []tile{unknownTile(label, fmt.Sprintf("for %s; others up to %s",
			plural(missing, "shard"), formatSeconds(highest)))}
	}
	return []tile{{
		label, formatSeconds(highest), fmt.Sprintf("highest, on shard %d", worst),
		toneIf(highest > highSinkLag, "warn"),
	}}
}

// maxBackupAge matches the alert LianaBackupTooOld.
const maxBackupAge = 25 * time.Hour

// backupTiles shows the age of the last backup, if there is one. The catalog stores that time, so this
// node's copy may be outdated while it cannot reach a catalog leader.
func backupTiles(cluster *pb.GetClusterResponse, now time.Time) []tile {
	const label = "Last backup"
	confirmed := slices.ContainsFunc(cluster.GetShards(),
		func(s *pb.ClusterShard) bool { return s.GetCatalog() && s.GetLeader() != "" })
	at := time.Unix(cluster.GetLastBackupTime(), 0)
	date := at.UTC().Format("2006-01-02 15:04") + " UTC"
	switch never := cluster.GetLastBackupTime() == 0; {
	case never && !confirmed:
		return []tile{unknownTile(label, "the catalog has no leader")}
	case !confirmed:
		return []tile{unknownTile(label, "last known: "+formatAge(at, now))}
	case never:
		return nil
	}
	return []tile{{label, formatAge(at, now), date, toneIf(now.Sub(at) > maxBackupAge, "warn")}}
}

// recoveryTiles shows the range of times that can be restored, if there is a backup service.
func recoveryTiles(h *pb.Health) []tile {
	const label = "Recoverable to"
	r := h.GetRecoverable()
	switch {
	case h == nil || health.HasCondition(h, health.Unconfirmed):
		return []tile{unknownTile(label, "there is no recent view of the cluster")}
	case r == nil:
		return nil
	case r.GetEndTime() == 0:
		return []tile{{label, "nothing", "no range is confirmed", "warn"}}
	}
	failing := health.HasCondition(h, health.BackupFailing)
	start, end := time.Unix(r.GetStartTime(), 0).UTC(), time.Unix(r.GetEndTime(), 0)
	from := "from " + start.Format(time.DateTime) + " UTC"
	return []tile{{label, formatAge(end, time.Now()), from, toneIf(failing, "warn")}}
}

// standbyTiles shows for each standby region whether it could take over, and what it would lose.
func standbyTiles(h *pb.Health) (tiles []tile) {
	for _, s := range h.GetStandbys() {
		label := "Standby " + s.GetRegion()
		lag := s.GetLagSeconds()
		switch {
		case !s.GetReady():
			tiles = append(tiles, tile{label, "not ready", s.GetProblem(), "warn"})
		case s.LagSeconds == nil:
			tiles = append(tiles, tile{label, "ready", "its lag is " + unknown, "warn"})
		default:
			note := "at most " + formatSeconds(lag) + " behind"
			tiles = append(tiles, tile{label, "ready", note, toneIf(lag > health.MaxStandbyLag.Seconds(), "warn")})
		}
	}
	return tiles
}
