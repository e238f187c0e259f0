package shard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/statemachine"
)

// Config configures one replica.
type Config struct {
	ID uint32
	// Machine must already have loaded its state from NodeConfig.State. The shard applies the
	// entries after the stored applied index.
	Machine statemachine.Machine
	// Join prevents the replica from bootstrapping a new group. The replica must already exist, for
	// example through Node.NewReplica.
	Join bool
}

// Shard is this node's replica of one Raft group.
type Shard struct {
	id      uint32
	replica string
	node    *Node
	logger  *slog.Logger

	instance  atomic.Pointer[instance]
	log       *logStore
	fsm       *fsm
	queue     *queue
	proposer  *proposer
	readIndex readIndexer
	fault     *fault

	caughtUp   atomic.Bool
	verifiedAt atomic.Int64 // start of the last successful ReadIndex, from pauseDetector.now

	lines *lines
	pins  pins

	durable   atomic.Pointer[cachedDurableIndex]
	timers    works
	givingWay atomic.Bool
	gaveWay   atomic.Int64 // when it was last handed over for the disk
	handovers atomic.Uint64

	restartAt      chan uint64   // requests a Raft restart after the snapshot at this index
	closing        chan struct{} // closed by Close
	closeOnce      sync.Once
	done           chan struct{} // closed when shutdown has finished or timed out
	closeErr       error         // set before done is closed
	exited         chan struct{} // closed when all goroutines have exited
	unregisterOnce sync.Once
}

// StartShard starts the local replica of a shard and returns without waiting for an election.
// Unless cfg.Join is set, the first start bootstraps a group with this replica as its only voter.
// Errors such as ErrLogLost, kv.ErrCorruption and ErrRunning do not affect other shards.
func (n *Node) StartShard(cfg Config) (*Shard, error) {
	n.replicaMu.Lock()
	defer n.replicaMu.Unlock()
	if err := n.checkNotRunning(cfg.ID); err != nil {
		return nil, fmt.Errorf("shard %d: start: %w", cfg.ID, err)
	}
	s := &Shard{
		id: cfg.ID, node: n, fault: newFault(),
		queue:     newQueue(cfg.ID, n.cfg.Limits.QueueCommands, n.cfg.Limits.QueueBytes),
		restartAt: make(chan uint64, 1), closing: make(chan struct{}),
		done: make(chan struct{}), exited: make(chan struct{}),
	}
	if err := s.open(cfg); err != nil {
		if s.log != nil {
			n.logBytes.Add(-s.log.bytes())
		}
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.shards[cfg.ID] = s
	return s, nil
}

func (s *Shard) open(cfg Config) error {
	row, err := s.node.replica(s.id, cfg.Join)
	if err != nil {
		return err
	}
	s.replica = replicaID(s.node.identity.nodeID, row.number)
	s.logger = s.node.cfg.Logger.With("shard", s.id)
	if s.fsm, err = newFSM(s.id, s.node.cfg.State, cfg.Machine, s.fault); err != nil {
		return err
	}
	s.log, err = openLogStore(s.node.committer, s.id, row.number, &s.node.logBytes, s.node.checkLogSize)
	if err != nil {
		return err
	}
	s.fsm.onInstall, s.fsm.replica = s.onInstall, s.replica
	s.fsm.applying = callTimer{s.node.disk, &s.timers.apply}
	s.fsm.committing = callTimer{s.node.disk, &s.timers.commit}
	if _, _, err := s.log.discardStale(s.fsm.installedAt); err != nil {
		return err
	}
	if err := checkLog(s.id, s.log, row.origin, s.fsm.applied, s.fsm.installedAt); err != nil {
		return err
	}
	if s.fsm.installedAt != (installedRow{}) {
		// A split creates a replica in an unsynced batch. Offline recovery does not replay the
		// parent's log, so that batch must be durable before the replica acknowledges anything.
		if err := setSync(s.node.cfg.State, stateRowKey(stateReplica, s.id), row.encode()); err != nil {
			return fmt.Errorf("shard %d: replica row: %w", s.id, err)
		}
	}
	return s.start(row)
}

// replica returns the row of this node's replica of a shard. A replica whose
// founding was cut off is replaced by a new one, under a new number: nothing
// it may have written is taken for the new one's. With join, none is founded.
func (n *Node) replica(shard uint32, join bool) (replicaRow, error) {
	key := stateRowKey(stateReplica, shard)
	b, err := n.cfg.State.Get(nil, key)
	if err != nil && !errors.Is(err, kv.ErrNotFound) {
		return replicaRow{}, fmt.Errorf("shard %d: replica row: %w", shard, err)
	}
	if err == nil {
		row, err := decodeReplicaRow(b)
		if err != nil {
			return row, fmt.Errorf("shard %d: %w", shard, err)
		}
		if row.origin != replicaBootstrapping {
			return row, nil
		}
	}
	if join {
		return replicaRow{}, fmt.Errorf("shard %d: %w", shard, ErrNoReplica)
	}
	row := replicaRow{origin: replicaBootstrapping, number: randomNumber()}
	if err := clearLogs(n.cfg.Log, shard); err != nil {
		return row, err
	}
	if err := setSync(n.cfg.State, key, row.encode()); err != nil {
		return row, fmt.Errorf("shard %d: replica row: %w", shard, err)
	}
	return row, nil
}

// checkLog verifies that the log is consistent with the applied state. A replica that lost entries
// must not vote or lead, because it may have acknowledged them.
func checkLog(id uint32, log *logStore, origin replicaOrigin, at position, installed installedRow) error {
	first, last := log.bounds()
	switch {
	case origin == replicaBootstrapping, origin == replicaJoined && last == 0 && at.index == 0,
		last == 0 && at.index == installed.index && at.index > 0: // No entry has followed the snapshot yet.
		return nil
	case last == 0 || last < at.index || first > at.index+1:
		return fmt.Errorf("shard %d: %w: it holds entries %d to %d, but the applied index is %d; "+
			"restore the log, or remove this replica so that it is rebuilt", id, ErrLogLost, first, last, at.index)
	case at.index < first:
		return nil
	}
	var entry raft.Log
	if err := log.GetLog(at.index, &entry); err != nil {
		return err
	}
	if entry.Term != at.term {
		return fmt.Errorf("shard %d: %w: entry %d has term %d, but the applied entry had term %d",
			id, ErrLogLost, at.index, entry.Term, at.term)
	}
	return nil
}

// onInstall brings the log in line with a snapshot that was installed. Where Raft goes
// on with the end of the log it knew, it has to begin anew.
func (s *Shard) onInstall(r installedRow) error {
	discarded, last, err := s.log.discardStale(r)
	if err == nil && discarded && last >= r.index {
		s.instance.Load().guard.retire()
		s.restartAt <- r.index // of capacity 1, and Raft installs one snapshot
	}
	return err
}

// Close stops the replica and waits for its goroutines. In-flight proposals that do not finish in
// time fail with kv.ErrOutcomeUnknown.
//
// An error means that a store call is stuck. The replica cannot be restarted or destroyed until
// that call returns, because the call could overwrite the data of its successor.
func (s *Shard) Close() error {
	s.closeOnce.Do(func() { close(s.closing) })
	<-s.done
	if s.closeErr == nil {
		s.unregisterOnce.Do(s.unregister)
	} else {
		s.unregisterOnce.Do(func() {
			go func() {
				<-s.exited
				s.unregister()
			}()
		})
	}
	return s.closeErr
}

// unregister removes the replica from its node.
func (s *Shard) unregister() {
	s.node.mu.Lock()
	defer s.node.mu.Unlock()
	delete(s.node.shards, s.id)
	s.node.logBytes.Add(-s.log.bytes())
}

// Fail stops the replica with err. The caller uses it after finding corruption in the state.
func (s *Shard) Fail(err error) { s.fault.set(fmt.Errorf("shard %d: %w", s.id, err)) }

// Flush writes all applied entries to the state store and calls do before anything else is applied.
// do must not block. If the store is stuck, Flush returns kv.ErrStopped after Limits.StoreTimeout,
// so that readers cannot block process shutdown.
func (s *Shard) Flush(do func()) error {
	var decided atomic.Bool // set by whichever comes first, do or the timeout
	done := make(chan error, 1)
	go func() {
		done <- s.fsm.flush(func() {
			if !decided.Swap(true) {
				do()
			}
		})
	}()
	timer := time.NewTimer(s.storeTimeout())
	defer timer.Stop()
	select {
	case err := <-done:
		return err
	case <-timer.C:
	}
	if decided.Swap(true) {
		return <-done
	}
	return fmt.Errorf("shard %d: %w: a store call has not returned for %v", s.id, kv.ErrStopped, s.storeTimeout())
}

// WaitForLeadership waits until this replica is the leader and accepts proposals.
func (s *Shard) WaitForLeadership(ctx context.Context) error {
	t := time.NewTicker(time.Millisecond)
	defer t.Stop()
	for s.proposer.openTerm.Load() == 0 {
		select {
		case <-t.C:
		case <-s.fault.ch:
			return fmt.Errorf("shard %d: %w: %w", s.id, kv.ErrReplicaFailed, s.fault.err)
		case <-s.done:
			return fmt.Errorf("shard %d: %w", s.id, kv.ErrStopped)
		case <-ctx.Done():
			return fmt.Errorf("shard %d: wait for leadership: %w", s.id, ctx.Err())
		}
	}
	return nil
}
