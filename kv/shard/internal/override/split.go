package override

import (
	"errors"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/lianadb/liana/kv/shard/internal/raftlog"
	"github.com/lianadb/liana/kv/shard/internal/stablestore"
)

var errFenced = errors.New("the shard may have been split, so a new replica must wait for a current snapshot")

// splitFence ensures that a replica that joins a previously split shard starts from a post-split
// snapshot instead of replaying the Raft log.
//
// Safety: if the leader still has log entry 1, hashicorp/raft sends a new replica the whole log.
// Replaying the log would overwrite rows that now belong to the child shard. Replaying the split
// would also create a replica of the child that is not a member of the child's Raft group.
type splitFence struct {
	state    State
	log      *raftlog.Log
	openTerm func() uint64
}

// hides reports whether to pretend that the log entry at index was truncated, so that
// hashicorp/raft sends a snapshot instead.
func (f splitFence) hides(index uint64) bool { return index == 1 && f.state.WasSplit() }

// allowsReplay reports whether the leader may send a follower the log from entry 1, which is safe
// only if the shard has never split. A leader that has not yet applied an entry of its own term
// must also scan its log for an unapplied split. It cannot wait for that entry, which may need this
// follower's acknowledgment to commit.
func (f splitFence) allowsReplay(term uint64) bool {
	return (f.openTerm() == term || !f.state.MaySplit(f.log)) && !f.state.WasSplit()
}

// allowsSnapshot reports whether r may send a snapshot. A new leader must not while its log may
// hold an unapplied shard split.
func (f splitFence) allowsSnapshot(r *raft.Raft) bool {
	return r == nil || r.State() != raft.Leader || f.openTerm() != 0 || !f.state.MaySplit(f.log)
}

// RaiseTerm ensures that the stored term of a stopped replica is at least term. It writes a key
// that is private to hashicorp/raft.
//
// Safety: a shard created by a split inherits the index and term of its parent's last applied
// entry, but has no current term in the stable store, so hashicorp/raft would start at term 0. New
// entries would then look older than the initial state, so a replica that lacks committed entries
// could win an election.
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
