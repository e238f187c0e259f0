package shard

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/statemachine"
)

// pendingChild is a child replica that the next batch creates.
type pendingChild struct {
	child uint32
	at    position
}

// handleEffects performs the actions that the last applied entry requested.
func (s *fsm) handleEffects() error {
	sp, ok := s.machine.(statemachine.Splitter)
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
	return s.writeBatch()
}

// wholeLog reports whether a replica that joins may be sent the log from its first entry.
// Of a shard that was split it is sent the state: what the log says of slots which the
// child has would be written over the child's rows, where the node has a replica of it.
func (s *Shard) wholeLog() bool { return !s.fsm.wasSplit.Load() }

// behindItsTerm reports whether this replica leads, has not applied all that the log held
// when it was elected, and may find there that its shard was split. Until it knows, it
// sends a replica that lacks the beginning neither log nor state. Where nothing in the log can
// have split the shard it must: if the followers lack what its short log begins with, the term
// does not open without them.
func (s *Shard) behindItsTerm() bool {
	i := s.instance.Load()
	return i != nil && i.raft.State() == raft.Leader && s.proposer.openTerm.Load() == 0 && s.mayYetSplit()
}

// maxSplitScan limits the number of entries that MaySplit reads.
const maxSplitScan = 4096

// MaySplit reports whether log may hold a split that WasSplit does not reflect yet. It returns true
// if it cannot tell.
func (s *Shard) mayYetSplit() bool {
	sp, ok := s.fsm.machine.(statemachine.Splitter)
	if !ok {
		return false
	}
	cut, last := s.fsm.written.Load().index, s.lastEntry()
	if last > cut+maxSplitScan {
		return true
	}
	for index := cut + 1; index <= last; index++ {
		var l raft.Log
		if err := s.log.GetLog(index, &l); err != nil {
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

func (s *fsm) updateWasSplit() {
	if sp, ok := s.machine.(statemachine.Splitter); ok {
		s.wasSplit.Store(sp.WasSplit())
	}
}

// writeChild adds the metadata of a child replica to the batch that contains the split. The child
// starts at the parent's position, on the same nodes. It has no log yet, so it is marked as if it
// had installed a snapshot.
func (s *fsm) writeChild(b kv.Batch, c pendingChild) error {
	number, err := numberOf(s.replica)
	if err != nil {
		return fmt.Errorf("shard %d: %w", s.shard, err)
	}
	row := replicaRow{replicaJoined, childNumber(number, c.child)}.encode()
	switch have, err := s.store.Get(nil, stateRowKey(stateReplica, c.child)); {
	case err != nil && !errors.Is(err, kv.ErrNotFound):
		return fmt.Errorf("shard %d: child %d: %w", s.shard, c.child, err)
	case err == nil && !bytes.Equal(have, row):
		// This node lagged for so long that the child's group removed the replica and created a new
		// one here. Keep the new one, which will receive a snapshot.
		return nil
	}
	at := c.at
	if at.configuration, err = childConfiguration(at.configuration, c.child); err != nil {
		return fmt.Errorf("shard %d: child %d: %w", s.shard, c.child, err)
	}
	for _, r := range []kv.Row{
		{Key: stateRowKey(stateReplica, c.child), Value: row},
		{Key: stateRowKey(stateApplied, c.child), Value: at.encode()},
		{Key: stateRowKey(stateInstalled, c.child), Value: installedRow{at.index, at.term}.encode()},
	} {
		if err := b.Set(r.Key, r.Value); err != nil {
			return fmt.Errorf("shard %d: child %d: %w", s.shard, c.child, err)
		}
	}
	return nil
}

// childNumber derives a child's replica number from its parent's, so that all members compute the
// same IDs without communicating.
func childNumber(parent uint64, child uint32) uint64 {
	b := binary.BigEndian.AppendUint64([]byte("child"), parent)
	sum := sha256.Sum256(binary.BigEndian.AppendUint32(b, child))
	return binary.BigEndian.Uint64(sum[:])
}

// childConfiguration translates the replica IDs in the parent's encoded configuration to those of
// the child.
func childConfiguration(b []byte, child uint32) ([]byte, error) {
	c, err := decodeConfiguration(b)
	if err != nil {
		return nil, err
	}
	out := raft.Configuration{Servers: make([]raft.Server, len(c.Servers))}
	for i, s := range c.Servers {
		number, err := numberOf(string(s.ID))
		if err != nil {
			return nil, err
		}
		id := replicaID(NodeOf(string(s.ID)), childNumber(number, child))
		out.Servers[i] = raft.Server{Suffrage: s.Suffrage, ID: raft.ServerID(id), Address: raft.ServerAddress(id)}
	}
	return raft.EncodeConfiguration(out), nil
}

// numberOf returns the number in a replica id.
func numberOf(replica string) (uint64, error) {
	n, err := strconv.ParseUint(replica[strings.LastIndexByte(replica, '-')+1:], 16, 64)
	if err != nil {
		return 0, kv.Corruptionf("replica id %q", replica)
	}
	return n, nil
}

// raiseTerm makes sure that a replica knows the term its state was made in before Raft
// reads it. A child's first replica has it from its parent.
func raiseTerm(stable raft.StableStore, term uint64) error {
	key := []byte(currentTermKey)
	now, err := stable.GetUint64(key)
	if err != nil && err.Error() != "not found" {
		return err
	}
	if now >= term {
		return nil
	}
	return stable.SetUint64(key, term)
}

// partsToReplace returns the spans that a snapshot of the given data span replaces. The caller must
// hold s.mu.
func (s *fsm) partsToReplace(data kv.Span) (kv.SpanSet, error) {
	own := s.machine.Parts()
	sp, ok := s.machine.(statemachine.Splitter)
	if !ok {
		return own, nil
	}
	return sp.PartsToReplace(kv.SpanSet{Data: data, Local: own.Local})
}
