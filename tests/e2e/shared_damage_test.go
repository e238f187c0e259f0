package e2e

import (
	"cmp"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
)

// overwriteListEverywhere gives all replicas the same damage, and restarts the nodes. A nil value deletes the list.
func (tc *testCluster) overwriteListEverywhere(v graph.Vertex, dir graph.Direction, with []byte) {
	tc.t.Helper()
	tc.damageEverywhere(func(n *clusterNode) int { return n.overwriteStoredList(v, dir, with) })
}

// damageEverywhere stops the nodes, calls damage with each, and restarts them. damage returns the rows that it saw.
func (tc *testCluster) damageEverywhere(damage func(*clusterNode) int) {
	tc.t.Helper()
	for _, n := range tc.nodes {
		n.stop()
	}

	rows := 0
	var launched []*process
	for _, n := range tc.nodes {
		rows += damage(n)
		launched = append(launched, n.launch("--peer-addr", n.peer))
	}
	for i, n := range tc.nodes {
		n.waitForStart(launched[i])
	}

	if rows == 0 {
		tc.t.Fatal("no node has the list")
	}
}

// mutateLikes adds or deletes the likes of a note by n users with consecutive IDs.
func (d *daemon) mutateLikes(ctx context.Context, op pb.MutationOp, noteID, firstUser, n uint64) error {
	req := &pb.MutateEdgesRequest{}
	for id := firstUser; id < firstUser+n; id++ {
		req.Mutations = append(req.Mutations, &pb.Mutation{
			Op:      op,
			Type:    "like",
			SrcId:   pb.FormatID(id),
			DstType: "note",
			DstId:   pb.FormatID(noteID),
		})
	}

	resp, err := d.graph.MutateEdges(ctx, req)
	if len(resp.GetErrors()) > 0 {
		return fmt.Errorf("a like of note %d failed: %v", noteID, resp.GetErrors()[0])
	}
	return err
}

func (d *daemon) addLikes(noteID, firstUser, n uint64) {
	d.t.Helper()
	slowPoll.UntilSuccess(d.t, "the likes are added", func() error {
		return d.mutateLikes(testCtx(d.t), pb.MutationOp_ADD, noteID, firstUser, n)
	})
}

// waitForHealth waits until the first running node reports a health for which ok is true.
func (tc *testCluster) waitForHealth(what string, ok func(*pb.Health) bool) {
	tc.t.Helper()
	slowPoll.UntilSuccess(tc.t, what, func() error {
		if h := tc.tryOverview().GetHealth(); h == nil || !ok(h) {
			return fmt.Errorf("health: %v", h)
		}
		return nil
	})
}

func (tc *testCluster) waitForCondition(c health.Condition) {
	tc.t.Helper()
	tc.waitForHealth(fmt.Sprint("the status shows ", c), func(h *pb.Health) bool { return health.HasCondition(h, c) })
}

// repairUntilHealthy runs one repair, which must leave a clean cluster in which a note has the given likes.
func (tc *testCluster) repairUntilHealthy(noteID, likes uint64) {
	tc.t.Helper()
	r, err := tc.node(0).runCheck(tc.t.Context(), &pb.CheckRequest{Repair: true})
	if err != nil || r.GetFaults() > 0 {
		tc.t.Fatalf("repair: %v, %v", r, err)
	}

	tc.waitForStable()
	tc.verifyConsistent()
	tc.waitForHealth("the cluster is healthy and checked", func(h *pb.Health) bool {
		return h.GetState() == "healthy" && h.GetCheck().GetSuccessTime() != 0
	})
	if got := tc.node(0).countLikes(noteID); got != likes {
		tc.t.Errorf("got %d likes, want %d", got, likes)
	}
}

func TestRepeatedLikeOfAnOrphanedInverseEdge(t *testing.T) {
	for name, laterLikes := range map[string]uint64{"merged by a drain": 900, "merged by the repair": 0} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				// The list must be split into pages, because a packed list would replace the edge instead of storing
				// it twice. Only a random sample of the adds can cause a split, so add far more than one page holds.
				tc := startThreeNodes(t)
				tc.node(0).addLike(1, 1)
				tc.node(0).addLikes(1, 2, 900)
				tc.node(0).addLikes(1, 1000, 900)
				tc.verifyConsistent()
				tc.overwriteListEverywhere(graph.Vertex{Type: 1, ID: 1}, graph.Out, nil)
				tc.waitForStable()

				tc.node(0).addLike(1, 1)
				if laterLikes > 0 {
					tc.node(0).addLikes(1, 2000, laterLikes)
					tc.waitForCondition(health.EdgeMismatch)
				} else {
					// One replica may have merged the duplicate already. Wait until the others have applied the
					// like, so that the check can find the duplicate there.
					tc.waitForCatchUp()
					expectFindings(t, tc.runFullCheck(), "is stored twice")
				}
				tc.repairUntilHealthy(1, 1801+laterLikes)
			})
		})
	}
}

func TestCorruptReplicaKeepsTheQuorumUntilItCanBeSpared(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startThreeNodes(t)
		tc.node(0).addLikes(1, 1, 10)
		tc.verifyConsistent()
		tc.nodes[1].overwriteList(graph.Vertex{Type: 2, ID: 1}, graph.In, []byte("not a list"))
		tc.restart(1)
		tc.waitForStable()
		tc.nodes[2].kill()

		tc.node(0).addLikes(1, 100, 900) // Some of these read the list.
		tc.waitForCondition(health.ReplicaFailed)
		tc.node(0).addLike(5000, 1)
		for i := range 2 {
			slowPoll.UntilSuccess(t, "the count comes from the intact replica", func() error {
				resp, err := tc.node(i).graph.CountEdges(testCtx(t), &pb.CountEdgesRequest{
					Vertex:    note(1),
					Type:      "like",
					Direction: pb.Direction_IN,
				})
				if err != nil || resp.GetCount() != 911 {
					return fmt.Errorf("node %d: got %v, %v; want 911", i, resp, err)
				}
				return nil
			})
		}

		tc.restart(2)
		tc.waitForStable()
		tc.repairUntilHealthy(1, 911)
	})
}

func TestListThatIsCorruptOnAllReplicasKeepsTheQuorum(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startThreeNodes(t)
		tc.node(0).addLikes(1, 1, 10)
		tc.verifyConsistent()
		tc.overwriteListEverywhere(graph.Vertex{Type: 2, ID: 1}, graph.In, []byte("not a list"))
		tc.waitForStable()

		tc.node(0).addLikes(1, 100, 900)
		tc.waitForCondition(health.ReplicaFailed)
		tc.node(0).addLike(5000, 1)
		tc.repairUntilHealthy(1, 911)
	})
}

// The replica that stops first is rebuilt after the repair. It must not apply the change that the others have skipped.
func TestRebuiltReplicaAgreesAfterASkippedChange(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startThreeNodes(t)
		tc.node(0).addLikes(1, 1, 10)
		tc.verifyConsistent()
		tc.overwriteListEverywhere(graph.Vertex{Type: 2, ID: 1}, graph.In, []byte("not a list"))
		tc.waitForStable()

		slowPoll.UntilSuccess(t, "the users are hidden", func() (err error) {
			for id := range uint64(3) {
				_, hideErr := tc.node(0).graph.HideVertex(testCtx(t), &pb.HideVertexRequest{Vertex: user(id + 1)})
				err = cmp.Or(err, hideErr)
			}
			return err
		})
		tc.waitForCondition(health.ReplicaFailed)
		slowPoll.UntilSuccess(t, "the jobs have ended", func() error { return checkIdle(testCtx(t), tc.node(0)) })
		tc.repairUntilHealthy(1, 7)
	})
}

// deleteOnePage deletes a page from the middle of each tree of a note's incoming likes.
func deleteOnePage(n *clusterNode, noteID uint64) int {
	const orderOffset = 16 // The key of a page has its tree after the key of the head.
	pages := map[byte]int{}
	return n.editStoredList(graph.Vertex{Type: 2, ID: noteID}, graph.In, func(b kv.Batch, key []byte) error {
		if len(key) == orderOffset {
			return nil
		}
		if pages[key[orderOffset]]++; pages[key[orderOffset]] == 3 {
			return b.Delete(key)
		}
		return nil
	})
}

func TestJobWaitsAtAPageThatAllReplicasLack(t *testing.T) {
	for name, start := range map[string]func(context.Context, *daemon) error{
		"delete": func(ctx context.Context, d *daemon) error {
			_, err := d.graph.DeleteVertex(ctx, &pb.DeleteVertexRequest{Vertex: note(1)})
			return err
		},
		"clear": func(ctx context.Context, d *daemon) error {
			req := &pb.ClearEdgesRequest{Vertex: note(1), Type: "like", Direction: pb.Direction_IN}
			_, err := d.graph.ClearEdges(ctx, req)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				tc := startThreeNodes(t)
				for first := uint64(1); first < 4000; first += 1000 {
					tc.node(0).addLikes(1, first, 1000)
				}
				tc.verifyConsistent()
				tc.damageEverywhere(func(n *clusterNode) int { return deleteOnePage(n, 1) })
				tc.waitForStable()

				slowPoll.UntilSuccess(t, "the job starts", func() error { return start(testCtx(t), tc.node(0)) })
				tc.waitForCondition(health.ReplicaFailed)
				time.Sleep(10 * time.Second)
				tc.node(0).addLikes(2, 1, 100)
				tc.node(0).addLikes(3, 1, 100)

				r, err := tc.node(0).runCheck(t.Context(), &pb.CheckRequest{Repair: true})
				if err != nil || r.GetFaults() > 0 {
					t.Fatalf("repair: %v, %v", r, err)
				}
				slowPoll.UntilSuccess(t, "the job has ended", func() error { return checkIdle(testCtx(t), tc.node(0)) })
				tc.repairUntilHealthy(1, 0)
			})
		})
	}
}

// A replica cannot apply a like if the user's list is unreadable, but the other voter still needs its vote.
func TestReplicaThatCannotApplyKeepsTheQuorum(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startThreeNodes(t)
		tc.node(0).addLikes(1, 1, 10)
		tc.verifyConsistent()
		tc.nodes[1].overwriteList(graph.Vertex{Type: 1, ID: 1}, graph.Out, []byte("not a list"))
		tc.restart(1)
		tc.waitForStable()
		tc.nodes[2].kill()

		tc.node(0).addLikes(2, 1, 1)
		tc.waitForCondition(health.ReplicaFailed)
		for i := range 2 {
			tc.node(i).addLikes(1, 100+uint64(i)*100, 100)
			if got, want := tc.node(i).countLikes(1), 110+uint64(i)*100; got != want {
				t.Errorf("node %d counts %d likes, want %d", i, got, want)
			}
		}

		tc.restart(2)
		tc.waitForStable()
		tc.repairUntilHealthy(1, 210)
	})
}
