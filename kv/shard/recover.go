package shard

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// This file implements offline recovery for groups that have permanently lost their quorum. The
// caller compares the surviving replicas, makes the one with the newest log the only voter, and
// destroys the others. Entries that only the lost replicas had are lost. Uncommitted entries in the
// surviving log are applied.

// StoredReplica describes a replica that is not running.
type StoredReplica struct {
	Shard   uint32
	Replica string
	// Term and LastIndex identify the last log entry, or the last applied entry if the log is
	// empty. The replica with the greatest pair has the newest log.
	Term, LastIndex uint64
	Applied         Applied
	// Members is the latest configuration in the log.
	Members []Member
}

// StoredReplicas describes all replicas on the node, none of which may be running. It returns
// ErrLogLost if a log has lost entries.
func (n *Node) StoredReplicas() ([]StoredReplica, error) {
	ids, err := n.Replicas()
	if err != nil {
		return nil, err
	}
	var out []StoredReplica
	for _, id := range ids {
		r, err := n.openOffline(id)
		if errors.Is(err, ErrNoReplica) {
			continue // Its bootstrap was interrupted.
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
	log *logStore
}

func (n *Node) openOffline(id uint32) (*offlineReplica, error) {
	n.mu.Lock()
	running := n.shards[id] != nil
	n.mu.Unlock()
	if running {
		return nil, fmt.Errorf("shard %d: its replica runs", id)
	}
	row, err := n.replica(id, true)
	if err != nil {
		return nil, err
	}
	at, err := readPosition(n.cfg.State.Get, id)
	if err != nil {
		return nil, err
	}
	installed, err := readInstalled(n.cfg.State, id)
	if err != nil {
		return nil, err
	}
	r := &offlineReplica{}
	if r.log, err = openLogStore(n.committer, id, row.number, new(atomic.Int64), func() {}); err != nil {
		return nil, err
	}
	if _, _, err := r.log.discardStale(installed); err != nil { // StartShard does the same.
		return nil, err
	}
	if err := checkLog(id, r.log, row.origin, at, installed); err != nil {
		return nil, err
	}
	r.StoredReplica = StoredReplica{
		Shard: id, Replica: replicaID(n.identity.nodeID, row.number), Term: at.term, LastIndex: at.index,
		Applied: Applied{Index: at.index, Term: at.term, Now: at.now, Elapsed: at.elapsed},
	}
	return r, r.readLog(at)
}

// readLog finds the last entry and the latest configuration.
func (r *offlineReplica) readLog(at position) error {
	newest := at.configuration
	err := r.forEachEntry(func(entry *raft.Log) error {
		r.Term, r.LastIndex = entry.Term, entry.Index
		if entry.Type == raft.LogConfiguration {
			newest = entry.Data
		}
		return nil
	})
	if err != nil {
		return err
	}
	c, err := decodeConfiguration(newest)
	r.Members = membersOf(c)
	return err
}

// forEachEntry calls do for each unapplied entry.
func (r *offlineReplica) forEachEntry(do func(entry *raft.Log) error) error {
	first, last := r.log.bounds()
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

// ForEachUnapplied calls do for each unapplied command in the log of a stopped replica.
func (n *Node) ForEachUnapplied(id uint32, do func(command []byte) error) error {
	r, err := n.openOffline(id)
	if err != nil {
		return err
	}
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

// TruncateApplied deletes the applied entries from the log of a stopped replica. Call it before
// modifying the state outside Raft, so that new replicas receive a snapshot instead of replaying
// the log.
func (n *Node) TruncateApplied(id uint32) error {
	r, err := n.openOffline(id)
	if err != nil {
		return err
	}
	if err := n.cfg.State.Flush(); err != nil { // The state must be durable before its log is deleted.
		return err
	}
	if _, err := r.log.truncate(max(r.Applied.Index, 1)-1, 0, 0); err != nil {
		return err
	}
	return n.cfg.Log.Flush()
}

// Recover makes a stopped replica the only member of its group and appends commands to its log. If
// the replica is already the only member, Recover does nothing and returns false. Unlike
// raft.RecoverCluster, it does not replay the log.
func (n *Node) Recover(id uint32, commands [][]byte) (bool, error) {
	r, err := n.openOffline(id)
	if err != nil {
		return false, err
	}
	if len(r.Members) == 1 && r.Members[0].Replica == r.Replica {
		return false, nil
	}
	if r.LastIndex == 0 {
		return false, fmt.Errorf("shard %d: replica %s has no data to recover from", id, r.Replica)
	}
	self := raft.Server{ID: raft.ServerID(r.Replica), Address: raft.ServerAddress(r.Replica)}
	logs := []*raft.Log{{
		Index: r.LastIndex + 1, Term: r.Term, Type: raft.LogConfiguration,
		Data: raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{self}}),
	}}
	if len(commands) > 0 {
		// The entry has no timestamp term, so it does not advance the clocks.
		e := logEntry{kind: kindCommands, wall: r.Applied.Now, commands: commands}
		logs = append(logs, &raft.Log{Index: r.LastIndex + 2, Term: r.Term, Type: raft.LogCommand, Data: e.encode()})
	}
	// Keep the installed row. If this write fails, the row is still needed to explain an empty log.
	return true, r.log.StoreLogs(logs)
}

// RecoverLog makes a stopped sole voter usable after the end of its log or its term was lost,
// and has it apply commands before any new ones. It fails if the shard has other voters.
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
	if !HasQuorum(r.Members, []string{n.ID()}) {
		return fmt.Errorf("shard %d has other voters: this replica must be rebuilt from them", id)
	}
	key := []byte(r.Replica + "/" + currentTermKey)
	term, _ := n.stable.GetUint64(key) // 0 if it was lost
	if err := n.stable.SetUint64(key, max(term, r.Term)); err != nil {
		return err
	}
	e := logEntry{kind: kindCommands, wall: r.Applied.Now, commands: commands}
	return r.log.StoreLog(&raft.Log{Index: r.LastIndex + 1, Term: r.Term, Type: raft.LogCommand, Data: e.encode()})
}

// adoptStateAsSnapshot treats a state that is ahead of its log like an installed snapshot, so
// that the log is discarded and starts again after it. It leaves any other log alone.
func (n *Node) adoptStateAsSnapshot(id uint32) error {
	at, err := readPosition(n.cfg.State.Get, id)
	if err != nil {
		return err
	}
	row, err := n.replica(id, true)
	if err != nil {
		return err
	}
	log, err := openLogStore(n.committer, id, row.number, new(atomic.Int64), func() {})
	if err != nil {
		return err
	}
	if _, last := log.bounds(); last >= at.index {
		return nil
	}
	if err := setSync(n.cfg.State, stateRowKey(stateInstalled, id), installedRow{at.index, at.term}.encode()); err != nil {
		return err
	}
	return n.cfg.State.Flush()
}

func membersOf(c raft.Configuration) []Member {
	var out []Member
	for _, srv := range c.Servers {
		out = append(out, Member{
			Replica: string(srv.ID), Node: NodeOf(string(srv.ID)), Voter: srv.Suffrage == raft.Voter,
		})
	}
	return out
}

// HasQuorum reports whether nodes host a majority of the voters in members.
func HasQuorum(members []Member, nodes []string) bool {
	voters, present := 0, 0
	for _, m := range members {
		if !m.Voter {
			continue
		}
		voters++
		if slices.Contains(nodes, m.Node) {
			present++
		}
	}
	return present > voters/2
}
