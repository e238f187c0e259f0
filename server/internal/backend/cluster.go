package backend

import (
	"context"
	"errors"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/health"
)

// Cluster is what operators ask of the cluster that a node belongs to.
type Cluster interface {
	// Overview polls all nodes. It returns the layout of the cluster and the input for the health
	// model, which is nil while the cluster has no map.
	Overview(ctx context.Context) (*pb.GetClusterResponse, *health.Cluster)
	// LastPoll returns the result of the last background poll, or nil if there is no recent one.
	LastPoll() *health.Cluster
	// Bootstrapped returns an ErrBootstrapping until the shards of a new cluster have their voters.
	Bootstrapped() error
	Drain(ctx context.Context, node string) error
	Activate(ctx context.Context, node string) error
	Remove(ctx context.Context, node string) error
	// SplitShard calls progress from one goroutine until the shard is two. at is the first
	// slot of the new one; 0: where the data has its middle.
	SplitShard(ctx context.Context, shard uint32, at uint16, progress func(*pb.SplitShardResponse) error) error
	// Rebalance calls progress from one goroutine until the cluster is even.
	Rebalance(ctx context.Context, dryRun bool, progress func(*pb.RebalanceResponse) error) error
	SetReplication(ctx context.Context, replicas int) error
	// Check checks all nodes, that the replicas of a shard say the same, and edges whose
	// ends lie on different nodes. With repair it puts right what is wrong.
	Check(ctx context.Context, repair bool, progress func(store.CheckProgress)) (store.CheckReport, error)
	// Scrubbed tells of the checks that this node made by itself.
	Scrubbed() ScrubStats
	// PutSchema puts a schema into force that extends the present one, and returns the one
	// that is in force then.
	PutSchema(ctx context.Context, next *graph.Schema) (now *graph.Schema, changed bool, err error)
	// EditKeys puts what edit makes of the API keys in their place. Where another edit came
	// first it calls edit again; an error of edit changes nothing.
	EditKeys(ctx context.Context, edit func([]auth.Key) ([]auth.Key, error)) error
}

// ScrubStats is what came of the checks in the background.
type ScrubStats struct {
	Ended    time.Time // of the last one; zero: there was none
	Took     time.Duration
	Edges    uint64
	Faults   uint64 // that it could not put right
	Repaired uint64 // by all since the start of the process
}

var (
	// ErrBootstrapping rejects a write to a new cluster whose shards do not have all their
	// voters yet. Nothing was changed.
	ErrBootstrapping = errors.New("the new cluster does not accept writes yet")
	// ErrNoCluster: the server was attached without a cluster.
	ErrNoCluster = errors.New("the node has no cluster")
	// ErrOperationRejected: an operation on the cluster is not possible now, or never. Its
	// text says what to do.
	ErrOperationRejected = errors.New("refused")
)
