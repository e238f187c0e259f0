package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/kv/wait"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

const catalogShard = catalog.CatalogShard

// catalogReplica manages this node's replica of the catalog, if the node has one.
type catalogReplica struct {
	node  *shard.Node
	store kv.Store

	mu      wait.Mutex // held while a replica closes, which can wait for other nodes
	machine *catalog.Machine
	raft    *shard.Shard
	failure error // why the stored replica cannot run
}

// start starts the replica. If join is true, the replica stays idle until the leader adds it to the
// Raft group. A corrupt existing replica is marked as failed and does not prevent the node from
// starting.
func (c *catalogReplica) start(join bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.raft != nil {
		return nil
	}

	m, err := catalog.NewMachine(c.store)
	var s *shard.Shard
	if err == nil {
		s, err = c.node.StartShard(shard.Config{ID: catalogShard, Machine: m, Join: join})
	}

	switch {
	case err == nil:
		c.machine = m
		c.raft = s
		c.failure = nil
	case shard.IsCorrupt(err):
		c.failure = err
		if !join {
			return nil
		}
	}
	return err
}

func (c *catalogReplica) stop() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stopLocked()
}

func (c *catalogReplica) stopLocked() error {
	if c.raft == nil {
		return nil
	}
	err := c.raft.Close()
	c.machine = nil
	c.raft = nil
	c.failure = err
	return err
}

// destroy deletes the replica if it has the given ID.
func (c *catalogReplica) destroy(replica string) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	have, err := c.node.ReplicaOf(catalogShard)
	if err != nil {
		return err
	}
	if have != replica {
		return nil
	}

	fault := c.failure
	if c.raft != nil {
		fault = c.raft.Fault()
	}

	if err := c.stopLocked(); err != nil {
		c.failure = errors.Join(err, fault)
		return fmt.Errorf("catalog: stop replica %s: %w", replica, err)
	}

	if err := c.node.DestroyReplica(catalogShard, catalog.Parts(), shard.IsCorrupt(fault)); err != nil {
		return err
	}
	c.failure = nil
	return nil
}

// reportCorruption marks the catalog replica as failed if span overlaps its data and other replicas exist.
func (c *catalogReplica) reportCorruption(span kv.Span, err error) {
	s, _ := c.group()
	if s != nil && catalog.Parts().Data.Overlaps(span) {
		s.FailUnlessNeeded(err)
	}
}

// group returns the catalog's Raft group on this node.
func (c *catalogReplica) group() (*shard.Shard, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.raft != nil:
		return c.raft, nil
	case c.failure != nil:
		return nil, fmt.Errorf("catalog: %w: %w", kv.ErrReplicaFailed, c.failure)
	}
	return nil, &graph.MovedError{Shard: catalogShard}
}

// mapCache returns the replica's applied map, or nil if no replica is running.
func (c *catalogReplica) mapCache() *catalog.MapCache {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.machine == nil {
		return nil
	}
	return c.machine.MapCache()
}

// hasLeaderContact reports whether the replica has recently heard from a leader.
func (c *catalogReplica) hasLeaderContact() bool {
	s, err := c.group()
	if err != nil {
		return false
	}
	leader, age := s.Leader()
	return leader != "" && age < livenessTimeout
}

func (c *catalogReplica) isLeader() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.machine != nil && c.machine.IsLeader()
}

// propose proposes a command and waits for its result. This node must be the catalog leader.
func (c *catalogReplica) propose(ctx context.Context, cmd []byte) (catalog.Result, error) {
	if _, _, err := catalog.DecodeCommand(cmd); err != nil { // A malformed command would stop every replica.
		return catalog.Result{Err: fmt.Errorf("%w: %v", catalog.ErrRejected, err)}, nil
	}
	s, err := c.group()
	if err != nil {
		return catalog.Result{}, err
	}
	res, err := s.Propose(ctx, cmd)
	if errors.Is(err, kv.ErrNotLeader) {
		leader, _ := s.Leader()
		return catalog.Result{}, fmt.Errorf("%w: %w", &graph.MovedError{Shard: catalogShard, Leader: leader}, err)
	}
	if err != nil {
		return catalog.Result{}, err
	}

	// After a crash, only a later entry shows a replica that this one was committed. A leader with an old disk could
	// otherwise replace it, while the replica's node keeps the saved map, including its API keys.
	result := res.(catalog.Result)
	if result.Changed {
		_ = s.Tick(ctx) // The edit has taken effect in any case.
	}
	return result, nil
}

func resultToProto(r catalog.Result) *peerv1.ProposeResponse {
	out := &peerv1.ProposeResponse{MapVersion: r.Version, Changed: r.Changed, Stale: errors.Is(r.Err, catalog.ErrStale)}
	if r.Err != nil {
		out.Rejection = r.Err.Error()
	}
	return out
}

func resultFromProto(r *peerv1.ProposeResponse) catalog.Result {
	out := catalog.Result{Version: r.GetMapVersion(), Changed: r.GetChanged()}
	if r.GetStale() {
		out.Err = fmt.Errorf("%s%.0w", r.GetRejection(), catalog.ErrStale) // %.0w wraps an error without printing it.
	} else if r.GetRejection() != "" {
		out.Err = errors.New(r.GetRejection())
	}
	return out
}
