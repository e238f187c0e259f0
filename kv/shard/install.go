package shard

import (
	"errors"
	"fmt"
	"io"
	"net"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
)

// Snapshot implements raft.FSM. It never creates a snapshot, because the state machine already
// keeps its state on disk.
func (s *fsm) Snapshot() (raft.FSMSnapshot, error) { return nil, raft.ErrNothingNewToSnapshot }

// OpenSnapshot takes a snapshot of the stored state to send to another replica.
func (s *fsm) OpenSnapshot() (_ *snapshot.Outgoing, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	installs := s.installsStarted.Load()
	out := &snapshot.Outgoing{
		Parts:    s.machine.Parts(),
		Replaced: func() bool { return s.installsStarted.Load() != installs },
	}
	if out.Bytes, err = diskUsage(s.store, out.Parts); err != nil {
		return nil, err
	}

	// The index is read from the view, because the replica may have applied entries that the store does not have yet.
	if out.View, err = s.store.NewSnapshot(); err == nil {
		out.Applied, err = readAppliedRow(out.View.Get, s.shard)
	}
	if err != nil {
		return nil, errors.Join(err, out.Close())
	}
	return out, nil
}

// diskUsage estimates the size of a replica's state, and so of its snapshot.
func diskUsage(store kv.Store, parts kv.SpanSet) (int64, error) {
	var total int64
	for _, span := range parts.Spans() {
		bytes, err := store.EstimateDiskUsage(span)
		if err != nil {
			return 0, err
		}
		total += int64(bytes)
	}
	return total, nil
}

// ReceiveSnapshot reads a snapshot from conn and keeps it for Restore to install later. The replica
// keeps working during the transfer.
func (s *fsm) ReceiveSnapshot(conn net.Conn, term func() uint64) error {
	err := s.receiver.Receive(conn, s, term)
	if errors.Is(err, snapshot.ErrUnknownRow) { // Every retry would fail in the same way.
		s.Fail(fmt.Errorf("shard %v: %w", kv.ShardName(s.shard), err))
	}
	return err
}

// IsVoterIn implements snapshot.Target.
func (s *fsm) IsVoterIn(configuration []byte) bool {
	c, _ := raftlog.DecodeConfiguration(configuration) // DecodeApplied has validated it.
	return slices.ContainsFunc(membersOf(c), func(m Member) bool { return m.Voter && m.Replica == s.replica })
}

// StartReplacement implements snapshot.Target.
func (s *fsm) StartReplacement(data kv.Span) (kv.Replacement, kv.SpanSet, error) {
	s.mu.Lock()
	parts, err := s.partsToReplace(data)
	s.mu.Unlock()
	if err != nil {
		return nil, parts, err
	}
	rows, err := s.store.Replace(parts)
	return rows, parts, err
}

// ValidateKey implements snapshot.Target.
func (s *fsm) ValidateKey(key []byte) error {
	if v, ok := s.machine.(kv.KeyValidator); ok {
		return v.ValidateKey(key)
	}
	return nil
}

// Restore implements raft.FSM. r contains no snapshot data, only a reference to a snapshot that
// ReceiveSnapshot has already received. Restore rejects a snapshot older than the applied index and
// skips one at exactly that index.
func (s *fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	b, err := io.ReadAll(io.LimitReader(r, snapshot.MaxHandleBytes))
	if err != nil {
		return fmt.Errorf("shard %v: restore: %w", kv.ShardName(s.shard), err)
	}
	h, err := snapshot.DecodeHandle(b)
	if err != nil {
		return fmt.Errorf("shard %v: restore: %w", kv.ShardName(s.shard), err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	// A batch that is still being committed must not follow the snapshot. A commit that fails sets the fault.
	_ = s.writes.Wait()
	if err := s.fault.get(); err != nil {
		return err
	}

	// The replica kept running during the transfer, so its applied index may have changed since Receive checked it.
	switch p := h.Applied; {
	case p.Index < s.applied.Index:
		return fmt.Errorf("shard %v: restore: snapshot index %d is below applied index %d",
			kv.ShardName(s.shard), p.Index, s.applied.Index)
	case p.Index == s.applied.Index:
		return s.flushLocked() // Raft now assumes that the state is stored up to this index.
	}

	if err := s.install(h); err != nil {
		return fmt.Errorf("shard %v: install snapshot at index %d: %w", kv.ShardName(s.shard), h.Applied.Index, err)
	}
	return s.reload(h.Applied)
}

// install atomically replaces the stored state with a received snapshot.
func (s *fsm) install(h snapshot.Handle) error {
	in := s.receiver.Take(h.ID)
	if in == nil {
		return snapshot.ErrNotReceived
	}
	defer in.Rows.Close()

	parts, err := s.partsToReplace(in.DataSpan())
	if err != nil {
		return err
	}
	if !in.Matches(h, parts) {
		return snapshot.ErrNotReceived // A split may have changed the spans during the transfer.
	}

	s.installsStarted.Add(1)
	if v, ok := s.machine.(kv.ReplaceObserver); ok {
		v.BeforeReplace()
	}

	// The applied index is committed with the data, so a crash leaves either the old state or the whole snapshot.
	return in.Rows.Commit([]kv.Row{
		{Key: stateRowKey(stateApplied, s.shard), Value: h.Applied.Encode()},
		{Key: stateRowKey(stateInstalled, s.shard), Value: installedRow{h.Applied.Index, h.Applied.Term}.encode()},
	})
}

// reload resets the in-memory state after a snapshot has been installed in the store. Any error
// stops the replica, because the in-memory state then no longer matches the store.
func (s *fsm) reload(p snapshot.Applied) error {
	s.applied = p
	s.advanceCommitted(p.History())
	s.unwritten = 0
	s.installedAt = installedRow{p.Index, p.Term}
	s.written.Store(&p)
	s.appliedIndex.Store(p.Index)
	s.installs.Add(1)

	err := s.machine.Restore()
	if err == nil {
		s.machine.Publish(p.Index)
		s.updateParts()
		s.updateForbidsReplay()
		s.freshness.setApplied(p.Index)
		err = s.onInstall(s.installedAt)
	}
	if err != nil {
		s.fault.set(fmt.Errorf("shard %v: load installed snapshot: %w", kv.ShardName(s.shard), err))
	}
	return err
}
