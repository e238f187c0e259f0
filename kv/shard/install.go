package shard

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/statemachine"
)

// Restore implements raft.FSM. r holds only the handle of a snapshot that was already received.
// Restore rejects a snapshot older than the applied index and skips one at exactly that index.
func (s *fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	b, err := io.ReadAll(io.LimitReader(r, maxTicket))
	if err != nil {
		return fmt.Errorf("shard %d: restore: %w", s.shard, err)
	}
	h, err := decodeTicket(b)
	if err != nil {
		return fmt.Errorf("shard %d: restore: %w", s.shard, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.fault.get(); err != nil {
		return err
	}
	switch p := h.position; {
	case p.index < s.applied.index:
		return fmt.Errorf("shard %d: restore: snapshot index %d is below applied index %d", s.shard, p.index, s.applied.index)
	case p.index == s.applied.index:
		return s.flushLocked() // Raft now assumes that the state is stored up to this index.
	}
	if err := s.install(h); err != nil {
		return fmt.Errorf("shard %d: install snapshot at index %d: %w", s.shard, h.position.index, err)
	}
	return s.reload(h.position)
}

// install atomically replaces the stored state with a received snapshot.
func (s *fsm) install(h ticket) error {
	in := s.receiver.take(h.number)
	if in == nil {
		return errNotArrived
	}
	defer in.rows.Close()
	parts, err := s.partsToReplace(in.data)
	if err != nil {
		return err
	}
	if !bytes.Equal(in.position.encode(), h.position.encode()) || !sameParts(in.parts, parts) {
		return errNotArrived // A split may have changed the spans during the transfer.
	}
	s.installsStarted.Add(1)
	if v, ok := s.machine.(statemachine.ReplaceObserver); ok {
		v.BeforeReplace()
	}
	return in.rows.Commit([]kv.Row{
		{Key: stateRowKey(stateApplied, s.shard), Value: h.position.encode()},
		{Key: stateRowKey(stateInstalled, s.shard), Value: installedRow{h.position.index, h.position.term}.encode()},
	})
}

// reload resumes from an installed snapshot. Any error fails the replica, because the machine no
// longer matches the store.
func (s *fsm) reload(p position) error {
	s.applied, s.unwritten = p, 0
	s.installedAt = installedRow{p.index, p.term}
	s.written.Store(&p)
	s.appliedIndex.Store(p.index)
	s.installs.Add(1)
	err := s.machine.Restore()
	if err == nil {
		s.machine.Publish(p.index)
		s.updateWasSplit()
		s.freshness.setApplied(p.index)
		err = s.onInstall(s.installedAt)
	}
	if err != nil {
		s.fault.set(fmt.Errorf("shard %d: load installed snapshot: %w", s.shard, err))
	}
	return err
}

// installedRow records the last entry of an installed snapshot until a later entry is written.
// While the row exists, the log may be empty or may conflict with the snapshot.
type installedRow struct{ index, term uint64 }

func (r installedRow) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte{rowVersion}, r.index)
	return binary.BigEndian.AppendUint64(b, r.term)
}

func readInstalled(store kv.Reader, shard uint32) (installedRow, error) {
	b, err := store.Get(nil, stateRowKey(stateInstalled, shard))
	if errors.Is(err, kv.ErrNotFound) {
		return installedRow{}, nil
	}
	if err != nil {
		return installedRow{}, fmt.Errorf("shard %d: installed row: %w", shard, err)
	}
	r, err := decodeInstalled(b)
	if err != nil {
		return r, fmt.Errorf("shard %d: %w", shard, err)
	}
	return r, nil
}

func decodeInstalled(b []byte) (installedRow, error) {
	if len(b) != 17 || b[0] != rowVersion {
		return installedRow{}, kv.Corruptionf("installed row of %d bytes has an unknown format", len(b))
	}
	return installedRow{binary.BigEndian.Uint64(b[1:]), binary.BigEndian.Uint64(b[9:])}, nil
}

// DiscardStale deletes the log unless it contains or directly follows the last entry of an
// installed snapshot. It also returns the last index before the deletion.
func (l *logStore) discardStale(r installedRow) (discarded bool, last uint64, err error) {
	first, last := l.bounds()
	if r.index == 0 || last == 0 || first == r.index+1 {
		return false, last, nil
	}
	if first <= r.index && r.index <= last {
		var at raft.Log
		if err := l.GetLog(r.index, &at); err != nil {
			return false, last, err
		}
		if at.Term == r.term {
			return false, last, nil
		}
	}
	if err := l.DeleteRange(first, last); err != nil {
		return false, last, err
	}
	return true, last, l.sync()
}

// sync makes deletions durable.
func (l *logStore) sync() error {
	b := l.store.NewBatch()
	defer b.Close()
	// An empty batch would not be synced.
	if err := b.Delete(l.key(0)); err != nil {
		return l.wrapError("sync", err)
	}
	if err := b.Commit(kv.Sync); err != nil {
		return l.wrapError("sync", err)
	}
	return nil
}
