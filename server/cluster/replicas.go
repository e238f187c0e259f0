package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/cluster/internal/clusterbackup"
	"github.com/lianadb/liana/server/cluster/internal/clustercheck"
	"github.com/lianadb/liana/server/peer"
)

// Shards manages this node's replicas of data shards.
type Shards interface {
	StartReplica(id uint32, join bool) error
	DestroyReplica(id uint32, replica string) error
	Fault(id uint32) error
	Group(id uint32) (*shard.Shard, error)
	FeatureLevel() uint32
	ObserveSchema(*graph.Schema)
	ObserveDescriptors(claims []graph.ShardDescriptor) error
	Split(ctx context.Context, id, child uint32, at graph.Slot) error
	SplitPoint(id uint32) (graph.Slot, error)
	Usage() map[uint32]replica.Usage
	UploadInProgress() string
	HasPinnedSnapshots() bool
	peer.Checker
	peer.BackupSource
	clustercheck.Shards
	clusterbackup.Restorer
}

// localReplicas manages the replicas on this node, including the catalog's.
type localReplicas struct {
	node    *shard.Node
	shards  Shards
	catalog *catalogReplica

	mu        sync.Mutex
	createdAt map[string]time.Time // by replica ID, for replicas that this process created
}

func (r *localReplicas) group(id uint32) (*shard.Shard, error) {
	if id == catalogShard {
		return r.catalog.group()
	}
	return r.shards.Group(id)
}

// prepare creates and starts a replica that waits to be added to its Raft group.
func (r *localReplicas) prepare(id uint32) (replica string, err error) {
	replica, err = r.node.NewReplica(id)
	if err != nil {
		return "", err
	}

	// A retry must not reset the age, from which failureTracker decides when to rebuild a corrupt replica.
	r.mu.Lock()
	if r.createdAt[replica].IsZero() {
		r.createdAt[replica] = time.Now()
	}
	r.mu.Unlock()

	if id == catalogShard {
		return replica, r.catalog.start(true)
	}
	return replica, r.shards.StartReplica(id, true)
}

// ageSeconds returns the age of a replica, rounded up, or 0 if it is unknown.
func (r *localReplicas) ageSeconds(replica string) uint32 {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, ok := r.createdAt[replica]
	if !ok {
		return 0
	}
	return uint32(time.Since(at)/time.Second) + 1
}

// destroy deletes this node's replica of the given shard, but only if the replica's ID matches the
// replica argument. It refuses to delete a diverged replica.
func (r *localReplicas) destroy(id uint32, replica string) error {
	// A diverged replica may have the only copy of acknowledged writes. The caller's report may be outdated.
	if g, err := r.group(id); err == nil && g.Diverged() {
		return shard.ErrDiverged
	}

	destroy := r.shards.DestroyReplica
	if id == catalogShard {
		destroy = func(_ uint32, replica string) error { return r.catalog.destroy(replica) }
	}
	if err := destroy(id, replica); err != nil {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.createdAt, replica)
	return nil
}

// changeMembers applies a membership change to a shard that this node leads.
func (r *localReplicas) changeMembers(ctx context.Context, req *peerv1.ChangeMembersRequest) error {
	g, err := r.group(req.GetShard())
	if err != nil {
		return err
	}

	switch req.GetChange() {
	case peerv1.ChangeMembersRequest_CHANGE_ADD_LEARNER:
		if req.GetShard() != catalogShard {
			if err := r.shards.Fault(req.GetShard()); err != nil {
				return fmt.Errorf("cannot add a replica because it would receive corrupt data from the leader; "+
					"run liana check --repair first: %w", err)
			}
		}
		return g.AddLearner(ctx, req.GetReplica())
	case peerv1.ChangeMembersRequest_CHANGE_PROMOTE:
		return g.Promote(ctx, req.GetReplica())
	case peerv1.ChangeMembersRequest_CHANGE_DEMOTE:
		return g.Demote(ctx, req.GetReplica())
	case peerv1.ChangeMembersRequest_CHANGE_REMOVE:
		return g.RemoveReplica(ctx, req.GetReplica())
	case peerv1.ChangeMembersRequest_CHANGE_TRANSFER_LEADERSHIP:
		return g.TransferLeadership(ctx, req.GetReplica())
	}
	return fmt.Errorf("this node's Liana version does not support membership change %v", req.GetChange())
}

// report returns the status of all local replicas.
func (r *localReplicas) report() ([]*peerv1.Replica, error) {
	// The list comes from the store, so that the reconciler also learns of replicas that are not running.
	ids, err := r.node.Replicas()
	if err != nil {
		return nil, err
	}

	var out []*peerv1.Replica
	for _, id := range ids {
		rep := &peerv1.Replica{Shard: id}
		g, err := r.group(id)
		if err != nil {
			rep.Replica, _ = r.node.ReplicaOf(id) // An unreadable ID is reported as empty.
			setFault(rep, err)
			rep.Failed = errors.Is(err, kv.ErrReplicaFailed)
		} else {
			setStatus(rep, g)
		}

		rep.AgeSeconds = r.ageSeconds(rep.Replica)
		out = append(out, rep)
	}
	return out, nil
}

func setFault(rep *peerv1.Replica, err error) {
	rep.Fault, _, _ = strings.Cut(err.Error(), "\n") // Omit the stack trace of a panic.
	rep.Corrupt = shard.IsCorrupt(err)
	rep.Failed = !shard.IsTransient(err) // The node starts such a replica again by itself.
}

func setStatus(rep *peerv1.Replica, g *shard.Shard) {
	st := g.Status()
	rep.Replica = st.Replica
	rep.Leader = st.IsLeader
	rep.Applied = st.Applied
	rep.LastIndex = st.LastLog
	rep.Term = st.Term
	rep.LeaderNode, _ = g.Leader()
	rep.Diverged = g.Diverged()
	rep.LogAheadMicros = g.LogAhead().Microseconds()
	if st.Age != math.MaxInt64 {
		rep.StalenessMs = new(uint64(st.Age.Milliseconds()) + 1)
	}

	switch {
	case st.Fault != nil:
		setFault(rep, st.Fault)
	case st.DiskProblem != "":
		rep.Fault = "unhealthy disk: " + st.DiskProblem
	case st.SnapshotProblem != nil:
		rep.Fault = st.SnapshotProblem.Error() + "; free disk space or enlarge the disk"
	default:
		rep.Fault = g.ApplyProblem()
	}

	// A follower's configuration may be out of date, so the reconciler uses only the leader's.
	if !st.IsLeader {
		return
	}

	for _, m := range g.Members() {
		member := &peerv1.Member{Replica: m.Replica, Voter: m.Voter, CatchUpFailed: g.CatchUpFailed(m.Replica)}
		rep.Members = append(rep.Members, member)
	}
}

// split splits a shard that this node leads. If req.Child, the ID of the new shard, is 0, split
// changes nothing and returns the slot that would divide the data in half.
func (r *localReplicas) split(ctx context.Context, req *peerv1.SplitShardRequest) (uint16, error) {
	if req.GetChild() == 0 {
		at, err := r.shards.SplitPoint(req.GetShard())
		return uint16(at), err
	}
	at := graph.Slot(min(req.GetAt(), graph.NumSlots))
	return uint16(at), r.shards.Split(ctx, req.GetShard(), req.GetChild(), at)
}
