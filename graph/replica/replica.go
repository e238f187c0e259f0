// Package replica runs the shard replicas of one node.
//
// A [Replica] connects a Raft group, a state machine and an outbox, which queues changes for other
// shards. The [Set] starts, finds, splits and destroys replicas. The [Transport] carries commands
// to the leader of any shard. The [Barrier] pauses those commands and client writes while a backup
// snapshot is taken.
//
// A corrupt replica does not affect the others. If it cannot be opened, the Set records it as failed
// and continues. If the corruption is found later, the replica stops so that the cluster can rebuild
// it, unless the shard would lose its quorum. In that case it keeps serving the intact data.
package replica

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
)

// A Replica is this node's copy of one shard.
type Replica struct {
	ID      uint32
	Machine *state.Machine
	Views   *view.Publisher
	Outbox  *outbox.Outbox

	group  atomic.Pointer[shard.Shard]
	joined bool // whether the replica was started to join an existing shard or a split child
	// lastServing is when a health check last found the replica serving, or nil if none has.
	lastServing atomic.Pointer[time.Time]
	expiryLag   atomic.Int64 // a time.Duration

	arrivals arrivals
}

// Group returns the Raft group, or nil if it has not started yet.
func (r *Replica) Group() *shard.Shard { return r.group.Load() }

// Leads reports whether the replica leads its shard and has applied all acknowledged writes. Views.IsLeader alone
// does not prove that, because the state machine is not notified of a new leader while it waits for the disk.
func (r *Replica) Leads() bool {
	group := r.Group()
	return r.Views.IsLeader() && group != nil && group.IsServing()
}

func (r *Replica) runningGroup() (*shard.Shard, error) {
	if group := r.Group(); group != nil {
		return group, nil
	}
	return nil, fmt.Errorf("shard %d is starting: %w", r.ID, kv.ErrNotLeader)
}

func (r *Replica) closeGroup() error {
	if group := r.Group(); group != nil {
		return group.Close()
	}
	return nil
}

// ReadIndex confirms leadership with a quorum and waits until all acknowledged writes are visible.
func (r *Replica) ReadIndex(ctx context.Context) error {
	group, err := r.runningGroup()
	if err != nil {
		return err
	}
	return group.ReadIndex(ctx)
}

// Tick advances the shard's clock. See shard.Shard.Tick.
func (r *Replica) Tick(ctx context.Context) error {
	group, err := r.runningGroup()
	if err != nil {
		return err
	}
	return group.Tick(ctx)
}

// Propose submits a system command without waiting for its result.
func (r *Replica) Propose(cmd []byte) (*shard.Proposal, error) {
	group, err := r.runningGroup()
	if err != nil {
		return nil, err
	}
	return group.ProposeAsync(cmd, shard.System)
}

// AcquireFlushed returns a view whose snapshot has all applied changes, which may require a write. Use it to read
// rows directly from the view's snapshot.
func (r *Replica) AcquireFlushed() (v *view.View, err error) {
	v, err = r.Views.Acquire()
	if err != nil {
		return v, err
	}
	if v.Overlay == nil {
		return v, nil
	}
	v.Release()

	group, err := r.runningGroup()
	if err != nil {
		return nil, err
	}
	if flushErr := group.Flush(func() { v, err = r.Views.Acquire() }); flushErr != nil {
		return nil, flushErr
	}
	return v, err
}

// AcquireForScan is like AcquireFlushed, but fails during a restore, when the data is incomplete.
func (r *Replica) AcquireForScan() (*view.View, error) { return r.unlessRestoring(r.AcquireFlushed()) }

func (r *Replica) unlessRestoring(v *view.View, err error) (*view.View, error) {
	if err == nil && v.Restoring {
		v.Release()
		return nil, fmt.Errorf("shard %d is being restored: %w", r.ID, kv.ErrNotLeader)
	}
	return v, err
}

// HandleFault stops the replica if err indicates corruption and the shard has a quorum without it. A replica
// that has to keep running reports its fault, serves no reads as a follower, and is rebuilt once it can be spared.
//
// A transient error always stops the replica, so that the node starts it again.
func (r *Replica) HandleFault(err error) (stopped bool) {
	group := r.Group()
	if group != nil && shard.IsTransient(err) {
		group.Fail(err)
		return true
	}
	return group != nil && shard.IsCorrupt(err) && group.FailUnlessNeeded(err)
}
