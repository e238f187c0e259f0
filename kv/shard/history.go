package shard

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/override"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
	"github.com/lianadb/liana/kv/shard/internal/stablestore"
)

// ErrDiverged is the fault of a replica whose leader lacks entries that the replica knows to be committed.
var ErrDiverged = override.ErrDiverged

// Diverged reports whether the replica has stopped with ErrDiverged, even before a restart, and has applied no new
// entry since. It may then have the only copy of acknowledged writes, so the caller must not destroy it.
func (s *Shard) Diverged() bool {
	if errors.Is(s.fault.get(), ErrDiverged) {
		return true
	}
	return s.divergedAt > 0 && s.fsm.Committed().Index <= s.divergedAt
}

// divergedKey returns the key of Shard.divergedAt in the stable store.
func (s *Shard) divergedKey() []byte { return stablestore.ReplicaKey(s.replica, []byte("DivergedAt")) }

func (s *Shard) saveDivergence() {
	if err := s.node.stable.SetUint64(s.divergedKey(), s.fsm.Committed().Index); err != nil {
		s.logger.Error("failed to record that the replica must be kept; copy the data directory", "error", err)
	}
}

// loadHistory finds the committed entries that the stored state lacks. After a crash, only the log has the entries
// that were applied since the last flush.
func (s *Shard) loadHistory() (err error) {
	s.divergedAt, err = s.node.stable.GetUint64(s.divergedKey())
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return fmt.Errorf("shard %v: stable store: %w", kv.ShardName(s.id), err)
	}

	history := s.fsm.Committed()
	committed, err := loggedCommitIndex(s.log, history.Index)
	if err != nil {
		return err
	}

	_, last := s.log.Bounds()
	committed = min(max(committed, s.divergedAt), last)
	for index := history.Index + 1; index <= committed; index++ {
		var entry raft.Log
		if err := s.log.GetLog(index, &entry); err != nil {
			return err
		}
		history = history.Append(&entry)
	}

	s.fsm.advanceCommitted(history)
	return nil
}

// newCommandEntry returns an entry that also records an index that is known to be committed.
func newCommandEntry(data []byte, committed uint64) raft.Log {
	return raft.Log{Data: data, Extensions: binary.AppendUvarint(nil, committed)}
}

// loggedCommitIndex returns the last index that newCommandEntry has recorded in the unapplied entries, or 0.
func loggedCommitIndex(log *raftlog.Log, applied uint64) (uint64, error) {
	for _, index := log.Bounds(); index > applied; index-- {
		var entry raft.Log
		if err := log.GetLog(index, &entry); err != nil {
			return 0, err
		}
		if committed, n := binary.Uvarint(entry.Extensions); n > 0 {
			return committed, nil
		}
	}
	return 0, nil
}

// Committed implements override.State.
func (s *fsm) Committed() snapshot.History { return *s.committed.Load() }

// advanceCommitted replaces the result of Committed if h is longer. Calls must not overlap.
func (s *fsm) advanceCommitted(h snapshot.History) {
	if h.Index > s.Committed().Index {
		s.committed.Store(&h)
	}
}

// CheckHistory implements snapshot.Target. It stops the replica if there is a conflict.
func (s *fsm) CheckHistory(leader snapshot.History) error {
	if s.Committed().ConflictsWith(leader) {
		s.Fail(ErrDiverged)
		return ErrDiverged
	}
	return nil
}
