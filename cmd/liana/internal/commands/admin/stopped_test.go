package admin_test

import (
	"context"
	"net"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const stoppedText = "every replica of shard 0 has failed"

// A stoppedCluster accepts operations that its stopped shard never lets finish.
type stoppedCluster struct {
	lianav1.UnimplementedClusterServer
	lianav1.UnimplementedGraphServer
	lianav1.UnimplementedChangesServer
}

func (stoppedCluster) GetCluster(context.Context, *lianav1.GetClusterRequest) (*lianav1.GetClusterResponse, error) {
	return &lianav1.GetClusterResponse{
		PrimaryRegion: "west",
		Nodes:         []*lianav1.ClusterNode{{Id: "aaaa", State: "leaving"}},
		Shards: []*lianav1.ClusterShard{
			{Stopped: stoppedText, Replicas: []*lianav1.ClusterReplica{{Node: "aaaa"}}},
		},
	}, nil
}

func (stoppedCluster) DrainNode(context.Context, *lianav1.DrainNodeRequest) (*lianav1.DrainNodeResponse, error) {
	return &lianav1.DrainNodeResponse{}, nil
}

func (stoppedCluster) RemoveNode(context.Context, *lianav1.RemoveNodeRequest) (*lianav1.RemoveNodeResponse, error) {
	return &lianav1.RemoveNodeResponse{}, nil
}

func (stoppedCluster) SwitchRegion(
	context.Context, *lianav1.SwitchRegionRequest,
) (*lianav1.SwitchRegionResponse, error) {
	return &lianav1.SwitchRegionResponse{}, nil
}

func (stoppedCluster) Watch(_ *lianav1.WatchRequest, s grpc.ServerStreamingServer[lianav1.WatchResponse]) error {
	return s.Send(&lianav1.WatchResponse{ResumeToken: "now"})
}

func (stoppedCluster) HideVertex(context.Context, *lianav1.HideVertexRequest) (*lianav1.VertexJob, error) {
	return &lianav1.VertexJob{State: lianav1.VertexState_VERTEX_HIDING}, nil
}

func (stoppedCluster) GetVertexJob(context.Context, *lianav1.GetVertexJobRequest) (*lianav1.VertexJob, error) {
	return &lianav1.VertexJob{State: lianav1.VertexState_VERTEX_HIDING}, nil
}

func (stoppedCluster) ListJobs(context.Context, *lianav1.ListJobsRequest) (*lianav1.ListJobsResponse, error) {
	return nil, &client.Error{
		Code: codes.Unavailable, Reason: "SHARD_STOPPED", Message: stoppedText,
		Metadata: map[string]string{"retryable": "false"},
	}
}

func TestCommandsDoNotWaitForStoppedShard(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	server := grpc.NewServer()
	healthpb.RegisterHealthServer(server, health.NewServer())
	lianav1.RegisterClusterServer(server, stoppedCluster{})
	lianav1.RegisterGraphServer(server, stoppedCluster{})
	lianav1.RegisterChangesServer(server, stoppedCluster{})

	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) })
	defer serving.Wait()
	defer server.Stop()

	for _, line := range []string{
		"cluster drain aaaa", "cluster remove-node aaaa", "cluster switch west", "vertex hide user:1 --wait",
	} {
		args := append(strings.Fields(line), "--addr", listener.Addr().String())
		clitest.Run(args...).Expect(t, 1, stoppedText)
	}
}
