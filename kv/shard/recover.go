package shard

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Recovery is for groups whose majority is lost for good. What is left of one is
// compared while its nodes are stopped (Remains); the replica with the newest log is
// made the only voter of the group (Recover) and goes on by itself; the others are
// destroyed. Entries that only the lost replicas had are lost, and entries at the end
// of the log that no majority ever had are applied: their callers never knew.

// StoredReplica is what a stopped node has of a shard.
type StoredReplica struct {
	Shard   uint32
	Replica string
	// Term and Last are of the last entry in its log, or where that is empty of the
	// last one applied. The replica for which they are greatest has the newest log.
	Term, LastIndex uint64
	Applied         Applied
	// Members are those of the newest configuration in the log.
	Members []Member
}

// StoredReplicas tells what the node has of its shards, none of which may run. A replica whose
// log lost entries is ErrLogLost.
func (n *Node) StoredReplicas() ([]StoredReplica, error) {
	ids, err := n.Replicas()
	if err != nil {
		return nil, err
	}
	var out []StoredReplica
	for _, id := range ids {
		r, err := n.openRemains(id)
		if errors.Is(err, ErrNoReplica) {
			continue // its founding was cut off
		}
		if err != nil {
			return nil, err
		}
		out = append(out, r.StoredReplica)
	}
	return out, nil
}

// remains is a Remain with what it was read from.
type remains struct {
	StoredReplica
	log *logStore
}

func (n *Node) openRemains(id uint32) (*remains, error) {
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
	r := &remains{}
	if r.log, err = openLogStore(n.journal, id, row.number, new(atomic.Int64), func() {}); err != nil {
		return nil, err
	}
	if _, _, err := r.log.discardStale(installed); err != nil { // as a start does
		return nil, err
	}
	if err := checkLog(id, r.log, row.form, at, installed); err != nil {
		return nil, err
	}
	r.StoredReplica = StoredReplica{
		Shard: id, Replica: replicaID(n.stamp.nodeID, row.number), Term: at.term, LastIndex: at.index,
		Applied: Applied{Index: at.index, Term: at.term, Now: at.now, Elapsed: at.elapsed},
	}
	return r, r.readLog(at)
}

// readLog reads what follows the applied state: the last entry, and configurations.
func (r *remains) readLog(at position) error {
	newest := at.configuration
	err := r.unapplied(func(entry *raft.Log) error {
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

// unapplied calls do with the entries that follow the applied state.
func (r *remains) unapplied(do func(entry *raft.Log) error) error {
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

// ForEachUnapplied calls do with the commands in the log of a shard that its state does not have
// yet. The shard must not run.
func (n *Node) ForEachUnapplied(id uint32, do func(command []byte) error) error {
	r, err := n.openRemains(id)
	if err != nil {
		return err
	}
	return r.unapplied(func(entry *raft.Log) error {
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

// TruncateApplied deletes from the log of a shard, which must not run, what its state has already. It
// is for a state that is then changed beside the log: who joins the shard is sent that, and
// never the entries that led to another one.
func (n *Node) TruncateApplied(id uint32) error {
	r, err := n.openRemains(id)
	if err != nil {
		return err
	}
	if err := n.cfg.State.Flush(); err != nil { // nothing but the log has what is not durable
		return err
	}
	if _, err := r.log.truncate(max(r.Applied.Index, 1)-1, 0, 0); err != nil {
		return err
	}
	return n.cfg.Log.Flush()
}

// Recover makes this node's replica of a shard, which must not run, the only member of
// its group, and has it apply commands before any other. It reports false where the
// replica is the only member already, and does nothing then.
func (n *Node) Recover(id uint32, commands [][]byte) (bool, error) {
	r, err := n.openRemains(id)
	if err != nil {
		return false, err
	}
	if len(r.Members) == 1 && r.Members[0].Replica == r.Replica {
		return false, nil
	}
	if r.LastIndex == 0 {
		return false, fmt.Errorf("shard %d: replica %s has nothing to go on from", id, r.Replica)
	}
	self := raft.Server{ID: raft.ServerID(r.Replica), Address: raft.ServerAddress(r.Replica)}
	logs := []*raft.Log{{
		Index: r.LastIndex + 1, Term: r.Term, Type: raft.LogConfiguration,
		Data: raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{self}}),
	}}
	if len(commands) > 0 {
		// Of no term: the clocks stand still.
		e := logEntry{kind: kindCommands, wall: r.Applied.Now, commands: commands}
		logs = append(logs, &raft.Log{Index: r.LastIndex + 2, Term: r.Term, Type: raft.LogCommand, Data: e.encode()})
	}
	// The row `installed` may stay: what follows the snapshot is no stale log, and where there is
	// no log yet, the row alone says so.
	return true, r.log.StoreLogs(logs)
}

// RecoverLog makes a stopped sole voter usable after the end of its log or its term was lost,
// and has it apply commands before any new ones. It fails if the shard has other voters.
func (n *Node) RecoverLog(id uint32, commands [][]byte) error {
	r, err := n.openRemains(id)
	if errors.Is(err, ErrLogLost) {
		if err = n.adoptStateAsSnapshot(id); err == nil {
			r, err = n.openRemains(id)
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
	log, err := openLogStore(n.journal, id, row.number, new(atomic.Int64), func() {})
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

// HasQuorum reports whether some nodes are a majority of the voters among members.
func HasQuorum(members []Member, nodes []string) bool {
	voters, there := 0, 0
	for _, m := range members {
		if !m.Voter {
			continue
		}
		voters++
		if slices.Contains(nodes, m.Node) {
			there++
		}
	}
	return there > voters/2
}
