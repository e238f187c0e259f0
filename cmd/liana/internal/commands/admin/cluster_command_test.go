package admin_test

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

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestClusterStatus(t *testing.T) {
	_, addr := clitest.StartFake(t)
	out := clitest.MustRun(t, "cluster", "status", "--addr", addr)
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
	s := clitest.RunJSON(t, new(lianav1.GetClusterResponse), "cluster", "status", "--addr", addr).GetShards()[0]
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
	resp := clitest.RunJSON(t, new(lianav1.GetClusterResponse), "cluster", "remove-node", "aaaa", "--addr",
		listener.Addr().String())
	if state := resp.GetNodes()[0].GetState(); state != "removed" {
		t.Errorf("the node is %s, want removed", state)
	}
}

func TestSplitAndRebalanceWaitForCompletion(t *testing.T) {
	f, addr := clitest.StartFake(t)
	if out := clitest.MustRun(t, "cluster", "split", "0", "--at", "1024", "--addr",
		addr); out != "shard 5 has slots 1024 to 2047\n" {
		t.Errorf("split printed %q", out)
	}
	if req := f.Last["split"].(*lianav1.SplitShardRequest); req.GetShard() != 0 || req.GetAt() != 1024 {
		t.Errorf("got request %v, want shard 0 at slot 1024", req)
	}
	if s := clitest.RunJSON(t, new(lianav1.SplitShardResponse), "cluster", "split", "0",
		"--addr", addr); s.GetNewShard() != 5 {
		t.Errorf("split in JSON: %v", s)
	}
	clitest.Run("cluster", "split", "0", "--addr", addr).Expect(t, 0, "waiting for a bulk load")
	clitest.Run("cluster", "split", "9", "--addr", addr).Expect(t, 1, "before the operation finished")
	clitest.Run("cluster", "split", "x", "--addr", addr).Expect(t, clitest.ExitUsage, "want a number")
	out := clitest.MustRun(t, "cluster", "wait-balanced", "--dry-run", "--addr", addr)
	if out != "shard 1: bbbb to aaaa\nmoves completed: 2, remaining: 0\n" {
		t.Errorf("wait-balanced printed %q", out)
	}
	if !f.Last["rebalance"].(*lianav1.RebalanceRequest).GetDryRun() {
		t.Error("--dry-run was not set in the request")
	}
}

func TestSchemaPut(t *testing.T) {
	f, addr := clitest.StartFake(t)
	file := clitest.WriteTempFile(t, "vertex_types: []\n")
	if out := clitest.MustRun(t, "schema", "put", file, "--addr", addr); out != "schema version 2 applied\n" {
		t.Errorf("put printed %q", out)
	}
	if got := f.Last["schema"].(*lianav1.PutSchemaRequest).GetYaml(); got != "vertex_types: []\n" {
		t.Errorf("the server was sent %q", got)
	}
	if out := clitest.MustRun(t, "schema", "put", file, "--addr", addr); out != "schema unchanged (version 2)\n" {
		t.Errorf("the second put printed %q", out)
	}
	a := clitest.RunJSON(t, new(lianav1.PutSchemaResponse), "schema", "put", file, "--addr", addr)
	if a.GetChanged() || a.GetVersion() != 2 {
		t.Errorf("put in JSON: %v", a)
	}
	clitest.Run("schema", "put", clitest.WriteTempFile(t, "bad"), "--addr", addr).
		Expect(t, 1, "edge type like is missing")
	clitest.Run("schema", "put", file+".none", "--addr", addr).Expect(t, 1, "no such file")
	clitest.Run("schema", "put", "--addr", addr).Expect(t, clitest.ExitUsage)
}

func TestAddNodeJoinsActiveStorageNodes(t *testing.T) {
	_, addr := clitest.StartFake(t)
	if out := clitest.MustRun(t, "cluster", "join-command", "--addr", addr); !strings.Contains(out, "--join h:1 ") {
		t.Errorf("got %q, want only the active node after --join", out)
	}
}
