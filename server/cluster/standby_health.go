package cluster

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/health"
)

// standbyTracker tells whether the standby regions could take over, and what they would lose.
//
// For each copy, it keeps a time before which the copy has all acknowledged writes. Two observations advance
// that time. A copy reports its staleness, which it derives from the heartbeats that it has caught up with. A copy
// that has applied as much as its leader also has everything from before the poll. Both use only monotonic
// clocks, and neither can understate the lag. Without observations, the lag grows by itself.
//
// The zero value is ready to use. It is safe for concurrent use.
type standbyTracker struct {
	mu     sync.Mutex
	copies map[replicaLocation]copyProgress
}

type copyProgress struct {
	replica   string
	currentAt time.Time // zero if it is unknown
}

// isWorking reports whether a promotion could start from r, which may be nil. After a crash, a replica may
// have its data only in its log.
func isWorking(r *peerv1.Replica) bool {
	return max(r.GetApplied(), r.GetLastIndex()) > 0 && !r.GetFailed()
}

// observe records the reports of a poll that began at polledAt.
func (t *standbyTracker) observe(mp *catalog.Map, reports nodeReports, polledAt time.Time) {
	if mp.PrimaryRegion == "" {
		return
	}
	groups := raftGroups(reports)

	t.mu.Lock()
	defer t.mu.Unlock()

	if t.copies == nil {
		t.copies = map[replicaLocation]copyProgress{}
	}
	maps.DeleteFunc(t.copies, func(l replicaLocation, c copyProgress) bool {
		report := reports[l.node]
		isGone := report != nil && !hasReplica(report, l.shard, c.replica)
		return isGone || !mp.IsStandby(l.node) || mp.Node(l.node).State == catalog.Removed
	})

	for node, report := range reports { // any order: fills a map
		if !mp.IsStandby(node) {
			continue
		}

		for _, r := range report.GetReplicas() {
			location := replicaLocation{r.GetShard(), node}
			t.copies[location] = copyProgress{
				replica:   r.GetReplica(),
				currentAt: later(t.copies[location].currentAt, currentAt(r, groups[r.GetShard()], polledAt)),
			}
		}
	}
}

// currentAt returns a time before which r has all acknowledged writes, or the zero time.
func currentAt(r *peerv1.Replica, group raftGroup, polledAt time.Time) time.Time {
	switch {
	case !isWorking(r):
		return time.Time{}
	case group.leader != "" && r.GetTerm() <= group.term && r.GetApplied() >= group.applied:
		return polledAt
	case r.StalenessMs == nil:
		return time.Time{}
	}
	return polledAt.Add(-time.Duration(r.GetStalenessMs()) * time.Millisecond)
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// describe returns the state of each standby region.
func (t *standbyTracker) describe(mp *catalog.Map, reports nodeReports, now time.Time) (standbys []health.Standby) {
	for _, region := range mp.StandbyRegions() {
		s := health.Standby{
			Region:   region,
			Problem:  promotionProblem(mp, reports, region),
			LagKnown: true,
		}
		for _, shard := range mp.Groups() {
			at := t.newestCopy(shard.ID, holdersIn(mp, shard, region), reports)
			if at.IsZero() {
				s.Lag = 0
				s.LagKnown = false
				break
			}
			s.Lag = max(s.Lag, now.Sub(at))
		}
		standbys = append(standbys, s)
	}
	return standbys
}

// newestCopy returns the time of the newest working copy among the holders. A promotion cannot use the nodes that
// do not respond, so their last known copies count only if there is no other.
func (t *standbyTracker) newestCopy(shard uint32, holders []string, reports nodeReports) (newest time.Time) {
	nodes := withWorkingCopy(shard, holders, reports)
	if len(nodes) == 0 {
		nodes = slices.DeleteFunc(holders, func(node string) bool { return reports[node] != nil })
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	for _, node := range nodes {
		newest = later(newest, t.copies[replicaLocation{shard, node}].currentAt)
	}
	return newest
}

// holdersIn returns the nodes of a region to which the map assigns a copy of s. Any other copy is about to be deleted.
func holdersIn(mp *catalog.Map, s *catalog.Shard, region string) []string {
	nodes := slices.Clone(s.ReadReplicas)
	for _, r := range s.Replicas {
		nodes = append(nodes, r.Node)
	}
	return slices.DeleteFunc(nodes, func(node string) bool { return mp.RegionOf(node) != region })
}

func withWorkingCopy(shard uint32, holders []string, reports nodeReports) []string {
	return slices.DeleteFunc(slices.Clone(holders), func(node string) bool {
		return !isWorking(replicaOf(reports[node], shard))
	})
}

// promotionProblem returns why Promotion.Plan would reject the nodes of a region that respond, or why they could not
// serve afterward. It returns "" if there is no such reason. A copy that has missed a split shows as a missing copy
// of the new shard.
func promotionProblem(mp *catalog.Map, reports nodeReports, region string) string {
	responding := 0
	wrongClocks := 0
	for node, report := range reports { // any order: counts
		if mp.RegionOf(node) != region || !mp.Node(node).Storage {
			continue
		}
		responding++
		if ReadingOf(report).IsOff() {
			wrongClocks++
		}
	}

	var missing, full []string
	for _, s := range mp.Groups() {
		nodes := withWorkingCopy(s.ID, holdersIn(mp, s, region), reports)
		hasSpace := func(node string) bool { return !reports[node].GetDiskLow() }

		name := catalog.ShardName(s.ID)
		switch {
		case len(nodes) == 0:
			missing = append(missing, name)
		case s.ID == catalogShard:
		case !slices.ContainsFunc(nodes, hasSpace):
			full = append(full, name)
		}
	}

	switch {
	case responding == 0:
		return "none of its nodes responds"
	case len(missing) > 0:
		return "no node that responds has a copy of " + abbreviate(missing)
	case len(full) > 0:
		return "only nodes that are low on disk space have " + abbreviate(full)
	case 2*wrongClocks > responding:
		return fmt.Sprintf("%d of its %d clocks are wrong", wrongClocks, responding)
	}
	return ""
}
