package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/server/catalog"
)

type replicaLocation struct {
	shard uint32
	node  string
}

// failureTracker decides when failed replicas are rebuilt. A corrupt replica is rebuilt
// immediately. Any other failure waits for Config.DeadAfter, because a restart may fix it. A diverged
// replica is never rebuilt, because it may have the only copy of acknowledged writes.
type failureTracker struct {
	since map[string]time.Time // when each replica was first seen to have failed
}

// update returns the failed replicas that are due for replacement, and warnings for operators. If
// the number of nodes that are dead or have failed voters exceeds limit, the failures probably have
// a common cause and no voter is replaced. Failed learners are replaced regardless, because no
// quorum depends on them and they may be needed to take over from a dead node.
func (t *failureTracker) update(
	reports nodeReports, groups map[uint32]raftGroup, dead, limit int, delay time.Duration, now time.Time,
) (due map[string]bool, warnings []string) {
	failed, nodes := failedReplicas(reports, groups)
	since := map[string]time.Time{}
	for _, s := range failed {
		since[s.replica] = cmp.Or(t.since[s.replica], now)
	}
	t.since = since

	if nodes+dead > limit && nodes > 0 {
		warnings = append(warnings,
			fmt.Sprintf("replicas have failed on %d nodes and %d nodes are dead, "+
				"which exceeds cluster.max_dead_nodes (%d); "+
				"automatic rebuilds are suspended: look for a common cause in the logs of those nodes",
				nodes, dead, limit))
		limit = -1
	}

	due = map[string]bool{}
	for _, s := range failed {
		remaining := t.remainingDelay(s, delay, now)
		replaceable := (limit >= 0 || s.learner) && !s.diverged
		due[s.replica] = remaining <= 0 && replaceable
		warnings = append(warnings, s.warning(remaining, replaceable))
	}

	slices.Sort(warnings)
	return due, warnings
}

// remainingDelay returns the time until a failed replica is replaced. A corrupt replica is replaced
// immediately, unless it is younger than delay. Corruption of such a new replica suggests a bad
// disk, which would corrupt the replacement too.
func (t *failureTracker) remainingDelay(s failedReplica, delay time.Duration, now time.Time) time.Duration {
	switch {
	case !s.corrupt:
		return delay - now.Sub(t.since[s.replica])
	case s.age > 0:
		return delay - s.age
	}
	return 0
}

type failedReplica struct {
	replicaLocation
	replica  string
	learner  bool // also true if it is no longer a member
	corrupt  bool
	diverged bool
	age      time.Duration // 0 if unknown
	cause    string

	leaderless bool // Only a leader can rebuild the replica.
}

// failedReplicas returns all failed replicas and the number of nodes that have a failed voter.
func failedReplicas(reports nodeReports, groups map[uint32]raftGroup) (out []failedReplica, nodes int) {
	for node, rep := range reports {
		voterFailed := false
		for _, r := range rep.GetReplicas() {
			if !r.GetFailed() || r.GetReplica() == "" {
				continue
			}

			s := failedReplica{
				replicaLocation: replicaLocation{r.GetShard(), node},
				replica:         r.GetReplica(),
				learner:         groups[r.GetShard()].lacksVoter(r.GetReplica()),
				leaderless:      groups[r.GetShard()].leader == "",
				corrupt:         r.GetCorrupt(),
				diverged:        r.GetDiverged(),
				age:             time.Duration(r.GetAgeSeconds()) * time.Second,
				cause:           r.GetFault(),
			}
			out = append(out, s)
			voterFailed = voterFailed || !s.learner
		}

		if voterFailed {
			nodes++
		}
	}
	return out, nodes
}

// checkNoneDiverged returns a rejection that names a diverged replica, if there is one.
func checkNoneDiverged(failed []failedReplica) error {
	for _, s := range failed {
		if s.diverged {
			return rejectOperation(fmt.Errorf("%s on node %s: %s", catalog.ShardName(s.shard), s.node, s.cause))
		}
	}
	return nil
}

func (r failedReplica) warning(remaining time.Duration, replaceable bool) string {
	state := "has failed"
	if r.corrupt {
		state = "is corrupt"
	}
	action := "will be rebuilt"
	switch {
	case !replaceable:
		action = "will not be rebuilt automatically"
	case r.leaderless:
		action = "cannot be rebuilt while its shard has no leader (see docs/recovery.md)"
	case remaining > 0:
		action = fmt.Sprintf("%s after %v", action, remaining.Round(time.Second))
	}
	return fmt.Sprintf("%s: the replica on node %s %s and %s: %s",
		catalog.ShardName(r.shard), r.node, state, action, r.cause)
}
