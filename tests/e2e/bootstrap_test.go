package e2e

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// wantBootstrapping verifies that a node is not ready and rejects data writes.
func wantBootstrapping(t *testing.T, d *daemon) {
	t.Helper()
	if body := d.get("/readyz"); !strings.Contains(body, `"ready":false`) {
		t.Errorf("/readyz: %s", body)
	}
	poll.Until(t, "the node has confirmed its clock", func() bool { // Until then, writes fail with NO_LEADER.
		_, err := d.graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: like(1, 1)})
		if err == nil {
			t.Fatal("a write was acknowledged")
		}
		return reason(err) != "NO_LEADER"
	})
	for _, command := range []string{"INCR k", "SET k 1", "DEL k"} {
		reply, err := dialRESP(t, d.info["resp"]).do(strings.Fields(command)...)
		if err != nil || !strings.Contains(reply.String(), "does not accept writes yet") {
			t.Errorf("%s: got %v, %v", command, reply, err)
		}
	}
	ctx, errs := testCtx(t), map[string]error{}
	_, errs["AddEdge"] = d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1, 1)})
	_, errs["HideVertex"] = d.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertex: like(9, 9).Src})
	for call, err := range errs {
		if got, _ := reasonOf(err); got != "BOOTSTRAPPING" {
			t.Errorf("%s: got %v, want BOOTSTRAPPING", call, err)
		}
	}
}

func TestNewClusterRejectsWritesUntilItIsReplicated(t *testing.T) {
	simulate(t, testNewClusterRejectsWritesUntilItIsReplicated)
}

func testNewClusterRejectsWritesUntilItIsReplicated(t *testing.T) {
	tc := newEmptyCluster(t)
	first := tc.create("--replication", "3", "--shards", "2")
	wantBootstrapping(t, first.daemon())
	wantBootstrapping(t, tc.join().daemon())
	first.kill()
	first.start("--peer-addr", first.peer) // without --replication
	wantBootstrapping(t, first.daemon())

	// The very first acknowledged write survives the loss of the first node.
	third := tc.join().daemon()
	third.awaitReady()
	third.addLike(2, 1)
	first.destroy()

	changes := regexp.MustCompile(`changing its members" shard=0 change="(add|promote)`).
		FindAllStringSubmatch(first.daemon().stderr.String(), -1)
	if len(changes) > 1 && changes[1][1] != "add" {
		t.Fatalf("membership changes of shard 0: got %q, want two learners before any promotion", changes)
	}
	tc.await("the shards have new leaders", func(a *pb.GetClusterResponse) bool {
		return a != nil && !slices.ContainsFunc(a.GetShards(),
			func(s *pb.ClusterShard) bool { return s.GetLeader() == "" })
	})
	if got := third.countLikes(1); got != 1 {
		t.Errorf("got %d likes, want 1", got)
	}
}
