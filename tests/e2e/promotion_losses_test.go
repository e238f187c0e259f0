package e2e

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/node/recovery"
	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv"
)

// lostJobs returns the jobs that `lianad recover changes` prints, such as "JOB_LOST DELETE note:7".
func lostJobs(t *testing.T, n *clusterNode) (jobs []string) {
	t.Helper()
	out, err := n.recoverCommandOn(node.Host{Dial: dialNode}, "changes")
	if err != nil {
		t.Fatal(err)
	}

	for line := range strings.Lines(out) {
		var e recovery.JobEvent
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		if e.Kind == recovery.JobLost || e.Kind == recovery.JobPartlyLost {
			jobs = append(jobs, strings.TrimSpace(fmt.Sprintln(e.Kind, e.Operation, e.Vertex, e.Type, e.Direction)))
		}
	}
	return jobs
}

func TestLostChangesNameLostJobs(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startRegions(t, 3)
		east, west := tc.nodesIn("east"), tc.nodesIn("west")
		d := east[0].daemon()

		// The notes are on shards whose links stay fast. Their likes come from all shards.
		const slow = 2
		like, _ := graph.DefaultSchema().EdgeType("like")
		var notes []uint64
		for id := uint64(1); len(notes) < 6; id++ {
			if tc.leaderOfVertex(graph.Vertex{Type: like.To, ID: id}) != slow {
				notes = append(notes, id)
				for user := range uint64(20) {
					d.addLike(user+1, id)
				}
			}
		}

		run := func(operation string, id uint64) string {
			t.Helper()
			var err error
			description := fmt.Sprint(operation, " note:", id)
			ctx := testCtx(t)
			switch operation {
			case "DELETE":
				_, err = d.graph.DeleteVertex(ctx, &pb.DeleteVertexRequest{Vertex: note(id)})
			case "HIDE":
				_, err = d.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertex: note(id)})
			case "UNHIDE":
				_, err = d.graph.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: note(id)})
			case "CLEAR":
				req := &pb.ClearEdgesRequest{Vertex: note(id), Type: "like", Direction: pb.Direction_IN}
				_, err = d.graph.ClearEdges(ctx, req)
				description += " like IN"
			}
			if err != nil {
				t.Fatal(err)
			}

			poll.Until(t, description+" has ended", func() bool {
				job := d.job(id)
				settled := []pb.VertexState{pb.VertexState_VERTEX_ACTIVE, pb.VertexState_VERTEX_HIDDEN}
				return slices.Contains(settled, job.GetState()) && !job.GetClearing()
			})
			return description
		}

		// These jobs reach the standby.
		run("DELETE", notes[0])
		run("HIDE", notes[2])
		time.Sleep(5 * time.Second)

		// The standby gets the start and the end of this job, but not all its changes.
		for _, n := range west {
			tc.proxy.set(east[slow].name, n.name, linkFault{delay: 3 * time.Second})
		}
		want := []string{"JOB_PARTLY_LOST " + run("DELETE", notes[1])}
		time.Sleep(4 * regionDelay)

		// It gets nothing of these.
		tc.setRegionLinks(linkFault{blocked: true})
		for i, operation := range []string{"UNHIDE", "HIDE", "CLEAR", "DELETE"} {
			want = append(want, "JOB_LOST "+run(operation, notes[i+2]))
		}

		tc.killRegion("east")
		tc.promote(west[0])
		tc.connectRegions()
		if state := west[0].daemon().job(notes[1]).GetState(); state != pb.VertexState_VERTEX_ACTIVE {
			t.Errorf("the deletion that had ended has the state %v after the promotion", state)
		}

		for _, n := range east {
			if got := lostJobs(t, n); !slices.Equal(got, want) {
				t.Errorf("node %s prints the jobs %q, want %q", n.name, got, want)
			}
		}
	})
}

// The old primary is only cut off, and keeps publishing likes that the promotion loses.
func TestSinkContinuesAfterAPromotion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		broker := sinktest.StartSimulated(t, simulation.Network)
		tc := startRegions(t, 3, "--config", testenv.WriteFile(t, "liana.yaml", broker.Config()))
		east, west := tc.nodesIn("east"), tc.nodesIn("west")
		addLikes(east[0].daemon(), 1, 10)

		tc.setRegionLinks(linkFault{blocked: true})
		addLikes(east[0].daemon(), 11, 20)

		// wantCopy waits for the number of likes in a consumer's copy, and of those announced, including lost ones.
		wantCopy := func(wantLikes, wantAnnounced int) {
			t.Helper()
			broker.Replay(t, func(c *sinktest.Copy) error {
				likes, announced := c.Count("like", "note:1"), c.Causes["APPLICATION"]
				if likes != wantLikes || announced != wantAnnounced {
					return fmt.Errorf("the copy has %d likes and %d were announced, want %d and %d",
						likes, announced, wantLikes, wantAnnounced)
				}
				return c.Err()
			})
		}
		wantCopy(20, 20)
		time.Sleep(3 * time.Second) // Without current checkpoints, the last events would be announced again.

		// These likes exist before the promoted region reaches the broker.
		broker.SetDown(true)
		tc.promote(west[0])
		addLikes(west[0].daemon(), 101, 130)
		broker.SetDown(false)
		wantCopy(40, 50)

		addLikes(east[0].daemon(), 21, 30)
		addLikes(west[0].daemon(), 131, 140)
		wantCopy(50, 60)
	})
}
