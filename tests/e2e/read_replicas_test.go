package e2e

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

func readReplicasCaughtUp(a *pb.GetClusterResponse) bool {
	return !slices.ContainsFunc(a.GetShards(), func(s *pb.ClusterShard) bool {
		return slices.ContainsFunc(s.GetReadReplicas(), (*pb.ClusterReplica).GetCatchingUp)
	})
}

// waitForReadReplicas waits until the cluster is stable, and each data shard has n current read replicas.
func (tc *testCluster) waitForReadReplicas(n int) {
	tc.t.Helper()
	differs := func(s *pb.ClusterShard) bool { return !s.GetCatalog() && len(s.GetReadReplicas()) != n }
	poll.Until(tc.t, fmt.Sprint(n, " read replicas per shard"), func() bool {
		time.Sleep(500 * time.Millisecond) // Each overview polls all nodes.
		a := tc.tryOverview()
		return clustertest.IsStable(a) && readReplicasCaughtUp(a) && !slices.ContainsFunc(a.GetShards(), differs)
	})
}

// startOneShard starts three nodes with the default shard count and read replicas.
func startOneShard(t *testing.T, config string) *testCluster {
	tc := newEmptyCluster(t, "--config", testenv.WriteFile(t, "liana.yaml", config))
	tc.create("--replication", "3")
	tc.join()
	tc.join()
	tc.waitForStable()
	return tc
}

// likeAndRead adds the nth like of a note through one node. Another node must then show it to the session.
func likeAndRead(t *testing.T, writer, reader *daemon, id, n uint64) error {
	added, err := writer.graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: like(n, id)})
	if err != nil {
		return fmt.Errorf("like %d of note %d: %w", n, id, err)
	}
	req := &pb.GetVerticesRequest{
		Counts: []*pb.ListKind{{Type: "like", Direction: pb.Direction_IN}},
		Viewer: user(n), ViewerEdges: []string{"like"}, Consistency: &pb.Consistency{Token: added.GetToken()},
	}
	for i := range uint64(20) {
		req.Vertices = req.Vertices.Append(note(id + i))
	}
	page, err := reader.graph.GetVertices(testCtx(t), req)
	if err != nil {
		return fmt.Errorf("page after like %d of note %d: %w", n, id, err)
	}
	return checkOneOf(note(id), page.GetCounts()[0].GetValues()[0], int64(n))
}

// The calls are not retried. The test stops using a node only when it removes that node.
func TestClusterGrowsAndShrinksUnderLoad(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startOneShard(t, "cluster: {auto_split: {delay: 1s, interval: 1s}}")
		var stop atomic.Bool
		var callers sync.WaitGroup
		stopCallers := func() {
			stop.Store(true)
			callers.Wait()
		}
		defer stopCallers()
		startCaller := func(i int, id uint64) {
			writer, reader := tc.node(i/2), tc.node(i)
			callers.Go(func() {
				for n := uint64(1); !stop.Load(); n++ {
					if err := likeAndRead(t, writer, reader, id, n); err != nil {
						t.Errorf("node %d: %v", i, err)
						return
					}
					time.Sleep(time.Duration(100+i) * time.Millisecond)
				}
			})
		}
		for i := range 12 {
			if i >= 3 {
				tc.join().daemon().awaitReady()
			}
			startCaller(i, uint64(i))
		}
		tc.waitForReadReplicas(9)
		time.Sleep(2 * time.Second)
		var ids []string
		for i := 3; i < 12; i++ {
			ids = append(ids, tc.id(i))
			if _, err := tc.node(0).cluster.DrainNode(testCtx(t), &pb.DrainNodeRequest{Node: tc.id(i)}); err != nil {
				t.Fatal(err)
			}
		}
		tc.waitForReadReplicas(0)
		for _, node := range tc.nodes[3:] {
			isEmpty := func(a *pb.GetClusterResponse) bool { return node.member(a).GetReplicas() == 0 }
			tc.await("the data is deleted", isEmpty)
		}
		stopCallers()
		stop.Store(false)
		for i := range 3 {
			startCaller(i, uint64(100+i))
		}
		for _, id := range ids {
			node := tc.nodes[3]
			if _, err := tc.node(0).cluster.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: id}); err != nil {
				t.Fatal(err)
			}
			node.markDown().wait()
			tc.forget(node)
		}
		stopCallers()
		if got := len(tc.overview().GetShards()) - 1; got != 1 {
			t.Errorf("the cluster has %d shards, want 1", got)
		}
		tc.verifyConsistent()
	})
}

func TestReadReplicaServesLocallyAndReplacesVoter(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startOneShard(t, "cluster: {dead_after: 10s, auto_split: {delay: 4s}}")
		tc.join()
		tc.waitForReadReplicas(1)
		likes := uint64(0)
		wantLocalPages := func(reader int) {
			t.Helper()
			const peerReads, pages = `liana_peer_calls_total{kind="read"}`, 20
			time.Sleep(time.Second)
			before, start := tc.sumSamples(peerReads), time.Now()
			for range pages {
				likes++
				if err := likeAndRead(t, tc.node(0), tc.node(reader), 7, likes); err != nil {
					t.Fatal(err)
				}
			}
			each := time.Since(start) / pages
			if calls := tc.sumSamples(peerReads) - before; calls > 0 || each > 10*time.Millisecond {
				t.Errorf("%v peer reads and %v for each like and page, want none and at most 10ms", calls, each)
			}
		}
		wantLocalPages(3)

		// A read replica that is cut off affects neither commits nor the replication factor, and stops serving.
		tc.isolate(3)
		wantLocalPages(tc.leaderOfShard(tc.overview(), 0))
		time.Sleep(time.Second)
		tc.withShortTimeout(func(ctx context.Context) {
			if resp, err := tc.node(3).counters.Get(ctx, &pb.GetCounterRequest{Counter: sharedCounter()}); err == nil {
				t.Errorf("a read replica beyond the staleness limit returned %v", resp)
			}
		})
		for _, p := range tc.overview().GetHealth().GetProblems() {
			if p.GetCondition() == "under_replicated" {
				t.Errorf("unexpected problem: %v", p)
			}
		}
		tc.proxy.heal()
		tc.waitForReadReplicas(1)

		replica := tc.overview().GetShards()[0].GetReadReplicas()[0].GetReplica()
		tc.nodes[2].destroy()
		tc.forget(tc.nodes[2])
		tc.waitForReadReplicas(0)
		voters := tc.overview().GetShards()[0].GetReplicas()
		if !slices.ContainsFunc(voters, func(r *pb.ClusterReplica) bool { return r.GetReplica() == replica }) {
			t.Errorf("the voters are %v, want %s among them", voters, replica)
		}
	})
}
