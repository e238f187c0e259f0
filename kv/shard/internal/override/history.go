package override

import (
	"bytes"
	"errors"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv/shard/internal/snapshot"
)

// ErrDiverged means that a leader lacks entries that this replica knows to be committed. The replicas of
// both histories can report it, because either may win an election.
var ErrDiverged = errors.New("the replica has writes that its leader lacks, because a node was started from " +
	"an old copy of its data; it has stopped and keeps them. Choose the nodes whose writes you keep, stop the " +
	"others, and restart the chosen ones. If they are a majority, replace the others with empty nodes; otherwise " +
	"run `liana cluster promote`. Delete nothing, and read docs/recovery.md first")

// historyPrefix distinguishes a history from the address that hashicorp/raft puts in the same field.
const historyPrefix = "\x00"

// attachHistory adds the leader's history to an append. A pipeline needs none, because it opens only after such
// an append has succeeded. The request has no field for extensions, but hashicorp/raft ignores Leader if Addr is set.
func (t *raftTransport) attachHistory(req *raft.AppendEntriesRequest) {
	*historyField(req) = append([]byte(historyPrefix), t.cfg.State.Committed().Encode()...)
}

func historyField(req *raft.AppendEntriesRequest) *[]byte {
	//lint:ignore SA1019 The field is free because it is deprecated.
	return &req.Leader
}

// checkHistory stops the replica and returns ErrDiverged if an append contradicts its committed entries.
//
// Safety: hashicorp/raft assumes that no node forgets its log or its vote. Otherwise a leader can lack committed
// entries. Its follower would delete them, or take them for the leader's if the term has the same number.
func (t *raftTransport) checkHistory(req *raft.AppendEntriesRequest) error {
	own := t.cfg.State.Committed()

	// A deposed leader may rightly have other entries, which were never committed.
	conflicts := slices.ContainsFunc(req.Entries, own.ConflictsWithEntry) && req.Term >= t.raft.Load().CurrentTerm()

	if encoded, ok := bytes.CutPrefix(*historyField(req), []byte(historyPrefix)); ok {
		leader, err := snapshot.DecodeHistory(encoded)
		if err != nil {
			return err
		}
		conflicts = conflicts || own.ConflictsWith(leader)
	}

	if conflicts {
		t.cfg.State.Fail(ErrDiverged)
		return ErrDiverged
	}
	return nil
}
