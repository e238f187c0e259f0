package e2e

import (
	"context"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/simtest"
)

// Neither Raft nor the state machine of a leader can notice a new leader while it waits for the disk. The node must
// still keep to the staleness bound.
func TestStalledLeaderServesNoStaleReads(t *testing.T) {
	for name, c := range map[string]struct{ blocksCommits, isolated bool }{
		"the state machine waits":  {blocksCommits: true},
		"Raft waits while cut off": {isolated: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				tc := startThreeNodes(t)
				tc.waitForStable()
				leader := tc.leaderOfVertex(graph.Vertex{Type: 2, ID: 1})
				stalled, other := tc.nodes[leader].daemon(), tc.nodes[(leader+1)%3].daemon()
				stalled.addLike(1, 1)
				view := &pb.IncrByRequest{
					Increment: &pb.Increment{Counter: &pb.CounterRef{Vertex: note(1), Metric: "views"}, Delta: 1},
				}
				if _, err := stalled.counters.IncrBy(testCtx(t), view); err != nil {
					t.Fatal(err)
				}

				disk := simulation.Machine(tc.nodes[leader].name)
				disk.SetDiskFault(simtest.DiskFault{Paused: true, BlocksCommits: c.blocksCommits})
				defer disk.SetDiskFault(simtest.DiskFault{})

				// The check makes the state machine write its changes, and the increment makes Raft write its log.
				briefly := func() context.Context {
					ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
					t.Cleanup(cancel)
					return ctx
				}
				_, _ = stalled.runCheck(briefly(), &pb.CheckRequest{})
				_, _ = stalled.counters.IncrBy(briefly(), view)

				if c.isolated {
					tc.isolate(leader)
				}
				other.addLike(2, 1)
				time.Sleep(staleness * 5 / 4)

				resp, err := stalled.graph.CountEdges(briefly(), &pb.CountEdgesRequest{
					Vertex: note(1), Type: "like", Direction: pb.Direction_IN,
				})
				if err != nil && isTransient(err) {
					return
				}
				if err != nil || resp.GetCount() != 2 {
					t.Errorf("got %d likes and the error %v, want 2 likes or a transient error", resp.GetCount(), err)
				}
			})
		})
	}
}
