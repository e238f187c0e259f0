package override

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/transport"
)

// isHeartbeat reports whether req is a heartbeat: it has no entries, previous entry or commit index.
func isHeartbeat(req *raft.AppendEntriesRequest) bool {
	return len(req.Entries) == 0 && req.PrevLogEntry == 0 && req.PrevLogTerm == 0 && req.LeaderCommitIndex == 0
}

// sendHeartbeat adds a heartbeat to the next batch of heartbeats for the target's node, and fills
// in resp from the result.
//
// Idle cost: without batching, hashicorp/raft sends 5 to 10 messages per heartbeat timeout to each
// follower of each Raft group.
func (t *raftTransport) sendHeartbeat(
	target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if t.ctx.Err() != nil {
		return kv.ErrStopped
	}

	hb := transport.Heartbeat{Shard: t.cfg.Shard, Term: req.Term, Target: string(target), Leader: t.cfg.Replica}
	select {
	case result := <-t.cfg.Host.SendHeartbeat(hb, t.leaderProgress):
		if result.Term > req.Term {
			t.quiescer.peerTerm.Store(result.Term)
			t.quiescer.wake()
		}

		// Force an AppendEntries request to this follower. The request gives a restarted follower the
		// commit index and reveals a broken replication pipeline.
		if result.Behind || result.Err != nil {
			t.follower(target).needsAppend.Store(true)
			t.quiescer.wake()
		}
		if result.Success && result.Term == req.Term {
			t.retention.Observe(req.Term, string(target), result.LastIndex, t.lastIndex())
		}

		*resp = raft.AppendEntriesResponse{Term: result.Term, LastLog: result.LastIndex, Success: result.Success}
		return result.Err

	case <-t.ctx.Done():
		return kv.ErrStopped
	}
}

func (t *raftTransport) leaderProgress(term uint64) (p transport.LeaderProgress) {
	if r := t.raft.Load(); r != nil {
		p.TermOpen = t.cfg.OpenTerm() == term
		p.AppliedIndex = t.cfg.State.AppliedIndex()
		p.CommitIndex = r.CommitIndex()
		p.OldestNeeded = t.oldestForHeartbeat(r, term)
	}
	return p
}

// SetHeartbeatHandler implements raft.Transport.
func (t *raftTransport) SetHeartbeatHandler(handler func(raft.RPC)) { t.heartbeatHandler = handler }

// HandleHeartbeat implements transport.Replica. It handles a heartbeat directly only if the
// heartbeat changes neither this replica's term nor its role. Other heartbeats go through
// hashicorp/raft's main goroutine.
//
// Safety: by default, hashicorp/raft handles every heartbeat concurrently with its main goroutine.
// A handler that is slow to persist the heartbeat's term could then overwrite a later term in which
// the replica has already voted.
func (r *Raft) HandleHeartbeat(hb transport.Heartbeat, since time.Time, results chan<- transport.HeartbeatResult) {
	if hb.Term <= r.CurrentTerm() && r.State() == raft.Follower {
		results <- r.injectHeartbeat(r.transport.heartbeatHandler, hb, since)
		return
	}
	go func() { results <- r.injectHeartbeat(r.transport.deliver, hb, since) }()
}

func (r *Raft) injectHeartbeat(
	handler func(raft.RPC), hb transport.Heartbeat, since time.Time,
) transport.HeartbeatResult {
	rpc := r.transport.inject(handler, &raft.AppendEntriesRequest{RPCHeader: rpcHeader(hb.Leader), Term: hb.Term})
	result := transport.HeartbeatResult{Err: rpc.Error}
	if resp, ok := rpc.Response.(*raft.AppendEntriesResponse); ok {
		result.Term = resp.Term
		result.LastIndex = resp.LastLog
		result.Success = resp.Success
	}
	if result.Success && result.Term == hb.Term {
		if hb.Progress.TermOpen && !since.IsZero() {
			r.cfg.State.ObserveLeader(hb.Progress.AppliedIndex, since)
		}
		r.transport.retention.Follow(hb.Progress.OldestNeeded)
		result.Behind = r.CommitIndex() < hb.Progress.CommitIndex
	}
	return result
}
