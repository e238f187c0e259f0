package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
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
	Check(ctx context.Context, repair bool, progress func(graph.CheckProgress)) (graph.CheckReport, error)
	// Scrubbed tells of the checks that this node made by itself.
	Scrubbed() Scrub
	// PutSchema puts a schema into force that extends the present one, and returns the one
	// that is in force then.
	PutSchema(ctx context.Context, next *graph.Schema) (now *graph.Schema, changed bool, err error)
	// EditKeys puts what edit makes of the API keys in their place. Where another edit came
	// first it calls edit again; an error of edit changes nothing.
	EditKeys(ctx context.Context, edit func([]auth.Key) ([]auth.Key, error)) error
}

// Scrub is what came of the checks in the background.
type Scrub struct {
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
	// ErrClusterRefused: an operation on the cluster is not possible now, or never. Its
	// text says what to do.
	ErrClusterRefused = errors.New("refused")
)

// clusterService is liana.v1.Cluster.
type clusterService struct {
	pb.UnimplementedClusterServer
	*calls
}

func (s *clusterService) cluster() (Cluster, error) {
	if c := s.attached.Load().Cluster; c != nil {
		return c, nil
	}
	return nil, ErrNoCluster
}

func (s *clusterService) GetCluster(ctx context.Context, _ *pb.GetClusterRequest) (*pb.GetClusterResponse, error) {
	c, err := s.cluster()
	if err != nil {
		return nil, err
	}
	overview, polled := c.Overview(ctx)
	addHealth(overview, health.Evaluate(s.attached.Load().NodeHealth(), polled))
	return overview, nil
}

// named makes a change that concerns one node.
func (s *clusterService) named(ctx context.Context, node string, change func(Cluster, context.Context, string) error) error {
	if node == "" {
		return invalid("node", "the id of a node of the cluster", "is empty")
	}
	c, err := s.cluster()
	if err != nil {
		return err
	}
	return change(c, ctx, node)
}

func (s *clusterService) DrainNode(ctx context.Context, req *pb.DrainNodeRequest) (*pb.DrainNodeResponse, error) {
	return &pb.DrainNodeResponse{}, s.named(ctx, req.GetNode(), Cluster.Drain)
}

func (s *clusterService) ActivateNode(ctx context.Context, req *pb.ActivateNodeRequest) (*pb.ActivateNodeResponse, error) {
	return &pb.ActivateNodeResponse{}, s.named(ctx, req.GetNode(), Cluster.Activate)
}

func (s *clusterService) RemoveNode(ctx context.Context, req *pb.RemoveNodeRequest) (*pb.RemoveNodeResponse, error) {
	return &pb.RemoveNodeResponse{}, s.named(ctx, req.GetNode(), Cluster.Remove)
}

func (s *clusterService) SplitShard(req *pb.SplitShardRequest, stream grpc.ServerStreamingServer[pb.SplitShardResponse]) error {
	c, err := s.cluster()
	if err != nil {
		return err
	}
	if at := req.GetAt(); at >= graph.NumSlots {
		return &graph.InvalidError{
			Field: "at", Limit: fmt.Sprintf("1 to %d, or 0 for the middle", graph.NumSlots-1), Msg: fmt.Sprint(at),
		}
	}
	return c.SplitShard(stream.Context(), req.GetShard(), uint16(req.GetAt()), stream.Send)
}

func (s *clusterService) Rebalance(req *pb.RebalanceRequest, stream grpc.ServerStreamingServer[pb.RebalanceResponse]) error {
	c, err := s.cluster()
	if err != nil {
		return err
	}
	return c.Rebalance(stream.Context(), req.GetDryRun(), stream.Send)
}

func (s *clusterService) SetReplication(ctx context.Context, req *pb.SetReplicationRequest) (*pb.SetReplicationResponse, error) {
	n := req.GetReplicas()
	if n == 0 || n > 7 || n%2 == 0 {
		return nil, invalid("replicas", "1, 3, 5 or 7", "%d", n)
	}
	c, err := s.cluster()
	if err != nil {
		return nil, err
	}
	return &pb.SetReplicationResponse{}, c.SetReplication(ctx, int(n))
}
