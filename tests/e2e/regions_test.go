package e2e

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// replicaIDs returns the IDs of all replicas of a cluster. A replica that is copied again gets a new one.
func replicaIDs(a *pb.GetClusterResponse) (ids []string) {
	for _, s := range a.GetShards() {
		for _, r := range slices.Concat(s.GetReplicas(), s.GetReadReplicas()) {
			ids = append(ids, r.GetReplica())
		}
	}
	slices.Sort(ids)
	return ids
}

func switchRegion(t *testing.T, d *daemon, region string) error {
	_, err := d.cluster.SwitchRegion(testCtx(t), &pb.SwitchRegionRequest{Region: region})
	return err
}

func TestSwitchLosesNoWriteAndCopiesNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		// The limit on read replicas must neither drop the standby's copies nor those that are about to vote.
		tc := startRegions(t, 3, "--read-replicas", "0")
		before := replicaIDs(tc.overview())

		// Each writer likes its own note. With this many, some wait for an inverse edge whenever a leader changes.
		ctx, stop := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		var likes [6]int64
		for i := range likes {
			d := tc.node(i)
			writers.Go(func() {
				for ; ctx.Err() == nil; likes[i]++ {
					call, cancel := context.WithTimeout(t.Context(), 10*time.Second)
					_, err := d.graph.AddEdge(call, &pb.AddEdgeRequest{Edge: like(uint64(likes[i])+1, uint64(i)+1)})
					cancel()
					if err != nil {
						t.Errorf("a write through node %d failed: %v", i, err)
						return
					}
					time.Sleep(50 * time.Millisecond)
				}
			})
		}
		defer writers.Wait()
		defer stop()

		for _, regions := range [][2]string{{"west", "east"}, {"east", "west"}} {
			if err := switchRegion(t, tc.node(4), regions[0]); err != nil {
				t.Fatal(err)
			}
			tc.waitForRegions(regions[0], regions[1], 3)

			if after := replicaIDs(tc.overview()); !slices.Equal(after, before) {
				t.Errorf("the switch to %s has replaced replicas: got %v, want %v", regions[0], after, before)
			}
		}

		stop()
		writers.Wait()
		for i, want := range likes {
			resp, err := tc.node(5).graph.CountEdges(testCtx(t), &pb.CountEdgesRequest{
				Vertex:      note(uint64(i) + 1),
				Type:        "like",
				Direction:   pb.Direction_IN,
				Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
			})
			if err != nil || int64(resp.GetCount()) != want {
				t.Errorf("got %v, %v; want %d likes", resp, err, want)
			}
		}
	})
}

func TestSwitchIsRefusedUnlessItCanFinish(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startRegions(t, 2)
		wantRefusal := func(region, want string) {
			t.Helper()
			if err := switchRegion(t, tc.node(0), region); err == nil || !strings.Contains(err.Error(), want) {
				t.Fatalf("switch to %s: got %v, want %q", region, err, want)
			}
		}

		wantRefusal("north", "choose west")
		wantRefusal("west", "add nodes there first")

		tc.addNodeIn("west", "--join", tc.nodes[0].peer)
		tc.waitForRegions("east", "west", 3)
		tc.nodes[5].kill()
		wantRefusal("west", "restart or remove it first")

		tc.restart(5)
		tc.waitForRegions("east", "west", 3)
		if err := switchRegion(t, tc.node(0), "west"); err != nil {
			t.Fatal(err)
		}

		// Going back halfway ends with the first layout.
		tc.await("a voter has moved", func(a *pb.GetClusterResponse) bool {
			return len(replicasIn(a, shardZero(a).GetReplicas(), "west")) > 0
		})
		tc.await("the switch back is accepted", func(*pb.GetClusterResponse) bool {
			return switchRegion(t, tc.node(0), "east") == nil
		})
		tc.waitForRegions("east", "west", 3)
	})
}

func TestVotersStayInThePrimaryRegion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		config := testenv.WriteFile(t, "liana.yaml", "cluster: {dead_after: 10s}")
		tc := startRegions(t, 4, "--config", config)

		tc.split(0, 0)
		tc.waitForRegions("east", "west", 3)
		lost := tc.id(6)
		tc.nodes[2].kill()
		tc.nodes[6].kill()
		time.Sleep(20 * time.Second)
		tc.await("the copies of the dead standby node are replaced", func(a *pb.GetClusterResponse) bool {
			return hasNoReplicas(a, lost)
		})

		cluster := tc.overview()
		for _, s := range cluster.GetShards() {
			if voters := replicasIn(cluster, s.GetReplicas(), "west"); len(voters) > 0 {
				t.Errorf("shard %d has voters in the standby: %v", s.GetId(), voters)
			}
		}
		if warnings := strings.Join(cluster.GetWarnings(), "\n"); !strings.Contains(warnings, "in region east") {
			t.Errorf("got the warnings %q, want one about the nodes in east", warnings)
		}
	})
}

func TestRunningClusterGetsAStandby(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startThreeNodes(t)
		for i, node := range tc.nodes {
			node.kill()
			node.args = []string{"--region", "east"}
			tc.restart(i)
		}
		tc.await("all nodes have a region", func(a *pb.GetClusterResponse) bool {
			return !slices.ContainsFunc(a.GetNodes(), func(n *pb.ClusterNode) bool { return n.GetRegion() == "" })
		})

		standby := tc.addNodeIn("west", "--join", tc.nodes[0].peer)
		tc.waitForRegions("east", "west", 1)

		// Draining the last node retires the region.
		id := tc.id(3)
		if _, err := standby.daemon().cluster.DrainNode(testCtx(t), &pb.DrainNodeRequest{Node: id}); err != nil {
			t.Fatal(err)
		}
		tc.waitForRegions("east", "west", 0)
	})
}
