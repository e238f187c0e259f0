package clitest

import (
	"cmp"
	"context"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func (f *FakeServer) ListHotKeys(
	_ context.Context, req *lianav1.ListHotKeysRequest,
) (*lianav1.ListHotKeysResponse, error) {
	note := &lianav1.Vertex{Type: "note", Id: "7"}
	keys := []*lianav1.HotKey{
		{Kind: "row", Vertex: note, Reads: 90},
		{Kind: "window", Vertex: note, Type: "like", Direction: lianav1.Direction_IN, Reads: 8},
		{
			Kind: "chunk", Vertex: &lianav1.Vertex{Type: "user", Id: "1"}, Type: "like",
			Direction: lianav1.Direction_OUT, FirstId: 4096, Reads: 2,
		},
	}
	return &lianav1.ListHotKeysResponse{
		Keys: keys[:min(len(keys), int(req.GetLimit()))], UnreachableNodes: []string{"n9"},
	}, nil
}

func (f *FakeServer) WarmCache(_ context.Context, req *lianav1.WarmCacheRequest) (*lianav1.WarmCacheResponse, error) {
	return &lianav1.WarmCacheResponse{Hot: req.GetTop(), Warm: req.GetTop() - 1}, nil
}

func (f *FakeServer) GetCacheStats(
	context.Context, *lianav1.GetCacheStatsRequest,
) (*lianav1.GetCacheStatsResponse, error) {
	return &lianav1.GetCacheStatsResponse{Nodes: []*lianav1.NodeCacheStats{
		{
			Node: "a",
			Stats: []*lianav1.CacheStat{
				{Tier: "redis", Name: "hits_total", Value: 12345678},
				{Tier: "redis", Name: "misses_total", Reason: "stale", Value: 2},
			},
		},
		{
			Node: "b",
			Stats: []*lianav1.CacheStat{
				{Tier: "redis", Name: "hits_total", Value: 1}, {Tier: "feeder", Name: "lag_seconds", Value: 0.25},
			},
		},
	}}, nil
}

func (f *FakeServer) DropCached(
	_ context.Context, req *lianav1.DropCachedRequest,
) (*lianav1.DropCachedResponse, error) {
	if v := req.GetVertex(); v.GetType() != "note" || v.GetId() != "7" {
		return nil, status.Errorf(codes.InvalidArgument, "%v", v)
	}
	return &lianav1.DropCachedResponse{}, nil
}

// GetCluster returns two nodes, a shard that is splitting and a shard that is moving.
func (f *FakeServer) GetCluster(context.Context, *lianav1.GetClusterRequest) (*lianav1.GetClusterResponse, error) {
	return &lianav1.GetClusterResponse{
		ClusterId: f.ClusterID, Replication: 1, MapVersion: 7, Level: 2, Health: f.health(),
		Nodes: []*lianav1.ClusterNode{
			{
				Id: "aaaa-1", PeerAddr: "h:1", GrpcAddr: "h:2", Roles: []string{"gateway", "storage"}, State: "active",
				Reachable: true, Replicas: 1, Leaders: 1,
			},
			{Id: "bbbb-2", PeerAddr: "h:3", Roles: []string{"storage"}, State: "draining"},
		},
		Shards: []*lianav1.ClusterShard{
			{
				Id: 0, LastSlot: 2047, Leader: "aaaa-1",
				Replicas: []*lianav1.ClusterReplica{{Node: "aaaa-1", Voter: true}}, SplittingInto: 5, SplittingAt: 1024,
			},
			{
				Id: 1, FirstSlot: 2048, LastSlot: 4095,
				Replicas:   []*lianav1.ClusterReplica{{Node: "bbbb-2", Voter: true, Fault: "corrupt page"}},
				MovingFrom: "bbbb-2", MovingTo: "aaaa-1",
			},
		},
		Warnings: []string{"node bbbb-2 is unreachable"}, AutoSplits: []string{"shard 1 needs a split"},
	}, nil
}

func (f *FakeServer) SplitShard(
	req *lianav1.SplitShardRequest, stream grpc.ServerStreamingServer[lianav1.SplitShardResponse],
) error {
	f.Record("split", req)
	for i := range 3 {
		done := i == 2
		if done && req.GetShard() == 9 {
			return nil // Simulate a server shutdown.
		}
		if err := stream.Send(&lianav1.SplitShardResponse{
			NewShard: 5, At: 1024, Done: done, Phase: map[bool]string{true: "shard 5 has slots 1024 to 2047"}[done],
			WaitingFor: map[bool]string{false: "a bulk load"}[done],
		}); err != nil {
			return err
		}
	}
	return nil
}

func (f *FakeServer) Rebalance(
	req *lianav1.RebalanceRequest, stream grpc.ServerStreamingServer[lianav1.RebalanceResponse],
) error {
	f.Record("rebalance", req)
	for i := range uint32(3) {
		if err := stream.Send(&lianav1.RebalanceResponse{
			MovesDone: i, MovesLeft: 2 - i, Done: i == 2, Moves: []string{"shard 1: bbbb to aaaa"},
		}); err != nil {
			return err
		}
	}
	return nil
}

// PutSchema rejects a schema that starts with "bad", and detects a repeated schema.
func (f *FakeServer) PutSchema(_ context.Context, req *lianav1.PutSchemaRequest) (*lianav1.PutSchemaResponse, error) {
	old, _ := f.Last["schema"].(*lianav1.PutSchemaRequest)
	f.Record("schema", req)
	if strings.HasPrefix(req.GetYaml(), "bad") {
		return nil, status.Error(codes.InvalidArgument, "edge type like is missing")
	}
	return &lianav1.PutSchemaResponse{Version: 2, Changed: old.GetYaml() != req.GetYaml()}, nil
}

// Record saves the latest request of a method.
func (f *FakeServer) Record(call string, req any) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Last[call] = req
}

// health returns the report that the test has set, or a healthy one.
func (f *FakeServer) health() *lianav1.Health {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	h, _ := f.Last["health"].(*lianav1.Health)
	return cmp.Or(h, &lianav1.Health{State: "healthy"})
}

// fakeAuthServer records the most recent CreateKey request.
type fakeAuthServer struct {
	lianav1.UnimplementedAuthServer
	Created atomic.Pointer[lianav1.CreateKeyRequest]
}

func (*fakeAuthServer) ListKeys(context.Context, *lianav1.ListKeysRequest) (*lianav1.ListKeysResponse, error) {
	return &lianav1.ListKeysResponse{}, nil
}

func (f *fakeAuthServer) CreateKey(
	_ context.Context, req *lianav1.CreateKeyRequest,
) (*lianav1.CreateKeyResponse, error) {
	f.Created.Store(req)
	if req.GetName() == "lost" {
		return nil, status.Error(codes.Unavailable, "connection reset")
	}
	return &lianav1.CreateKeyResponse{Key: &lianav1.ApiKey{Id: req.GetId()}}, nil
}

func (f *FakeServer) GetSinkStatus(
	context.Context, *lianav1.GetSinkStatusRequest,
) (*lianav1.GetSinkStatusResponse, error) {
	return &lianav1.GetSinkStatusResponse{Destination: "Kafka topic t", Shards: []*lianav1.SinkShardStatus{
		{Shard: 0, Node: "n1", State: "trimmed", LagSeconds: 61.23, Position: 9, Message: "cause"},
		{Shard: 1, State: "unknown", Message: "no leader"},
	}}, nil
}

func (f *FakeServer) ResumeSink(
	_ context.Context, req *lianav1.ResumeSinkRequest,
) (*lianav1.ResumeSinkResponse, error) {
	second := &lianav1.SinkResumeResult{Shard: 1, Resumed: req.GetAll()}
	if req.GetSkipSnapshot() {
		second.Error = "no leader"
	}
	return &lianav1.ResumeSinkResponse{Shards: []*lianav1.SinkResumeResult{{Resumed: true}, second}}, nil
}
