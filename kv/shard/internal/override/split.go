package override

import (
	"errors"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/lianadb/liana/kv/shard/internal/raftlog"
	"github.com/lianadb/liana/kv/shard/internal/stablestore"
)

var errMayHaveSplit = errors.New("the shard may have been split, so a new replica must wait for a current snapshot")

// replayGate ensures that a replica that joins a shard after a split starts from a post-split
// snapshot instead of replaying the Raft log.
//
// Safety: if the leader still has log entry 1, hashicorp/raft sends a new replica the whole log.
// Replaying the log would overwrite rows that the split moved to a new (child) shard. It would also
// repeat the split and create a child replica that the child's Raft group does not know.
type replayGate struct {
	state    State
	log      *raftlog.Log
	openTerm func() uint64
}

// hides reports whether to pretend that the log entry at index was truncated, so that
// hashicorp/raft sends a snapshot instead.
func (g replayGate) hides(index uint64) bool { return index == 1 && g.state.ForbidsReplay() }

// allowsReplay reports whether the leader may send a follower the log from entry 1, which is safe
// only if the shard has never split. A new leader may have an unapplied split command, so it also
// scans its log for one. The leader cannot wait until the log is applied, because committing the
// log may require this follower's acknowledgment.
func (g replayGate) allowsReplay(term uint64) bool {
	return (g.openTerm() == term || !g.state.MaySplit(g.log)) && !g.state.ForbidsReplay()
}

// allowsSnapshot reports whether r may send a snapshot. It returns false if r is a new leader whose
// log may contain a shard split that has not been applied yet.
func (g replayGate) allowsSnapshot(r *raft.Raft) bool {
	return r == nil || r.State() != raft.Leader || g.openTerm() != 0 || !g.state.MaySplit(g.log)
}

// RaiseTerm ensures that the stored term of a stopped replica is at least term. It writes a key
// that is private to hashicorp/raft.
//
// Safety: a shard created by a split starts from its parent's last applied index and term, but
// hashicorp/raft would start it at term 0. New entries would then have lower terms than the
// inherited state. A replica without those entries would look more up to date, and could win an
// election even if the entries were committed.
func RaiseTerm(store raft.StableStore, replica string, term uint64) error {
	key := stablestore.ReplicaKey(replica, []byte("CurrentTerm"))
	stored, err := store.GetUint64(key)
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return err
	}
	if stored >= term {
		return nil
	}
	return store.SetUint64(key, term)
}
