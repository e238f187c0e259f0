package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/kv/shard"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// A replica that has stopped on its node stays so until the process is started again, and
// one whose stored data is damaged for good. It is removed from its group, destroyed, and
// another is made in its place from the leader's state: at once where it is damaged, else
// after the delay of dead nodes, since whoever looks after the node may start it again.

// replicaLocation is a shard on a node.
type replicaLocation struct {
	shard uint32
	node  string
}

// failureTracker knows, on the node that leads the catalog, which replicas have stopped.
type failureTracker struct {
	since map[string]time.Time // by replica: when it was first seen to have stopped
}

// update returns the replicas that are to be given up now, and what operators should know.
// dead is how many nodes are taken for dead, most how many may be dead or have replicas
// that have stopped at once: where there are more it is not single disks that fail. One without
// a vote is given up in any case: nobody counts on it, and it may be what is to replace the dead.
func (m *failureTracker) update(reports map[string]*peerv1.GetReplicasResponse, groups map[uint32]raftGroup, dead, limit int, delay time.Duration, now time.Time) (due map[string]bool, warnings []string) {
	failed, nodes := failedReplicas(reports, groups)
	since := map[string]time.Time{}
	for _, s := range failed {
		if since[s.replica] = m.since[s.replica]; since[s.replica].IsZero() {
			since[s.replica] = now
		}
	}
	m.since = since
	if nodes+dead > limit && nodes > 0 {
		warnings = append(warnings, fmt.Sprintf("replicas have failed on %d nodes and %d are dead, more than are replaced at once (cluster.max_dead: %d), "+
			"so none of these replicas is made anew: look for what they have in common", nodes, dead, limit))
		limit = -1
	}
	due = map[string]bool{}
	for _, s := range failed {
		remaining := m.remainingDelay(s, delay, now)
		replaceable := limit >= 0 || s.learner
		due[s.replica] = remaining <= 0 && replaceable
		warnings = append(warnings, s.warning(remaining, replaceable))
	}
	slices.Sort(warnings)
	return due, warnings
}

// remainingDelay is how long a replica that has stopped is still waited for. Where one was damaged
// that had been made a short time ago, the cause likely goes on.
func (m *failureTracker) remainingDelay(s failedReplica, delay time.Duration, now time.Time) time.Duration {
	switch {
	case !s.corrupt:
		return delay - now.Sub(m.since[s.replica])
	case s.age > 0:
		return delay - s.age
	}
	return 0
}

// failedReplica is one that its node has told of.
type failedReplica struct {
	replicaLocation
	replica string
	learner bool // it has no vote
	corrupt bool
	age     time.Duration // ago; 0: not known, long ago
	cause   string
}

// failedReplicas returns those that have stopped, and on how many nodes such that had a vote.
func failedReplicas(reports map[string]*peerv1.GetReplicasResponse, groups map[uint32]raftGroup) (out []failedReplica, nodes int) {
	for node, rep := range reports {
		voterFailed := false
		for _, r := range rep.GetReplicas() {
			if !r.GetFailed() || r.GetReplica() == "" {
				continue
			}
			s := failedReplica{
				replicaLocation: replicaLocation{r.GetShard(), node}, replica: r.GetReplica(), learner: groups[r.GetShard()].isLearner(r.GetReplica()),
				corrupt: r.GetCorrupt(), age: time.Duration(r.GetAgeSeconds()) * time.Second, cause: r.GetFault(),
			}
			out, voterFailed = append(out, s), voterFailed || !s.learner
		}
		if voterFailed {
			nodes++
		}
	}
	return out, nodes
}

func (s failedReplica) warning(remaining time.Duration, replaceable bool) string {
	name, state := fmt.Sprintf("shard %d", s.shard), "has failed"
	if s.shard == catalogShard {
		name = "the catalog"
	}
	if s.corrupt {
		state = "is damaged"
	}
	action := "another is made in its place"
	switch {
	case !replaceable:
		action = "it stays so"
	case remaining > 0:
		action = fmt.Sprintf("after %v %s", remaining.Round(time.Second), action)
	}
	return fmt.Sprintf("%s: the replica on node %s %s, %s: %s", name, s.node, state, action, s.cause)
}

// hasReplica reports whether a node tells of a replica of a shard.
func hasReplica(rep *peerv1.GetReplicasResponse, id uint32, replica string) bool {
	return slices.ContainsFunc(rep.GetReplicas(), func(r *peerv1.Replica) bool {
		return r.GetShard() == id && (r.GetReplica() == replica || r.GetReplica() == "")
	})
}

// hasFailedReplica reports whether a node tells that its replica of a shard has stopped.
func hasFailedReplica(rep *peerv1.GetReplicasResponse, id uint32) bool {
	return slices.ContainsFunc(rep.GetReplicas(), func(r *peerv1.Replica) bool { return r.GetShard() == id && r.GetFailed() })
}

// isReplicaFailed reports whether a replica has stopped on its node.
func isReplicaFailed(reports map[string]*peerv1.GetReplicasResponse, id uint32, replica string) bool {
	rep := reports[shard.NodeOf(replica)]
	return hasFailedReplica(rep, id) && hasReplica(rep, id, replica)
}
