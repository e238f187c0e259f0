package e2e

import (
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

func previewPromotion(t *testing.T, p *clusterNode, lost ...string) (*pb.PromoteRegionResponse, error) {
	return p.daemon().cluster.PromoteRegion(testCtx(t), &pb.PromoteRegionRequest{Lost: lost})
}

func wantPromotionRefused(t *testing.T, p *clusterNode, want string, lost ...string) {
	t.Helper()
	resp, err := p.daemon().cluster.PromoteRegion(testCtx(t), &pb.PromoteRegionRequest{Apply: true, Lost: lost})
	if !hasReason(err, "CLUSTER_OPERATION_REJECTED") || !strings.Contains(err.Error(), want) {
		t.Fatalf("got %v, %v; want a refusal with %q", resp, err, want)
	}
}

// addLikes makes the users from first to last like note 1, and gives the standby the time to receive that.
func addLikes(d *daemon, first, last uint64) {
	for user := first; user <= last; user++ {
		d.addLike(user, 1)
	}
	time.Sleep(time.Second)
}

func (tc *testCluster) wantLikes(want uint64, nodes ...*clusterNode) {
	tc.t.Helper()
	for _, p := range nodes {
		p.daemon().awaitReady()
		if got := p.daemon().countLikes(1); got != want {
			tc.t.Errorf("node %s counts %d likes, want %d", p.name, got, want)
		}
	}
}

func (tc *testCluster) killRegion(region string) {
	for _, p := range tc.nodesIn(region) {
		p.kill()
	}
}

func TestPromotionCopiesNothingAndFailsBack(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startRegions(t, 3)
		east, west := tc.nodesIn("east"), tc.nodesIn("west")
		gateway := tc.addNodeIn("west", "--roles", "gateway", "--join", east[0].peer)
		addLikes(east[0].daemon(), 1, 20)
		before := replicaIDs(tc.overview())

		wantPromotionRefused(t, west[0], "liana cluster switch west")
		wantPromotionRefused(t, east[0], "nothing to recover")
		wantPromotionRefused(t, gateway, "not a storage node")

		lostAt := time.Now()
		tc.killRegion("east")
		preview, err := previewPromotion(t, west[1])
		if err != nil || preview.GetState() != pb.PromoteRegionResponse_PREVIEW || len(preview.GetLostNodes()) != 3 ||
			len(preview.GetShards()) != 5 {
			t.Fatalf("got the preview %v, %v", preview, err)
		}
		for _, s := range preview.GetShards()[:4] {
			if age := lostAt.Sub(time.UnixMicro(s.GetLastChangeTime())); age < 0 || age > 3*time.Second {
				t.Errorf("the last change of shard %d was %v before the loss", s.GetId(), age)
			}
		}

		start := time.Now()
		done := tc.promote(west[1])
		west[0].daemon().addLike(21, 1)
		if elapsed := time.Since(start); elapsed > 15*time.Second {
			t.Errorf("the first write succeeded after %v", elapsed)
		}
		if again := tc.promote(west[2]); again.GetEpoch() != done.GetEpoch() || done.GetUnverifiedShards() != 4 {
			t.Errorf("got %v and then %v, want one epoch and four unverified shards", done, again)
		}

		tc.waitForRegions("west", "east", 0)
		tc.wantLikes(21, append(west, gateway)...)
		for _, id := range replicaIDs(tc.overview()) {
			if !slices.Contains(before, id) {
				t.Errorf("replica %s is a new copy", id)
			}
		}
		tc.await("all shards are verified", func(a *pb.GetClusterResponse) bool {
			return a.GetHealth().GetCheck().GetUnverifiedShards() == 0
		})

		for _, p := range east {
			if err := checkSuperseded(p.relaunch()); err != nil {
				t.Fatal(err)
			}
			tc.forget(p)
			tc.addNodeIn("east", "--join", west[0].peer)
		}
		tc.waitForRegions("west", "east", 3)
		if err := switchRegion(t, west[0].daemon(), "east"); err != nil {
			t.Fatal(err)
		}
		tc.waitForRegions("east", "west", 3)
		tc.wantLikes(21, tc.nodes...)
	})
}
