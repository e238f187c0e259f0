package override

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/lianadb/liana/kv/shard/internal/diskmon"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
	"github.com/lianadb/liana/kv/shard/internal/stablestore"
)

// guard hides storage errors from hashicorp/raft. A storage call that fails stops the replica and never
// returns. Its goroutine blocks until shutdown and then exits through runtime.Goexit, which runs
// hashicorp/raft's deferred cleanup. During startup, errors are returned normally.
//
// Safety: after a failed append, hashicorp/raft continues with a last index that is not in its log.
//
// Liveness: hashicorp/raft panics if it cannot read an entry or save its term, which would stop
// every shard in the process.
type guard struct {
	state            State
	started, retired atomic.Bool
	releaseOnce      sync.Once
	released         chan struct{} // closed to terminate the goroutines blocked in failed calls
}

// ReleaseFailedCalls terminates the hashicorp/raft goroutines that are blocked in a failed storage
// call. As they exit, their deferred cleanup completes the pending Raft futures.
func (r *Raft) ReleaseFailedCalls() { r.guard.release() }

// Retire prevents this Raft instance from changing the log again. The caller must close the
// instance and start a new one. Call Retire if a snapshot installation discards log entries at or
// beyond the snapshot's index.
//
// Liveness: hashicorp/raft would keep the discarded log's last index in its cache, and would
// therefore reject every further append.
func (r *Raft) Retire() {
	r.guard.retired.Store(true)
	r.guard.release()
}

func (g *guard) release() { g.releaseOnce.Do(func() { close(g.released) }) }

func (g *guard) isReleased() bool {
	select {
	case <-g.released:
		return true
	default:
		return false
	}
}

// filter decides which storage errors hashicorp/raft sees. During startup, it returns err
// unchanged. Afterward it passes through only not-found errors, which it unwraps because Raft
// compares them with ==. Any other error fails the replica. If the replica has failed or Retire was
// called, filter never returns: it blocks until g.release is called and then exits the goroutine.
func (g *guard) filter(err error) error {
	if !g.started.Load() {
		return err
	}
	if !g.retired.Load() {
		if errors.Is(err, raft.ErrLogNotFound) || errors.Is(err, raftboltdb.ErrKeyNotFound) {
			return err
		}
		if err != nil {
			g.state.Fail(err)
		}
		if g.state.Fault() == nil {
			return nil
		}
	}
	<-g.released
	runtime.Goexit()
	return nil
}

func (g *guard) exitIfRetired() {
	if g.retired.Load() {
		runtime.Goexit()
	}
}

// guardedLog is a raft.LogStore whose errors fail the replica instead of reaching hashicorp/raft.
type guardedLog struct {
	*raftlog.Log
	guard    *guard
	timer    *diskmon.Timer
	gate     replayGate
	onStored func(commands int)
}

func (l guardedLog) GetLog(index uint64, entry *raft.Log) error {
	if l.gate.hides(index) {
		return raft.ErrLogNotFound
	}
	if err := l.Log.GetLog(index, entry); err != nil {
		return l.guard.filter(err)
	}
	// A successful read bypasses guard.filter, which terminates the calling goroutine if the replica
	// has failed. The caller may be one of Raft's replication goroutines. Terminating it would leak
	// the goroutine that it started to read the follower's responses.
	return nil
}

func (l guardedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

func (l guardedLog) StoreLogs(entries []*raft.Log) error {
	l.guard.exitIfRetired()
	if err := l.guard.filter(nil); err != nil { // A diverged replica must not store the leader's later entries.
		return err
	}

	l.guard.state.Prefetch(entries)
	err := l.timer.Do(func() error { return l.Log.StoreLogs(entries) })
	if err := l.guard.filter(err); err != nil {
		return err
	}
	commands := 0
	for _, entry := range entries {
		if entry.Type == raft.LogCommand {
			commands++
		}
	}
	l.onStored(commands)
	return nil
}

// DeleteRange removes a suffix that conflicts with the leader's log, unless it is committed. See checkHistory.
func (l guardedLog) DeleteRange(min, max uint64) error {
	l.guard.exitIfRetired()
	if min <= l.guard.state.Committed().Index {
		return l.guard.filter(ErrDiverged)
	}
	return l.guard.filter(l.Log.DeleteRange(min, max))
}

// guardedStable is one replica's raft.StableStore. Its errors fail the replica instead of reaching Raft.
type guardedStable struct {
	store   raft.StableStore
	replica string
	guard   *guard
	timer   *diskmon.Timer
}

func (s guardedStable) key(k []byte) []byte { return stablestore.ReplicaKey(s.replica, k) }

func (s guardedStable) filter(k []byte, err error) error {
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		err = fmt.Errorf("stable store: %s: %w", k, err)
	}
	return s.guard.filter(err)
}

func (s guardedStable) Set(k, v []byte) error {
	return s.filter(k, s.timer.Do(func() error { return s.store.Set(s.key(k), v) }))
}

func (s guardedStable) Get(k []byte) ([]byte, error) {
	v, err := s.store.Get(s.key(k))
	return v, s.filter(k, err)
}

func (s guardedStable) SetUint64(k []byte, v uint64) error {
	return s.filter(k, s.timer.Do(func() error { return s.store.SetUint64(s.key(k), v) }))
}

func (s guardedStable) GetUint64(k []byte) (uint64, error) {
	v, err := s.store.GetUint64(s.key(k))
	return v, s.filter(k, err)
}
