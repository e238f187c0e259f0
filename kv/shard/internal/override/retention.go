package override

import (
	"context"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv/shard/internal/retention"
)

// OldestNeeded returns the oldest index within reach that a member of the group may still need.
func (r *Raft) OldestNeeded(reach retention.Reach) uint64 {
	oldest := r.transport.oldestServed()
	reach.Replay = max(reach.Replay, oldest)
	reach.Snapshot = max(reach.Snapshot, oldest)

	term := r.CurrentTerm()
	if r.State() != raft.Leader {
		return r.transport.retention.OldestForFollower(reach)
	}
	return r.transport.oldestForLeader(r.Raft, term, reach)
}

// RefreshProgress asks the other members for their last indexes, which are otherwise as old as a heartbeat.
// It omits the members for which skip returns true.
func (r *Raft) RefreshProgress(ctx context.Context, skip func(replica string) bool) {
	term := r.CurrentTerm()
	others := slices.DeleteFunc(r.transport.otherMembers(r.Raft), skip)
	responses := r.Probe(others...)
	for range others {
		select {
		case resp := <-responses:
			if resp.Err == nil {
				r.transport.retention.Observe(term, resp.Replica, resp.LastIndex, r.transport.lastIndex())
			}
		case <-ctx.Done():
			return
		}
	}
}

// CatchUpFailed reports whether the snapshots of this leader have failed to let a member catch up.
func (r *Raft) CatchUpFailed(replica string) bool {
	return r.transport.retention.Failed(r.CurrentTerm(), replica)
}

func (t *raftTransport) oldestForLeader(r *raft.Raft, term uint64, reach retention.Reach) uint64 {
	return t.retention.OldestForLeader(term, t.otherMembers(r), reach, t.lastIndex())
}

func (t *raftTransport) otherMembers(r *raft.Raft) (others []string) {
	for _, s := range r.GetConfiguration().Configuration().Servers {
		if string(s.ID) != t.cfg.Replica {
			others = append(others, string(s.ID))
		}
	}
	return others
}

// oldestForHeartbeat returns the oldest needed index for a heartbeat. It covers every member that this leader's
// log can serve.
func (t *raftTransport) oldestForHeartbeat(r *raft.Raft, term uint64) uint64 {
	oldest := t.oldestServed()
	return t.oldestForLeader(r, term, retention.Reach{Replay: oldest, Snapshot: oldest})
}

// oldestServed returns the lowest last index with which a member may catch up from this log. It precedes the first
// entry, because Raft knows the term of the snapshot or split that a log follows.
func (t *raftTransport) oldestServed() uint64 {
	first, _ := t.cfg.Log.Bounds()
	return max(first, 1) - 1
}

// lastIndex returns the last index of the log, or the applied index if a snapshot or a split left the log empty.
func (t *raftTransport) lastIndex() uint64 {
	_, last := t.cfg.Log.Bounds()
	return max(last, t.cfg.State.AppliedIndex())
}
