package shard

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
)

// pendingChild describes the local replica of a shard that was just split off. The next write to
// the state store creates the replica.
type pendingChild struct {
	child uint32
	at    snapshot.Applied
}

// handleEffects writes the applied changes to the state store immediately if the last entry split
// the shard, or if the state machine requested an immediate write.
func (s *fsm) handleEffects() error {
	sp, ok := s.machine.(kv.Splitter)
	if !ok {
		return nil
	}
	d := sp.AfterEntry()
	if d.Split {
		s.children = append(s.children, pendingChild{d.Child, s.applied})
	}
	if !d.Write && !d.Split {
		return nil
	}
	return s.writeBatch(s.chooseCommit())
}

// maxSplitScan limits the number of entries that MaySplit reads.
const maxSplitScan = 4096

// MaySplit reports whether the Raft log may hold a split command whose effect has not been written
// to the state store yet. If in doubt, it returns true.
func (s *fsm) MaySplit(log *raftlog.Log) bool {
	sp, ok := s.machine.(kv.Splitter)
	if !ok {
		return false
	}

	written := s.written.Load().Index
	_, last := log.Bounds()
	if last > written+maxSplitScan {
		return true
	}

	for index := written + 1; index <= last; index++ {
		var l raft.Log
		if err := log.GetLog(index, &l); err != nil {
			return true
		}
		if l.Type != raft.LogCommand {
			continue
		}

		e, err := decodeEntry(l.Data)
		if err != nil || slices.ContainsFunc(e.commands, sp.IsSplitCommand) {
			return true
		}
	}

	return false
}

// ForbidsReplay implements override.State.
func (s *fsm) ForbidsReplay() bool { return s.forbidsReplay.Load() }

func (s *fsm) updateForbidsReplay() {
	if sp, ok := s.machine.(kv.Splitter); ok {
		s.forbidsReplay.Store(sp.ForbidsReplay())
	}
}

// writeChild adds to b the metadata for the local replica of a newly split-off (child) shard. b is the
// batch that writes the split. The child starts at the parent's applied index and term, and has replicas on
// the same nodes. The new replica has no Raft log yet, so it is recorded as having installed a snapshot.
func (s *fsm) writeChild(b kv.Batch, c pendingChild) error {
	number, err := kv.ReplicaNumber(s.replica)
	if err != nil {
		return fmt.Errorf("shard %v: %w", kv.ShardName(s.shard), err)
	}

	row := replicaRow{replicaJoined, childNumber(number, c.child)}.encode()
	switch have, err := s.store.Get(nil, stateRowKey(stateReplica, c.child)); {
	case err != nil && !errors.Is(err, kv.ErrNotFound):
		return fmt.Errorf("shard %v: split: create the replica of child shard %d: %w",
			kv.ShardName(s.shard), c.child, err)
	case err == nil && !bytes.Equal(have, row):
		// This node already has a different replica of the child shard, which the child's Raft group added
		// before this node got to apply the split. Keep that replica. It will receive its data in a snapshot.
		return nil
	}

	at := c.at
	if at.Configuration, err = childConfiguration(at.Configuration, c.child); err != nil {
		return fmt.Errorf("shard %v: split: create the replica of child shard %d: %w",
			kv.ShardName(s.shard), c.child, err)
	}

	for _, r := range []kv.Row{
		{Key: stateRowKey(stateReplica, c.child), Value: row},
		{Key: stateRowKey(stateApplied, c.child), Value: at.Encode()},
		{Key: stateRowKey(stateInstalled, c.child), Value: installedRow{at.Index, at.Term}.encode()},
	} {
		if err := b.Set(r.Key, r.Value); err != nil {
			return fmt.Errorf("shard %v: split: create the replica of child shard %d: %w",
				kv.ShardName(s.shard), c.child, err)
		}
	}

	return nil
}

// childNumber returns the numeric part of the ID of a replica created by a shard split. It hashes
// the parent replica's number and the child shard's ID, so that all nodes compute the same result
// without communicating.
func childNumber(parent uint64, child uint32) uint64 {
	b := binary.BigEndian.AppendUint64([]byte("child"), parent)
	sum := sha256.Sum256(binary.BigEndian.AppendUint32(b, child))
	return binary.BigEndian.Uint64(sum[:])
}

// childConfiguration returns the Raft configuration for a shard created by a split. It takes b, the parent
// shard's encoded configuration, and replaces each replica ID with that of the corresponding child replica.
func childConfiguration(b []byte, child uint32) ([]byte, error) {
	c, err := raftlog.DecodeConfiguration(b)
	if err != nil {
		return nil, err
	}
	out := raft.Configuration{Servers: make([]raft.Server, len(c.Servers))}
	for i, s := range c.Servers {
		number, err := kv.ReplicaNumber(string(s.ID))
		if err != nil {
			return nil, err
		}
		id := kv.ReplicaID(kv.NodeOf(string(s.ID)), childNumber(number, child))
		out.Servers[i] = raft.Server{Suffrage: s.Suffrage, ID: raft.ServerID(id), Address: raft.ServerAddress(id)}
	}
	return raft.EncodeConfiguration(out), nil
}

// partsToReplace returns the local key spans to overwrite when installing a snapshot whose data
// covers the given span. The caller must hold s.mu.
func (s *fsm) partsToReplace(data kv.Span) (kv.SpanSet, error) {
	own := s.machine.Parts()
	sp, ok := s.machine.(kv.Splitter)
	if !ok {
		return own, nil
	}
	return sp.PartsToReplace(kv.SpanSet{Data: data, Local: own.Local})
}
