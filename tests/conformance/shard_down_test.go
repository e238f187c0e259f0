package conformance

import (
	"context"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc/codes"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// These are the IDs of the vertex types in the suite's schema.
const (
	userType graph.VertexType = 1
	noteType graph.VertexType = 2
)

// vertexWhere returns the number of the actor's first vertex that is in the shard, or that is not.
func (a actor) vertexWhere(vertexType graph.VertexType, shard *pb.ClusterShard, inShard bool) int {
	for n := 0; ; n++ {
		slot := uint32(graph.SlotOf(graph.Vertex{Type: vertexType, ID: uint64(a.firstID + n)}))
		if (shard.FirstSlot <= slot && slot <= shard.LastSlot) == inShard {
			return n
		}
	}
}

// The calls that need a shard that is down fail, and all others succeed. Each shard of the cluster must have a
// single replica.
func testShardDown(sc *scenario) {
	const limit = 2

	sc.cluster.CLI(sc.t, "cluster", "wait-balanced")
	shards := clustertest.WaitStable(sc.t, sc.cluster.Nodes).Shards
	catalog := shards[slices.IndexFunc(shards, (*pb.ClusterShard).GetCatalog)]
	lost := shards[slices.IndexFunc(shards, func(s *pb.ClusterShard) bool { return s.Leader != catalog.Leader })]
	node := sc.cluster.LeaderOf(sc.t, lost.Id)
	node.Kill()

	like := func(a actor, userIsLost, noteIsLost bool) request {
		user, note := a.vertexWhere(userType, lost, userIsLost), a.vertexWhere(noteType, lost, noteIsLost)
		return a.edge("add", user, "like", note)
	}

	sc.each(func(a actor) {
		lostUser, lostNote := a.vertexWhere(userType, lost, true), a.vertexWhere(noteType, lost, true)
		for _, n := range sc.cluster.Nodes {
			if n != node { // The call waits until this node has noticed the failure.
				a.connectTo(n.Addr).wantError(a.views(lostNote), "unavailable", "SHARD_DOWN")
			}
		}

		a = a.connect(request{Addrs: sc.cluster.Addrs(), MaxWaitingCalls: limit})
		failing := []request{like(a, true, false), like(a, false, true), a.incr(lostNote), a.views(lostNote)}
		concurrently(limit, func(int) {
			for _, req := range failing {
				a.wantError(req, "unavailable", "SHARD_DOWN")
				a.call(like(a, false, false))
			}
		})

		user, note := a.vertexWhere(userType, lost, false), a.vertexWhere(noteType, lost, false)
		a.want(mutate(a.mutation("add", lostUser, "favorite", note), a.mutation("add", user, "favorite", note)),
			response{Failed: true, Results: []string{"SHARD_DOWN", "CHANGED"}})
	})

	node.Restart(sc.t)
	sc.each(func(a actor) {
		for _, req := range []request{like(a, true, false), like(a, false, true)} {
			has := req
			has.Op = "has"
			a.eventually("the shard works again, and the failed write has had no effect", func() bool {
				resp, err := a.linearizable().try(has)
				return err == nil && resp.Exists != true
			})
			a.eventually("the write succeeds", func() bool {
				_, err := a.try(req)
				return err == nil
			})
		}
	})
}

// A shardDownNode answers a number of attempts with SHARD_DOWN, and later ones with a success.
type shardDownNode struct {
	pb.UnimplementedGraphServer
	rejections atomic.Int64
}

func (n *shardDownNode) answer() error {
	if n.rejections.Add(-1) >= 0 {
		return retryableError("SHARD_DOWN")
	}
	return nil
}

func (n *shardDownNode) HasEdge(context.Context, *pb.HasEdgeRequest) (*pb.HasEdgeResponse, error) {
	return &pb.HasEdgeResponse{}, n.answer()
}

func (n *shardDownNode) ToggleEdge(context.Context, *pb.ToggleEdgeRequest) (*pb.ToggleEdgeResponse, error) {
	return &pb.ToggleEdgeResponse{}, n.answer()
}

// The first report that a shard is down does not end a call, because its node may be cut off. The second one does.
func testShardDownRetry(sc *scenario) {
	sc.each(func(a actor) {
		n := &shardDownNode{}
		a = a.connectTo(serveFakeNode(a, n))

		for _, op := range []string{"has", "toggle"} {
			n.rejections.Store(1)
			a.call(a.edge(op, 0, "like", 0))

			n.rejections.Store(2)
			a.wantError(a.edge(op, 0, "like", 0), "unavailable", "SHARD_DOWN")
		}
	})
}

// A stoppedNode answers every call with SHARD_STOPPED.
type stoppedNode struct {
	pb.UnimplementedGraphServer
	attempts atomic.Int64
}

func (n *stoppedNode) answer() error {
	n.attempts.Add(1)
	return &client.Error{
		Code: codes.Unavailable, Reason: "SHARD_STOPPED", Message: "a shard has stopped",
		Metadata: map[string]string{"retryable": "false"},
	}
}

func (n *stoppedNode) HasEdge(context.Context, *pb.HasEdgeRequest) (*pb.HasEdgeResponse, error) {
	return nil, n.answer()
}

func (n *stoppedNode) ToggleEdge(context.Context, *pb.ToggleEdgeRequest) (*pb.ToggleEdgeResponse, error) {
	return nil, n.answer()
}

// A stopped shard has the type of any other outage, but no client retries the call.
func testShardStopped(sc *scenario) {
	sc.each(func(a actor) {
		n := &stoppedNode{}
		a = a.connectTo(serveFakeNode(a, n))

		for _, op := range []string{"has", "toggle"} {
			a.wantError(a.edge(op, 0, "like", 0), "unavailable", "SHARD_STOPPED")
			if got := n.attempts.Swap(0); got != 1 {
				a.fatalf("%s: got %d attempts, want 1", op, got)
			}
		}
	})
}
