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

// place is a shard on a node.
type place struct {
	shard uint32
	node  string
}

// mending knows, on the node that leads the catalog, which replicas have stopped.
type mending struct {
	since map[string]time.Time // by replica: when it was first seen to have stopped
}

// look returns the replicas that are to be given up now, and what operators should know.
// dead is how many nodes are taken for dead, most how many may be dead or have replicas
// that have stopped at once: where there are more it is not single disks that fail. One without
// a vote is given up in any case: nobody counts on it, and it may be what is to replace the dead.
func (m *mending) look(reports map[string]*peerv1.GetReplicasResponse, seen map[uint32]seenShard, dead, most int, after time.Duration, now time.Time) (due map[string]bool, remarks []string) {
	stopped, nodes := stoppedReplicas(reports, seen)
	since := map[string]time.Time{}
	for _, s := range stopped {
		if since[s.replica] = m.since[s.replica]; since[s.replica].IsZero() {
			since[s.replica] = now
		}
	}
	m.since = since
	if nodes+dead > most && nodes > 0 {
		remarks = append(remarks, fmt.Sprintf("replicas have failed on %d nodes and %d are dead, more than are replaced at once (cluster.max_dead: %d), "+
			"so none of these replicas is made anew: look for what they have in common", nodes, dead, most))
		most = -1
	}
	due = map[string]bool{}
	for _, s := range stopped {
		left := m.left(s, after, now)
		given := most >= 0 || s.spare
		due[s.replica] = left <= 0 && given
		remarks = append(remarks, s.remark(left, given))
	}
	slices.Sort(remarks)
	return due, remarks
}

// left is how long a replica that has stopped is still waited for. Where one was damaged
// that had been made a short time ago, the cause likely goes on.
func (m *mending) left(s stoppedReplica, after time.Duration, now time.Time) time.Duration {
	switch {
	case !s.damaged:
		return after - now.Sub(m.since[s.replica])
	case s.made > 0:
		return after - s.made
	}
	return 0
}

// stoppedReplica is one that its node has told of.
type stoppedReplica struct {
	place
	replica string
	spare   bool // it has no vote
	damaged bool
	made    time.Duration // ago; 0: not known, long ago
	why     string
}

// stoppedReplicas returns those that have stopped, and on how many nodes such that had a vote.
func stoppedReplicas(reports map[string]*peerv1.GetReplicasResponse, seen map[uint32]seenShard) (out []stoppedReplica, nodes int) {
	for node, rep := range reports {
		voted := false
		for _, r := range rep.GetReplicas() {
			if !r.GetFailed() || r.GetReplica() == "" {
				continue
			}
			s := stoppedReplica{
				place: place{r.GetShard(), node}, replica: r.GetReplica(), spare: seen[r.GetShard()].spares(r.GetReplica()),
				damaged: r.GetCorrupt(), made: time.Duration(r.GetAgeSeconds()) * time.Second, why: r.GetFault(),
			}
			out, voted = append(out, s), voted || !s.spare
		}
		if voted {
			nodes++
		}
	}
	return out, nodes
}

func (s stoppedReplica) remark(left time.Duration, bounded bool) string {
	name, what := fmt.Sprintf("shard %d", s.shard), "has failed"
	if s.shard == catalogShard {
		name = "the catalog"
	}
	if s.damaged {
		what = "is damaged"
	}
	next := "another is made in its place"
	switch {
	case !bounded:
		next = "it stays so"
	case left > 0:
		next = fmt.Sprintf("after %v %s", left.Round(time.Second), next)
	}
	return fmt.Sprintf("%s: the replica on node %s %s, %s: %s", name, s.node, what, next, s.why)
}

// has reports whether a node tells of a replica of a shard.
func has(rep *peerv1.GetReplicasResponse, id uint32, replica string) bool {
	return slices.ContainsFunc(rep.GetReplicas(), func(r *peerv1.Replica) bool {
		return r.GetShard() == id && (r.GetReplica() == replica || r.GetReplica() == "")
	})
}

// failedOn reports whether a node tells that its replica of a shard has stopped.
func failedOn(rep *peerv1.GetReplicasResponse, id uint32) bool {
	return slices.ContainsFunc(rep.GetReplicas(), func(r *peerv1.Replica) bool { return r.GetShard() == id && r.GetFailed() })
}

// stops reports whether a replica has stopped on its node.
func stops(reports map[string]*peerv1.GetReplicasResponse, id uint32, replica string) bool {
	rep := reports[shard.NodeOf(replica)]
	return failedOn(rep, id) && has(rep, id, replica)
}
