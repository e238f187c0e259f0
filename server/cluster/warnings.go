package cluster

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/health"
)

// clusterWarnings describes unreachable nodes and stuck shards for `liana cluster status`.
func (l *reconciler) clusterWarnings(mp *catalog.Map, status catalog.ClusterStatus, now time.Time) []string {
	var out []string
	var notReplaced []string // dead nodes that are not replaced because there are too many

	const inProgress = "are being rebuilt on other nodes"
	planned := fmt.Sprintf("will be rebuilt on other nodes after %v", l.deadAfter)
	limit := maxDead(mp, l.maxDead)
	if len(nodesToReplace(mp, catalog.ClusterStatus{Dead: status.Unreachable})) > limit {
		planned += fmt.Sprintf(", but only if at most cluster.max_dead_nodes (%d) are still down", limit)
	}

	for _, n := range mp.Nodes {
		downtime := l.unreachableFor(n.ID, now).Round(time.Second)
		switch {
		case n.State == catalog.Removed || !status.Unreachable[n.ID] || !mp.HasVoter(n.ID):
		case n.IsDraining():
			out = append(out, fmt.Sprintf("node %s is unreachable and %s: %s",
				n.ID, n.State, rebuildOutlook(mp, status, n.ID, inProgress)))
		case status.Dead[n.ID]:
			out = append(out, fmt.Sprintf("node %s is considered dead: %s",
				n.ID, rebuildOutlook(mp, status, n.ID, inProgress)))
		case downtime > l.deadAfter:
			notReplaced = append(notReplaced, n.ID)
		default:
			out = append(out, fmt.Sprintf("node %s has been unreachable for %v: %s",
				n.ID, downtime, rebuildOutlook(mp, status, n.ID, planned)))
		}
	}

	if len(notReplaced) > 0 {
		out = append(out,
			fmt.Sprintf("%d nodes are unreachable, which exceeds cluster.max_dead_nodes (%d), "+
				"so none will be replaced; restart them, or remove lost nodes with `liana cluster remove-node`: %s",
				len(notReplaced), limit, abbreviate(notReplaced)))
	}

	for _, s := range catalog.MakePlan(mp, status).Stuck {
		out = append(out, s.Message)
	}
	return out
}

// rebuildOutlook says what happens to the replicas of an unreachable node. rebuilt is the predicate
// for those that can be rebuilt, which takes a quorum and a spare node.
func rebuildOutlook(mp *catalog.Map, status catalog.ClusterStatus, node, rebuilt string) string {
	candidates := mp.ActiveStorageNodes(mp.PrimaryRegion)
	total := 0
	noQuorum := 0
	noSpare := 0
	for _, s := range mp.Groups() {
		if s.ReplicaIndex(node) < 0 {
			continue
		}
		total++

		isSpare := func(n *catalog.Node) bool { return !status.Unreachable[n.ID] && s.ReplicaIndex(n.ID) < 0 }
		reachable := slices.DeleteFunc(slices.Clone(s.Replicas),
			func(r catalog.Replica) bool { return status.Unreachable[r.Node] })
		switch {
		case 2*len(reachable) <= len(s.Replicas):
			noQuorum++
		case len(s.Replicas) <= mp.Replication && !slices.ContainsFunc(candidates, isSpare):
			noSpare++
		}
	}

	var parts []string
	add := func(n int, predicate string) {
		if n == total {
			parts = append(parts, "its replicas "+predicate)
		} else if n > 0 {
			parts = append(parts, fmt.Sprintf("%d of its %d replicas %s", n, total, predicate))
		}
	}

	if total == 0 {
		return "a replica cannot be moved to it"
	}
	add(noQuorum, "cannot be rebuilt without a quorum, so restart the node")
	add(noSpare, "cannot be rebuilt without a spare node, so restart the node or add a storage node")
	add(total-noQuorum-noSpare, rebuilt)
	return strings.Join(parts, "; ")
}

// abbreviate formats the first few IDs, followed by the number omitted.
func abbreviate(ids []string) string {
	const limit = 6
	if len(ids) <= limit {
		return strings.Join(ids, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(ids[:limit], ", "), len(ids)-limit)
}

// warningList holds the reconciler's latest warnings so that the node can include them in its
// status report.
type warningList struct {
	log  *slog.Logger
	mu   sync.Mutex
	list []string
}

func (w *warningList) set(warnings []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, text := range warnings {
		if !slices.Contains(w.list, text) {
			w.log.Debug("new cluster warning", "warning", text)
		}
	}
	w.list = warnings
}

func (w *warningList) get() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.list
}

// readReplicaSpace returns the nodes whose disks are too small for read replicas. It depends on no history, so that a
// new catalog leader does not hide the shortage.
func readReplicaSpace(mp *catalog.Map, reports nodeReports, groups map[uint32]raftGroup) health.ReadReplicaSpace {
	var space health.ReadReplicaSpace
	var holders, limit ReadReplicas
	loads := shardLoads(mp, reports, groups)

	for _, n := range mp.ActiveStorageNodes(mp.PrimaryRegion) {
		c := newCopyCost(mp, n, reports, loads)
		if c.readReplicas > 0 {
			holders++
		}

		switch {
		case c.report == nil || c.report.DiskFreeBytes >= c.neededBytes():
		case c.readReplicas > 0:
			space.Low = append(space.Low, n.ID)
		case c.missing > 0:
			space.Exhausted = append(space.Exhausted, n.ID)
			limit = ReadReplicas(c.report.ReadReplicaLimit)
		}
	}

	if limit != AutoReadReplicas && holders >= limit { // The operator wants no further read replicas.
		space.Exhausted = nil
	}
	return space
}

// spaceWarnings describes the result of readReplicaSpace.
func spaceWarnings(space health.ReadReplicaSpace) (warnings []string) {
	if len(space.Low) > 0 {
		warnings = append(warnings, "these nodes will drop their read replicas if their disks keep filling, and their "+
			"reads will then need several times the CPU; enlarge the disks or delete data: "+abbreviate(space.Low))
	}
	if len(space.Exhausted) > 0 {
		warnings = append(warnings, "these nodes lack the disk space for read replicas, so their reads need several "+
			"times the CPU; enlarge the disks, or lower --read-replicas to accept that: "+abbreviate(space.Exhausted))
	}
	return warnings
}

// settingWarnings describes the versions and settings that should be the same on all reachable nodes, but differ.
func settingWarnings(mp *catalog.Map, reports nodeReports) (warnings []string) {
	var withoutCache []string
	hasCache := false
	byLimit := map[ReadReplicas][]string{}
	byVersion := map[string][]string{}
	for _, n := range mp.Nodes {
		report := reports[n.ID]
		isPrimary := !mp.IsStandby(n.ID) // A standby does not use its cache.
		usesCache := isPrimary && report.GetHasCache()
		hasCache = hasCache || usesCache
		if report == nil {
			continue
		}

		byVersion[report.GetVersion()] = append(byVersion[report.GetVersion()], n.ID)
		if !n.Storage {
			continue
		}

		if isPrimary && !report.GetHasCache() {
			withoutCache = append(withoutCache, n.ID)
		}
		limit := ReadReplicas(report.GetReadReplicaLimit())
		byLimit[limit] = append(byLimit[limit], n.ID)
	}

	if hasCache && len(withoutCache) > 0 {
		warnings = append(warnings, "Redis cannot cache the shards that these storage nodes lead; "+
			"restart them with --redis: "+abbreviate(withoutCache))
	}

	if len(byLimit) > 1 {
		warnings = append(warnings, "only the catalog leader's --read-replicas applies, so give all storage nodes "+
			"the same value: it is "+describeValues(byLimit))
	}
	if len(byVersion) > 1 {
		warnings = append(warnings, "the nodes run different versions, so finish the upgrade or the rollback: "+
			describeValues(byVersion))
	}
	return warnings
}

// describeValues lists which nodes have each value.
func describeValues[V cmp.Ordered](nodes map[V][]string) string {
	var parts []string
	for _, value := range slices.Sorted(maps.Keys(nodes)) {
		parts = append(parts, fmt.Sprintf("%v on %s", value, abbreviate(nodes[value])))
	}
	return strings.Join(parts, "; ")
}

// saturatedShare is the share of the time from which an apply thread limits the writes of its shard.
const saturatedShare = 0.8

// saturationWarnings reports the shards whose leaders recently spent most of their time applying writes.
func saturationWarnings(mp *catalog.Map, reports nodeReports, groups map[uint32]raftGroup) (warnings []string) {
	for _, s := range mp.Shards {
		leader := reports[groups[s.ID].leader]
		load := loadOf(leader, s.ID)

		// A bulk load or a restore keeps the thread busy only temporarily.
		if load.GetBusy() < saturatedShare || load.GetVersion() != s.Version || leader.GetUpload() != "" {
			continue
		}
		warnings = append(warnings, fmt.Sprintf("shard %d is saturated: its apply thread is busy %.0f%% of the time; "+
			"if that lasts, slow down bulk writers, or run `liana cluster split %d`, which cannot be undone and "+
			"helps only if the nodes have idle cores and no single vertex gets most writes",
			s.ID, 100*min(load.GetBusy(), 1), s.ID))
	}
	return warnings
}
