package override

import (
	"io"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv/shard/internal/snapshot"
)

// deliver rewrites an incoming request to work around hashicorp/raft's defects and then passes it to Raft.
func (t *raftTransport) deliver(rpc raft.RPC) {
	switch req := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		t.appendsReceived.Add(1)
		if err := t.checkHistory(req); err != nil {
			rpc.Respond(new(raft.AppendEntriesResponse), err)
			return
		}

		capCommitIndex(req)
		t.skipCompacted(req)
	case *raft.RequestVoteRequest:
		if t.admitCandidate(req.ID, req.LastLogIndex, req.LastLogTerm) != nil {
			req.ID = nil // Raft skips its membership check if the ID is nil, and records the vote by address.
		}
	case *raft.RequestPreVoteRequest:
		if voter := t.admitCandidate(req.ID, req.LastLogIndex, req.LastLogTerm); voter != nil {
			req.ID = voter // Raft requires a voter's ID. Borrowing one is safe, as pre-votes are not recorded.
		}
	case *raft.InstallSnapshotRequest:
		rpc.Reader = stallReader{rpc.Reader, t.conns.AbortIncoming}
	}

	select {
	case t.rpcs <- rpc:
	case <-t.ctx.Done():
	}
}

// capCommitIndex limits the commit index to the request's last entry, as Figure 2 of the Raft
// paper requires.
//
// Safety: hashicorp/raft limits the commit index to the follower's last entry instead, which may be
// an uncommitted entry from a deposed leader. A request's commit index can exceed its last entry
// because the leader chooses the entries to send before reading the commit index.
func capCommitIndex(req *raft.AppendEntriesRequest) {
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, req.PrevLogEntry+uint64(len(req.Entries)))
}

// skipCompacted removes from req the entries that this replica has already compacted out of its
// log. If req.PrevLogEntry was compacted too, skipCompacted disables the log matching check. This
// is safe because compacted entries are committed and therefore match the leader's.
//
// Liveness: hashicorp/raft rejects an append whose PrevLogEntry is no longer in the log. If the
// leader resent the first append after a snapshot, that rejection would trigger another snapshot.
func (t *raftTransport) skipCompacted(req *raft.AppendEntriesRequest) {
	first, _ := t.cfg.Log.Bounds()
	if first == 0 {
		first = t.cfg.State.Written().Index + 1
	}
	if compacted := first - 1; compacted > 0 && req.PrevLogEntry <= compacted {
		req.Entries = req.Entries[min(compacted-req.PrevLogEntry, uint64(len(req.Entries))):]
		req.PrevLogEntry = 0
		req.PrevLogTerm = 0
	}
}

// admitCandidate lets this replica vote for a candidate that its configuration does not list as a voter, if
// the candidate's log is newer than its own. It returns the ID of a known voter, which the caller can put
// in the request to pass hashicorp/raft's membership check. In all other cases it returns nil.
//
// Liveness: the candidate may have been promoted by an entry that this replica missed.
// hashicorp/raft denies the vote, which can leave a live majority without a leader. Section 4.1 of
// Ongaro's dissertation allows such votes. A removed replica cannot win an election this way,
// because its log is not newer than the logs that record its removal.
func (t *raftTransport) admitCandidate(candidate []byte, index, term uint64) (voter []byte) {
	known := voters(t.raft.Load())
	if len(candidate) == 0 || len(known) == 0 || slices.Contains(known, string(candidate)) {
		return nil
	}
	lastIndex, lastTerm := t.lastEntry()
	hasNewerLog := term > lastTerm
	if term == lastTerm {
		hasNewerLog = index > lastIndex
	}
	if !hasNewerLog {
		return nil
	}
	return []byte(known[0])
}

// stallReader calls onStall if a read of an InstallSnapshot body blocks for too long.
//
// Liveness: hashicorp/raft reads the body on its main goroutine with no deadline, so a sender that
// vanishes would block the replica forever.
type stallReader struct {
	io.Reader
	onStall func()
}

func (r stallReader) Read(b []byte) (int, error) {
	defer time.AfterFunc(snapshot.StallTimeout, r.onStall).Stop()
	return r.Reader.Read(b)
}
