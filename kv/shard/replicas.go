package shard

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
)

// NewReplica creates an empty local replica that can join an existing group, and returns its ID. If
// the replica already exists, it returns the existing ID.
func (n *Node) NewReplica(shard uint32) (string, error) {
	n.replicaMu.Lock()
	defer n.replicaMu.Unlock()

	row, err := readUsableReplica(n.cfg.State, shard)
	if errors.Is(err, ErrNoReplica) {
		row, err = n.createReplica(shard, replicaJoined)
	}
	if err != nil {
		return "", err
	}
	return kv.ReplicaID(n.identity.nodeID, row.number), nil
}

// createReplica creates a replica with a new random ID, so that it inherits no log or vote from an
// earlier replica of the shard.
func (n *Node) createReplica(shard uint32, origin replicaOrigin) (replicaRow, error) {
	row := replicaRow{origin: origin, number: randomNumber()}

	// A crash in DestroyReplica can leave a log behind. The new replica would take it for its own.
	if err := raftlog.Clear(n.cfg.Log, shard); err != nil {
		return row, err
	}

	defer n.stored.invalidate()
	return row, writeReplica(n.cfg.State, shard, row)
}

func writeReplica(state kv.Store, shard uint32, row replicaRow) error {
	if err := setSync(state, stateRowKey(stateReplica, shard), row.encode()); err != nil {
		return fmt.Errorf("shard %v: write replica row: %w", kv.ShardName(shard), err)
	}
	return nil
}

func readReplica(state kv.Reader, shard uint32) (row replicaRow, err error) {
	b, err := state.Get(nil, stateRowKey(stateReplica, shard))
	if errors.Is(err, kv.ErrNotFound) {
		return row, fmt.Errorf("shard %v: %w", kv.ShardName(shard), ErrNoReplica)
	}
	if err == nil {
		row, err = decodeReplicaRow(b)
	}
	if err != nil {
		return row, fmt.Errorf("shard %v: read replica row: %w", kv.ShardName(shard), err)
	}
	return row, nil
}

// readUsableReplica is like readReplica, but returns ErrNoReplica if the replica's bootstrap was
// interrupted. During bootstrap, hashicorp/raft saves the term and the first log entry in separate writes.
// A crash between them leaves a replica that can neither bootstrap again nor elect a leader.
func readUsableReplica(state kv.Reader, shard uint32) (replicaRow, error) {
	row, err := readReplica(state, shard)
	if err == nil && row.origin == replicaBootstrapping {
		err = fmt.Errorf("shard %v: %w", kv.ShardName(shard), ErrNoReplica)
	}
	return row, err
}

// Replicas returns the IDs of the shards that have a replica on this node, in ascending order.
func (n *Node) Replicas() ([]uint32, error) { return n.stored.get(n.cfg.State) }

// replicaList caches the result of listReplicas, because every health poll asks for it. It has no lock, so a
// stalled read of the store cannot block a split.
type replicaList struct {
	changes atomic.Uint64
	cached  atomic.Pointer[listedReplicas]
}

type listedReplicas struct {
	shards  []uint32
	changes uint64 // the value of replicaList.changes before the store was read
}

// invalidate must follow every write that may have added or deleted a replica row, even a failed one.
func (l *replicaList) invalidate() { l.changes.Add(1) }

func (l *replicaList) get(state kv.Reader) ([]uint32, error) {
	changes := l.changes.Load()
	if cached := l.cached.Load(); cached != nil && cached.changes == changes {
		return slices.Clone(cached.shards), nil
	}

	shards, err := listReplicas(state)
	if err != nil {
		return nil, err
	}
	l.cached.Store(&listedReplicas{shards: slices.Clone(shards), changes: changes})
	return shards, nil
}

func listReplicas(state kv.Reader) ([]uint32, error) {
	it, err := state.NewIter(kv.PrefixSpan([]byte{statePrefix, stateReplica}))
	if err != nil {
		return nil, fmt.Errorf("list the replicas in the state store: %w", err)
	}
	var out []uint32
	for ok := it.First(); ok; ok = it.Next() {
		out = append(out, shardOfRow(it.Key()))
	}
	if err := errors.Join(it.Error(), it.Close()); err != nil {
		return nil, fmt.Errorf("list the replicas in the state store: %w", err)
	}
	return out, nil
}

// ReplicaOf returns the ID of the local replica of a shard, running or not, or "" if there is none.
func (n *Node) ReplicaOf(shard uint32) (string, error) {
	row, err := readReplica(n.cfg.State, shard)
	if errors.Is(err, ErrNoReplica) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return kv.ReplicaID(n.identity.nodeID, row.number), nil
}

// DestroyReplica deletes the state, metadata and log of a stopped replica. parts holds the key
// spans of its state. It returns ErrRunning if the replica has not fully stopped.
//
// If corrupt is true, the spans are removed with Pebble's excise operation, so that not even
// compactions read them again. That operation flushes the whole store, so a healthy replica is
// removed with range deletions instead.
func (n *Node) DestroyReplica(shard uint32, parts kv.SpanSet, corrupt bool) error {
	n.replicaMu.Lock()
	defer n.replicaMu.Unlock()

	if err := n.checkNotRunning(shard); err != nil {
		return fmt.Errorf("shard %v: destroy: %w", kv.ShardName(shard), err)
	}

	replica, _ := n.ReplicaOf(shard) // If the row is corrupt, the term and vote are left behind.

	// Delete the state first, including the row that records the replica's existence. Without that
	// row, any Raft log or vote that a crash leaves behind is ignored.
	parts.Local = slices.Clone(parts.Local)
	for _, row := range []byte{stateApplied, stateReplica, stateInstalled} {
		key := stateRowKey(row, shard)
		parts.Local = append(parts.Local, kv.Span{Lower: key, Upper: append(bytes.Clone(key), 0)})
	}

	remove := deleteParts
	if corrupt {
		remove = exciseParts
	}
	err := remove(n.cfg.State, parts)
	n.stored.invalidate()
	if err != nil {
		return fmt.Errorf("shard %v: destroy: %w", kv.ShardName(shard), err)
	}

	n.stable.DropReplica(replica)
	return raftlog.Clear(n.cfg.Log, shard)
}

func deleteParts(store kv.Store, parts kv.SpanSet) error {
	b := store.NewBatch()
	var err error
	for _, span := range parts.Spans() {
		err = errors.Join(err, b.DeleteRange(span))
	}

	// The deletion must be durable before the log is cleared, or a crash could bring back a replica without its log.
	if err == nil {
		err = b.Commit(kv.Sync)
	}
	return errors.Join(err, b.Close())
}

func exciseParts(store kv.Store, parts kv.SpanSet) error {
	r, err := store.Replace(parts)
	if err != nil {
		return err
	}
	return errors.Join(r.Commit(nil), r.Close())
}
