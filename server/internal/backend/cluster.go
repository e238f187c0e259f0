// Package backend defines the contracts between the API handlers and the components that manage
// the cluster, backups and caches. Both sides import it, so neither needs to import the other.
package backend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/health"
)

// Cluster manages the cluster to which this node belongs.
type Cluster interface {
	// Overview polls all nodes. It returns the layout of the cluster and the input for
	// health.Evaluate. The second result is nil until the cluster map has been created.
	Overview(ctx context.Context) (*pb.GetClusterResponse, *health.Cluster)
	// LastPoll returns the cluster state from the last background poll of all nodes, or nil if none is recent.
	LastPoll() *health.Cluster
	// Bootstrapped returns an error that matches ErrBootstrapping until every shard of a new cluster
	// has all its Raft voters.
	Bootstrapped() error
	Drain(ctx context.Context, node string) error
	Activate(ctx context.Context, node string) error
	Remove(ctx context.Context, node string) error
	// SplitShard splits a shard in two. The at parameter is the first slot of the new shard, or 0 to
	// split the data into equal halves. SplitShard calls progress from a single goroutine until the
	// split completes.
	SplitShard(ctx context.Context, shard uint32, at uint16, progress func(*pb.SplitShardResponse) error) error
	// Rebalance moves replicas until they are evenly distributed over the nodes. Meanwhile, it calls
	// progress from a single goroutine.
	Rebalance(ctx context.Context, dryRun bool, progress func(*pb.RebalanceResponse) error) error
	SetReplication(ctx context.Context, replicas int) error
	// SwitchRegion starts moving all voters to a standby region. It returns ErrOperationRejected unless that
	// region can take them now.
	SwitchRegion(ctx context.Context, region string) error
	// ResetClock sets the cluster time and the log time of every shard to the wall clocks of the storage
	// nodes. It returns ErrOperationRejected unless those agree with each other and with callerTime.
	ResetClock(ctx context.Context, callerTime time.Time) (*pb.ResetClockResponse, error)
	// Check verifies all nodes, compares the replicas of each shard, and verifies edges that span
	// nodes. If repair is set, it also repairs the faults.
	Check(ctx context.Context, repair bool, progress func(check.Progress)) (check.Report, error)
	// RecordBackup saves the current time in the cluster map as the time of the last backup.
	RecordBackup(ctx context.Context) error
	// RecordArchive saves a report of the backup service: the recoverable range in Unix seconds, and any
	// failure. A failure without a range keeps the previous end. An empty report retires the service.
	RecordArchive(ctx context.Context, start, end int64, problem string) error
	// FeatureLevel returns the cluster's feature level.
	FeatureLevel() uint32
	// LastBackup returns the Unix time in seconds that RecordBackup last saved, or 0.
	LastBackup() int64
	// EditSchema replaces the schema with the result of edit. Nothing changes if edit fails or returns
	// current. If the schema is updated concurrently, EditSchema calls edit again with the new schema.
	EditSchema(ctx context.Context, edit func(current *graph.Schema) (*graph.Schema, error)) error
	// EditKeys replaces the API keys with the result of edit. It calls edit again after a
	// concurrent update. If edit fails, nothing is changed.
	EditKeys(ctx context.Context, edit func(auth.KeySet) (auth.KeySet, error)) error
}

// ClusterStats provides the state of the cluster that only metrics report.
type ClusterStats interface {
	// ScrubStats describes the scrubs of the cluster.
	ScrubStats() ScrubStats
	// AutoSplitStats describes the automatic splits that this node has handled as the catalog leader.
	AutoSplitStats() AutoSplitStats
	// ArchiveRange returns the range that Cluster.RecordArchive has saved.
	ArchiveRange() (start, end int64)
}

// AutoSplitStats counts automatic splits.
type AutoSplitStats struct {
	Started uint64 // since the process started
	Waiting int    // splits that are needed but not due
}

// ScrubStats describes the most recent scrub.
type ScrubStats struct {
	Interval time.Duration // the pause after the last scrub, or 0 if this node runs no scrubs
	Running  time.Duration // how long this node has been working on a scrub without an interruption
	// SuccessTime and EndTime are Unix times in seconds, or 0. A scrub succeeds if it leaves no fault.
	SuccessTime, EndTime int64
	Duration             time.Duration
	Faults               uint64 // faults that could not be repaired
	Repaired             uint64 // faults that this node's scrubs have repaired since the process started
}

var (
	// ErrBootstrapping is returned for a write to a new cluster whose shards do not have all their
	// Raft voters yet. The write had no effect.
	ErrBootstrapping = errors.New("the new cluster does not accept writes yet")
	// ErrRestoring is returned by a cluster that was created for a restore, until that is committed.
	ErrRestoring = fmt.Errorf("the new cluster serves nothing until `liana restore` has finished; "+
		"if that command has failed, run it again with the same arguments%.0w", ErrBootstrapping)
	// ErrNoCluster is returned by an empty node that has found no cluster to join.
	ErrNoCluster = errors.New("this node is empty and has found no cluster to join; " +
		"to create one, run `liana restore` with a backup, or `liana cluster init` for an empty one")
	// ErrClusterExists rejects a request to create a cluster.
	ErrClusterExists = errors.New("a cluster exists already")
	// ErrPeerUnconfirmed rejects a request to create a cluster because a peer may belong to one.
	ErrPeerUnconfirmed = errors.New("a peer has not confirmed that it is empty")
	// ErrOperationRejected means that a cluster operation is not possible. The wrapping error
	// explains the cause and the remedy.
	ErrOperationRejected = errors.New("operation rejected")
)

// Promoter recovers the cluster from a lost quorum.
type Promoter interface {
	// Promote implements the RPC Cluster.PromoteRegion. A refusal matches ErrOperationRejected.
	Promote(ctx context.Context, req *pb.PromoteRegionRequest) (*pb.PromoteRegionResponse, error)
}
