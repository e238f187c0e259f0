package commands

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// GetCluster returns two nodes, a shard that is splitting and a shard that is moving.
func (f *fakeServer) GetCluster(context.Context, *lianav1.GetClusterRequest) (*lianav1.GetClusterResponse, error) {
	return &lianav1.GetClusterResponse{
		ClusterId: f.cluster, Replication: 1, MapVersion: 7, Level: 2, Health: f.health(),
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

func (f *fakeServer) SplitShard(
	req *lianav1.SplitShardRequest, stream grpc.ServerStreamingServer[lianav1.SplitShardResponse],
) error {
	f.record("split", req)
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

func (f *fakeServer) Rebalance(
	req *lianav1.RebalanceRequest, stream grpc.ServerStreamingServer[lianav1.RebalanceResponse],
) error {
	f.record("rebalance", req)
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
func (f *fakeServer) PutSchema(_ context.Context, req *lianav1.PutSchemaRequest) (*lianav1.PutSchemaResponse, error) {
	old, _ := f.last["schema"].(*lianav1.PutSchemaRequest)
	f.record("schema", req)
	if strings.HasPrefix(req.GetYaml(), "bad") {
		return nil, status.Error(codes.InvalidArgument, "edge type like is missing")
	}
	return &lianav1.PutSchemaResponse{Version: 2, Changed: old.GetYaml() != req.GetYaml()}, nil
}

// record saves the latest request of a method.
func (f *fakeServer) record(call string, req any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.last[call] = req
}

func TestClusterStatus(t *testing.T) {
	_, addr := startFake(t)
	out := mustRun(t, "cluster", "status", "--addr", addr)
	for _, text := range []string{
		"version 7, feature level 2", "draining, UNREACHABLE",
		"aaaa, splitting at slot 1024 into shard 5",
		"NONE", "bbbb (corrupt page), moving from bbbb to aaaa", "node bbbb-2 is unreachable",
		"AUTOMATIC SPLITS\nshard 1 needs a split\n",
	} {
		if !strings.Contains(out, text) {
			t.Errorf("status lacks %q:\n%s", text, out)
		}
	}
	s := runJSON(t, new(lianav1.GetClusterResponse), "cluster", "status", "--addr", addr).GetShards()[0]
	if s.GetSplittingInto() != 5 || s.GetSplittingAt() != 1024 {
		t.Errorf("a split in JSON: %v", s)
	}
}

// exitingNode is an empty node that stops responding once it has been removed.
type exitingNode struct {
	lianav1.UnimplementedClusterServer
	removed atomic.Bool
}

func (n *exitingNode) GetCluster(context.Context, *lianav1.GetClusterRequest) (*lianav1.GetClusterResponse, error) {
	if n.removed.Load() {
		return nil, status.Error(codes.Unavailable, "the node is stopping")
	}
	return &lianav1.GetClusterResponse{Nodes: []*lianav1.ClusterNode{{Id: "aaaa-1", State: "draining"}}}, nil
}

func (n *exitingNode) RemoveNode(context.Context, *lianav1.RemoveNodeRequest) (*lianav1.RemoveNodeResponse, error) {
	n.removed.Store(true)
	return &lianav1.RemoveNodeResponse{}, nil
}

func TestRemoveNodeThroughThatNode(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	healthpb.RegisterHealthServer(server, health.NewServer())
	lianav1.RegisterClusterServer(server, &exitingNode{})
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) })
	defer serving.Wait()
	defer server.Stop()
	resp := runJSON(t, new(lianav1.GetClusterResponse), "cluster", "remove-node", "aaaa", "--addr",
		listener.Addr().String())
	if state := resp.GetNodes()[0].GetState(); state != "removed" {
		t.Errorf("the node is %s, want removed", state)
	}
}

func TestSplitAndRebalanceWaitForCompletion(t *testing.T) {
	f, addr := startFake(t)
	if out := mustRun(t, "cluster", "split", "0", "--at", "1024", "--addr",
		addr); out != "shard 5 has slots 1024 to 2047\n" {
		t.Errorf("split printed %q", out)
	}
	if req := f.last["split"].(*lianav1.SplitShardRequest); req.GetShard() != 0 || req.GetAt() != 1024 {
		t.Errorf("got request %v, want shard 0 at slot 1024", req)
	}
	if s := runJSON(t, new(lianav1.SplitShardResponse), "cluster", "split", "0", "--addr", addr); s.GetNewShard() != 5 {
		t.Errorf("split in JSON: %v", s)
	}
	liana("cluster", "split", "0", "--addr", addr).expect(t, 0, "waiting for a bulk load")
	liana("cluster", "split", "9", "--addr", addr).expect(t, 1, "before the operation finished")
	liana("cluster", "split", "x", "--addr", addr).expect(t, exitUsage, "want a number")
	out := mustRun(t, "cluster", "wait-balanced", "--dry-run", "--addr", addr)
	if out != "shard 1: bbbb to aaaa\nmoves completed: 2, remaining: 0\n" {
		t.Errorf("wait-balanced printed %q", out)
	}
	if !f.last["rebalance"].(*lianav1.RebalanceRequest).GetDryRun() {
		t.Error("--dry-run was not set in the request")
	}
}

func TestSchemaPut(t *testing.T) {
	f, addr := startFake(t)
	file := writeTempFile(t, "vertex_types: []\n")
	if out := mustRun(t, "schema", "put", file, "--addr", addr); out != "schema version 2 applied\n" {
		t.Errorf("put printed %q", out)
	}
	if got := f.last["schema"].(*lianav1.PutSchemaRequest).GetYaml(); got != "vertex_types: []\n" {
		t.Errorf("the server was sent %q", got)
	}
	if out := mustRun(t, "schema", "put", file, "--addr", addr); out != "schema unchanged (version 2)\n" {
		t.Errorf("the second put printed %q", out)
	}
	a := runJSON(t, new(lianav1.PutSchemaResponse), "schema", "put", file, "--addr", addr)
	if a.GetChanged() || a.GetVersion() != 2 {
		t.Errorf("put in JSON: %v", a)
	}
	liana("schema", "put", writeTempFile(t, "bad"), "--addr", addr).expect(t, 1, "edge type like is missing")
	liana("schema", "put", file+".none", "--addr", addr).expect(t, 1, "no such file")
	liana("schema", "put", "--addr", addr).expect(t, exitUsage)
}

func TestAddNodeJoinsActiveStorageNodes(t *testing.T) {
	_, addr := startFake(t)
	if out := mustRun(t, "cluster", "join-command", "--addr", addr); !strings.Contains(out, "--join h:1 ") {
		t.Errorf("got %q, want only the active node after --join", out)
	}
}
