package e2e

import (
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// wantTotalLikes waits as long as totals may be old, and then checks them on each node.
func wantTotalLikes(t *testing.T, want int64, nodes ...*clusterNode) {
	t.Helper()
	time.Sleep(10 * time.Second)
	for _, n := range nodes {
		resp, err := n.daemon().graph.GetTotals(testCtx(t), new(pb.GetTotalsRequest))
		if err != nil || resp.GetEdges()[0].GetCount() != want {
			t.Fatalf("node %s: got %v and the error %v, want %d likes", n.name, resp, err, want)
		}
	}
}

func TestTotalsSurviveFailoverAndPromotion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc, _ := startStandbyReaders(t, 3)
		east, west := tc.nodesIn("east"), tc.nodesIn("west")
		wantTotalLikes(t, 2*feedNotes, tc.nodes...)
		for _, n := range west {
			if reads := n.daemon().crossRegionReads(); reads != 0 {
				t.Errorf("node %s has sent %d reads to the other region", n.name, reads)
			}
		}

		tc.split(0, 500)
		addLikes(east[0].daemon(), 11, 20)
		east[0].kill()
		wantTotalLikes(t, 2*feedNotes+10, tc.nodes[1:]...)

		// The standby receives neither these likes nor the rest of the primary's history.
		tc.setRegionLinks(linkFault{blocked: true})
		addLikes(east[1].daemon(), 21, 30)
		wantTotalLikes(t, 2*feedNotes+20, east[1:]...)

		tc.promote(west[0])
		addLikes(west[0].daemon(), 31, 35)
		wantTotalLikes(t, 2*feedNotes+15, west...)
	})
}
