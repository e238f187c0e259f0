package replica

import (
	"errors"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
)

// All returns the replicas ordered by shard. The caller must not modify the slice.
func (s *Set) All() []*Replica { return *s.all.Load() }

// Get returns the replica of a shard, or nil if this node has none.
func (s *Set) Get(id uint32) *Replica {
	if id >= graph.MaxShards {
		return nil
	}
	return s.byShard[id].Load()
}

// Lookup returns the replica of a shard. The error wraps kv.ErrReplicaFailed if the replica cannot
// run, and kv.ErrNotLeader if this node has none.
func (s *Set) Lookup(id uint32) (*Replica, error) {
	if r := s.Get(id); r != nil {
		return r, nil
	}
	if err := validateID(id); err != nil {
		return nil, fmt.Errorf("%w: %w", err, kv.ErrNotLeader)
	}
	if cause := s.failures()[id]; cause != nil {
		return nil, fmt.Errorf("shard %d: %w: %w", id, kv.ErrReplicaFailed, cause)
	}
	return nil, s.WithLeaderHint(id, fmt.Errorf("shard %d has no replica on this node: %w", id, kv.ErrNotLeader))
}

// Group returns the running Raft group of a shard. It fails like Lookup.
func (s *Set) Group(id uint32) (*shard.Shard, error) {
	r, err := s.Lookup(id)
	if err != nil {
		return nil, err
	}
	group, err := r.runningGroup()
	return group, s.WithLeaderHint(id, err)
}

// InitializedGroup is like Group, but returns kv.ErrNotLeader until the shard has applied its init
// command. A write that precedes that command in the log would fail every replica.
func (s *Set) InitializedGroup(id uint32) (*shard.Shard, error) {
	if r := s.Get(id); r != nil {
		if v := r.Views.Peek(); v != nil && v.Schema == nil {
			return nil, s.WithLeaderHint(id, errNotInitialized(id))
		}
	}
	return s.Group(id)
}

// View returns a view for scanning a shard. The view has a schema, and the caller must release it.
func (s *Set) View(id uint32) (*view.View, error) { return s.acquire(id, (*Replica).AcquireFlushed) }

// CurrentView is like View, but does not first write the applied changes to the store. The view's
// Snapshot may therefore lack recent changes.
func (s *Set) CurrentView(id uint32) (*view.View, error) {
	return s.acquire(id, func(r *Replica) (*view.View, error) { return r.Views.Acquire() })
}

func (s *Set) acquire(id uint32, acquire func(*Replica) (*view.View, error)) (*view.View, error) {
	r, err := s.Lookup(id)
	if err != nil {
		return nil, err
	}
	v, err := r.unlessRestoring(acquire(r))
	if err != nil {
		return nil, fmt.Errorf("shard %d: %w", id, err)
	}
	if v.Schema == nil {
		v.Release()
		return nil, errNotInitialized(id)
	}
	return v, nil
}

// errNotInitialized returns the error for a replica that has no schema yet. That is also the state
// of a restarted replica until it has replayed the start of its log.
func errNotInitialized(id uint32) error {
	return fmt.Errorf("shard %d is not initialized yet: %w", id, kv.ErrNotLeader)
}

// Activity returns the access statistics that the replicas share.
func (s *Set) Activity() *view.Activity { return &s.activity }

// PageCache returns the cache that the replicas share.
func (s *Set) PageCache() *pagecache.Cache { return s.cache }

// LastChange returns the position of the last change to slot in this node's replica of shard
// id. It returns 0 if the node has no such replica.
func (s *Set) LastChange(id uint32, slot graph.Slot) graph.Position {
	if r := s.Get(id); r != nil {
		return r.Views.LastChange(slot)
	}
	return 0
}

// IsLeader reports whether this node leads a shard and has applied all acknowledged writes.
func (s *Set) IsLeader(id uint32) bool {
	r := s.Get(id)
	return r != nil && r.Leads()
}

// CanServeStale reports whether a local replica is fresh enough for MinimizeLatency reads.
func (s *Set) CanServeStale(id uint32) bool {
	leader, ok := s.isWithin(id, s.cfg.MaxStaleness)
	return ok && leader != ""
}

// IsStarting reports whether a local replica runs, but has not yet been up to date since it started.
func (s *Set) IsStarting(id uint32) bool {
	r := s.Get(id)
	if r == nil {
		return false
	}

	group := r.Group()
	return group != nil && group.Fault() == nil && !group.CaughtUp()
}

// IsWithin reports whether a local replica is known to have every write that was acknowledged more than maxAge
// ago. It needs no leader. The age is unknown until the replica has heard from a leader since its start.
func (s *Set) IsWithin(id uint32, maxAge time.Duration) bool {
	_, ok := s.isWithin(id, maxAge)
	return ok
}

func (s *Set) isWithin(id uint32, maxAge time.Duration) (leader string, ok bool) {
	r := s.Get(id)
	if r == nil || r.Group() == nil || r.Group().Fault() != nil {
		return "", false
	}
	if r.Views.Fault() != nil && !r.Views.IsLeader() {
		return "", false // The replica runs only to preserve the quorum, and may have skipped changes.
	}
	if r.Views.IsLeader() && r.Group().WasPaused() {
		return "", false // Another node may have been elected during the pause.
	}

	leader, age := r.Group().Leader()
	v := r.Views.Peek()
	return leader, age <= maxAge && v != nil && v.Schema != nil
}

// LeaderOf returns the ID of the node that leads a shard, or "" if it is unknown.
func (s *Set) LeaderOf(id uint32) (node string) {
	if r := s.Get(id); r != nil && r.Group() != nil {
		node, _ = r.Group().Leader()
	}
	return node
}

// WithLeaderHint attaches the shard's current leader to err, as a *graph.MovedError, if err is
// kv.ErrNotLeader. Otherwise it returns err unchanged.
func (s *Set) WithLeaderHint(id uint32, err error) error {
	if err == nil || !errors.Is(err, kv.ErrNotLeader) || errors.As(err, new(*graph.MovedError)) {
		return err
	}
	leader := s.LeaderOf(id)
	if leader != "" && leader == s.cfg.Node.ID() {
		leader = "" // This node was elected, but has not applied the first entry of its term.
	}
	return fmt.Errorf("%w: %w", &graph.MovedError{Shard: id, Leader: leader}, err)
}

// LeaderShards returns the descriptors of the initialized shards that this node leads.
func (s *Set) LeaderShards() []graph.ShardDescriptor {
	return s.descriptors(func(r *Replica) bool { return r.Views.IsLeader() })
}

func (s *Set) descriptorsExcept(id uint32) []graph.ShardDescriptor {
	return s.descriptors(func(r *Replica) bool { return r.ID != id })
}

func (s *Set) descriptors(include func(*Replica) bool) (out []graph.ShardDescriptor) {
	for _, r := range s.All() {
		if v := r.Views.Peek(); include(r) && v != nil && v.Descriptor != nil {
			out = append(out, *v.Descriptor)
		}
	}
	return out
}
