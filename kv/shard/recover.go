package shard

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/override"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
	"github.com/lianadb/liana/kv/shard/internal/stablestore"
)

// This file implements offline recovery for groups that have permanently lost their quorum. The
// caller compares the surviving replicas, makes the one with the newest log the only voter, and keeps
// or destroys the others. Entries that only the lost replicas had are lost. Uncommitted entries in the
// surviving log are applied.

// StoredReplica describes the stored state and log of a replica.
type StoredReplica struct {
	Shard   uint32
	Replica string
	// Term and LastIndex identify the last log entry, or the last applied entry if the log is empty.
	// To find the replica with the newest log, compare Term first and then LastIndex.
	Term, LastIndex uint64
	// LastTime is the log time of the last entry, in microseconds since 1970.
	LastTime int64
	Applied  Applied
	// Members is the latest configuration in the log, and MembersIndex is the index of its entry.
	Members      []Member
	MembersIndex uint64
}

// StoredReplicas describes all replicas on the node. It returns ErrLogLost if a log has lost entries. A
// running replica may change at any time, and can cause a temporary error by truncating its log.
func (n *Node) StoredReplicas() ([]StoredReplica, error) {
	shards, err := n.Replicas()
	if err != nil {
		return nil, err
	}
	var out []StoredReplica
	for _, id := range shards {
		r, err := n.openForReading(id)
		if errors.Is(err, ErrNoReplica) {
			continue // Skip a replica whose bootstrap was interrupted.
		}
		if err != nil {
			return nil, err
		}
		out = append(out, r.StoredReplica)
	}
	return out, nil
}

// offlineReplica is a stopped replica whose log is open.
type offlineReplica struct {
	StoredReplica
	log     *raftlog.Log
	row     replicaRow
	applied snapshot.Applied
	// lastCommands holds the commands of the last entry, unless that entry has been applied.
	lastCommands [][]byte
}

// readOffline opens a stopped replica's log and reads its applied index. It changes nothing.
func readOffline(state kv.Reader, logs *raftlog.Committer, id uint32) (*offlineReplica, error) {
	row, err := readUsableReplica(state, id)
	if err != nil {
		return nil, err
	}
	at, err := readAppliedRow(state.Get, id)
	if err != nil {
		return nil, err
	}
	log, err := raftlog.Open(logs, id, row.number, nil, nil)
	stored := StoredReplica{
		Shard:     id,
		Term:      at.Term,
		LastIndex: at.Index,
		LastTime:  at.Now,
		Applied:   Applied{at.Index, at.Term, at.Now, at.Elapsed},
	}
	return &offlineReplica{StoredReplica: stored, log: log, row: row, applied: at}, err
}

// openOffline is like readOffline, but also cleans up and checks the log as StartShard does.
func (n *Node) openOffline(id uint32) (*offlineReplica, error) {
	if err := n.checkNotRunning(id); err != nil {
		return nil, fmt.Errorf("shard %v: %w", kv.ShardName(id), err)
	}

	r, err := readOffline(n.cfg.State, n.committer, id)
	if err != nil {
		return nil, err
	}

	installed, err := readInstalled(n.cfg.State, id)
	if err != nil {
		return nil, err
	}
	if _, _, err := r.log.DiscardStale(installed.index, installed.term); err != nil {
		return nil, err
	}
	if err := checkLog(id, r.log, r.row.origin, r.applied, installed); err != nil {
		return nil, err
	}

	r.Replica = kv.ReplicaID(n.ID(), r.row.number)
	return r, r.readLog()
}

// openForReading is like openOffline, but also accepts a running replica, which it does not disturb.
func (n *Node) openForReading(id uint32) (*offlineReplica, error) {
	if !errors.Is(n.checkNotRunning(id), ErrRunning) {
		return n.openOffline(id)
	}

	r, err := readOffline(n.cfg.State, n.committer, id)
	if err != nil {
		return nil, err
	}

	r.Replica = kv.ReplicaID(n.ID(), r.row.number)
	return r, r.readLog()
}

// readLog finds the last entry and the latest configuration.
func (r *offlineReplica) readLog() error {
	newest := r.applied.Configuration
	r.MembersIndex = r.applied.ConfigurationIndex
	err := r.forEachEntry(func(entry *raft.Log) error {
		r.Term = entry.Term
		r.LastIndex = entry.Index
		r.lastCommands = nil

		switch entry.Type {
		case raft.LogConfiguration:
			newest = entry.Data
			r.MembersIndex = entry.Index
		case raft.LogCommand:
			e, err := decodeEntry(entry.Data)
			if err != nil {
				return err
			}
			r.LastTime = e.wall
			r.lastCommands = e.commands
		}
		return nil
	})
	if err != nil {
		return err
	}
	c, err := raftlog.DecodeConfiguration(newest)
	r.Members = membersOf(c)
	return err
}

// forEachEntry calls do for each unapplied entry.
func (r *offlineReplica) forEachEntry(do func(entry *raft.Log) error) error {
	first, last := r.log.Bounds()
	for i := max(first, r.Applied.Index+1); i <= last && last > 0; i++ {
		var entry raft.Log
		if err := r.log.GetLog(i, &entry); err != nil {
			return err
		}
		if err := do(&entry); err != nil {
			return err
		}
	}
	return nil
}

// ForEachUnapplied calls do for each command in the log that the stored state of a replica lacks.
func (n *Node) ForEachUnapplied(id uint32, do func(command []byte) error) error {
	r, err := n.openForReading(id)
	if err != nil {
		return err
	}
	return r.forEachCommand(do)
}

// ReplayUnapplied calls apply with each entry that the machine of a stopped replica would get if its whole log were
// committed.
func (n *Node) ReplayUnapplied(id uint32, apply func(kv.LogEntry) error) error {
	r, err := n.openOffline(id)
	if err != nil {
		return err
	}

	clocks := r.applied
	return r.forEachEntry(func(log *raft.Log) error {
		if log.Type != raft.LogCommand {
			return nil
		}

		entry, err := nextEntry(&clocks, log)
		if err != nil {
			return err
		}
		return apply(entry)
	})
}

func (r *offlineReplica) forEachCommand(do func(command []byte) error) error {
	return r.forEachEntry(func(entry *raft.Log) error {
		if entry.Type != raft.LogCommand {
			return nil
		}
		e, err := decodeEntry(entry.Data)
		for _, c := range e.commands {
			err = errors.Join(err, do(c))
		}
		return err
	})
}

// Recover makes a stopped replica the only voter of its group and appends the given commands to its log.
// If the log ends with those changes already, Recover does nothing and returns false. Unlike
// raft.RecoverCluster, it does not replay the log.
//
// learners lists the IDs of the other replicas that stay in the group. The log of each must be a prefix of this
// one, and they must be unable to elect a leader with their own configurations.
func (n *Node) Recover(id uint32, commands [][]byte, learners ...string) (bool, error) {
	r, err := n.openOffline(id)
	if err != nil {
		return false, err
	}

	c := soleVoterConfiguration(r.Replica, learners)
	hasCommands := len(commands) == 0 || slices.EqualFunc(r.lastCommands, commands, bytes.Equal)
	if hasCommands && slices.Equal(r.Members, membersOf(c)) {
		return false, nil
	}
	if r.LastIndex == 0 {
		return false, fmt.Errorf("shard %v: replica %s has no data to recover from", kv.ShardName(id), r.Replica)
	}

	logs := []*raft.Log{{
		Index: r.LastIndex + 1,
		Term:  r.Term,
		Type:  raft.LogConfiguration,
		Data:  raft.EncodeConfiguration(c),
	}}

	if len(commands) > 0 {
		// This entry must not advance the shard's clocks, which are driven by log entries. It therefore
		// reuses the last applied timestamp and leaves logEntry's term field at 0.
		e := logEntry{kind: kindCommands, wall: r.Applied.Now, commands: commands}
		logs = append(logs, &raft.Log{Index: r.LastIndex + 2, Term: r.Term, Type: raft.LogCommand, Data: e.encode()})
	}

	// Do not delete the record of the last installed snapshot here. If StoreLogs fails, the log may
	// remain empty, and without that record checkLog would report the log as lost.
	return true, r.log.StoreLogs(logs)
}

func soleVoterConfiguration(voter string, learners []string) raft.Configuration {
	servers := []raft.Server{{Suffrage: raft.Voter, ID: raft.ServerID(voter), Address: raft.ServerAddress(voter)}}
	for _, id := range learners {
		servers = append(servers,
			raft.Server{Suffrage: raft.Nonvoter, ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}
	return raft.Configuration{Servers: servers}
}

// RecoverLog repairs a stopped replica that has lost its stored term or the end of its log. It
// appends the given commands to the log, so that they are applied before any new proposal. It fails
// if the replica is one of several voters. It removes the learners of a sole voter, because they may have
// the lost entries. It appends nothing to the log of a learner, which gets them again from its leader.
func (n *Node) RecoverLog(id uint32, commands [][]byte) error {
	r, err := n.openOffline(id)
	if errors.Is(err, ErrLogLost) {
		if err = n.adoptStateAsSnapshot(id); err == nil {
			r, err = n.openOffline(id)
		}
	}
	if err != nil {
		return err
	}

	if !slices.ContainsFunc(r.Members, func(m Member) bool { return m.Voter && m.Replica == r.Replica }) {
		return nil
	}
	if !HasQuorum(r.Members, []string{n.ID()}) {
		return fmt.Errorf("shard %v has other voters: rebuild this replica from them instead of recovering it locally",
			kv.ShardName(id))
	}

	if err := override.RaiseTerm(n.stable, r.Replica, r.Term); err != nil {
		return err
	}

	if len(r.Members) > 1 {
		_, err := n.Recover(id, commands)
		return err
	}

	e := logEntry{kind: kindCommands, wall: r.Applied.Now, commands: commands}
	return r.log.StoreLog(&raft.Log{Index: r.LastIndex + 1, Term: r.Term, Type: raft.LogCommand, Data: e.encode()})
}

// adoptStateAsSnapshot repairs a replica whose Raft log ends before its applied index, and does
// nothing to other replicas. It marks the stored state as an installed snapshot, so that the next
// open discards the log and continues from the applied index.
func (n *Node) adoptStateAsSnapshot(id uint32) error {
	r, err := readOffline(n.cfg.State, n.committer, id)
	if err != nil {
		return err
	}
	at := r.applied
	if _, last := r.log.Bounds(); last >= at.Index {
		return nil
	}
	err = setSync(n.cfg.State, stateRowKey(stateInstalled, id), installedRow{at.Index, at.Term}.encode())
	if err != nil {
		return err
	}
	return n.cfg.State.Flush()
}

// VerifyStable checks the stable store at path. It returns ErrStableCorrupt if it is corrupt.
func VerifyStable(path string) error { return stablestore.Verify(path) }

// ResetStable replaces the stable store at path with one that has the state store's node identity,
// but no terms or votes. Forgetting votes is safe only if each replica on the node is the only
// voter of its shard. The caller must then call Node.RecoverLog for each shard.
func ResetStable(path string, state kv.Reader) error {
	encoded, err := state.Get(nil, stateIdentityKey())
	if err != nil {
		return fmt.Errorf("state store: node identity: %w", err)
	}
	return stablestore.Reset(path, map[string]string{stableIdentityKey: string(encoded)})
}
