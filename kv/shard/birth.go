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

// birth is a replica of a child to be written with the next cut.
type birth struct {
	child uint32
	at    position
}

// due does what the entry just applied asks for.
func (s *fsm) due() error {
	sp, ok := s.machine.(statemachine.Splitter)
	if !ok {
		return nil
	}
	d := sp.AfterEntry()
	if d.Split {
		s.births = append(s.births, birth{d.Child, s.applied})
	}
	if !d.Write && !d.Split {
		return nil
	}
	return s.cutNow()
}

// wholeLog reports whether a replica that joins may be sent the log from its first entry.
// Of a shard that was split it is sent the state: what the log says of slots which the
// child has would be written over the child's rows, where the node has a replica of it.
func (s *Shard) wholeLog() bool { return !s.fsm.split.Load() }

// behindItsTerm reports whether this replica leads, has not applied all that the log held
// when it was elected, and may find there that its shard was split. Until it knows, it
// sends a replica that lacks the beginning neither log nor state. Where nothing in the log can
// have split the shard it must: if the followers lack what its short log begins with, the term
// does not open without them.
func (s *Shard) behindItsTerm() bool {
	i := s.instance.Load()
	return i != nil && i.raft.State() == raft.Leader && s.proposer.openTerm.Load() == 0 && s.mayYetSplit()
}

// maxUnread bounds the entries that mayYetSplit reads.
const maxUnread = 4096

// mayYetSplit reports whether an entry of the log may split the shard that is not applied, or
// not cut: only then is it known whether the shard was split.
func (s *Shard) mayYetSplit() bool {
	sp, ok := s.fsm.machine.(statemachine.Splitter)
	if !ok {
		return false
	}
	cut, last := s.fsm.cut.Load().index, s.lastEntry()
	if last > cut+maxUnread {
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

// noteSplit looks whether the shard was split.
func (s *fsm) noteSplit() {
	if sp, ok := s.machine.(statemachine.Splitter); ok {
		s.split.Store(sp.WasSplit())
	}
}

// bear writes the rows of a child's replica on this node: where the parent stands, with
// the parent's members under the ids that they have in the child. They lie in the batch
// of the split. The row `installed` says that no log leads here (RULES A4).
func (s *fsm) bear(b kv.Batch, c birth) error {
	number, err := numberOf(s.replica)
	if err != nil {
		return fmt.Errorf("shard %d: %w", s.shard, err)
	}
	row := replicaRow{replicaJoined, childNumber(number, c.child)}.encode()
	switch have, err := s.store.Get(nil, stateRowKey(stateReplica, c.child)); {
	case err != nil && !errors.Is(err, kv.ErrNotFound):
		return fmt.Errorf("shard %d: child %d: %w", s.shard, c.child, err)
	case err == nil && !bytes.Equal(have, row):
		// The node was so far behind that the group has given this replica up, and another was made
		// here. That one is sent the state.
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

// childNumber is the number of the replica of a child beside that of its parent. All
// replicas of the parent know it of each other, and nobody else draws it.
func childNumber(parent uint64, child uint32) uint64 {
	b := binary.BigEndian.AppendUint64([]byte("child"), parent)
	sum := sha256.Sum256(binary.BigEndian.AppendUint32(b, child))
	return binary.BigEndian.Uint64(sum[:])
}

// childConfiguration has the members of a configuration under their ids in a child.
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

// replaces is what gives way to an installed state whose data lies in a span; s.mu is
// held.
func (s *fsm) replaces(data kv.Span) (kv.SpanSet, error) {
	own := s.machine.Parts()
	sp, ok := s.machine.(statemachine.Splitter)
	if !ok {
		return own, nil
	}
	return sp.PartsToReplace(kv.SpanSet{Data: data, Local: own.Local})
}
