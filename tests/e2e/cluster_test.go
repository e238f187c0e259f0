package e2e

import (
	"context"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestEveryNodeServesEveryShard(t *testing.T) { simulate(t, testEveryNodeServesEveryShard) }

func testEveryNodeServesEveryShard(t *testing.T) {
	tc := startThreeNodes(t)
	for i := range uint64(60) {
		tc.node(int(i%3)).addLike(i+1, i%7+1)
	}
	for i := range tc.nodes {
		for note := range uint64(7) {
			if got, want := tc.node(i).countLikes(note+1), uint64((60-note+6)/7); got != want {
				t.Errorf("node %d counts %d likes of note %d, want %d", i, got, note+1, want)
			}
		}
		srcs, dsts := make([]uint64, 60), make([]uint64, 60)
		for j := range srcs {
			srcs[j], dsts[j] = uint64(j)+1, uint64(j)%7+1
		}
		resp, err := retryRead(tc.node(i), tc.node(i).graph.HasEdges,
			&pb.HasEdgesRequest{Type: "like", SrcIds: pb.FormatIDs(srcs), DstIds: pb.FormatIDs(dsts),
				Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}})
		if err != nil {
			t.Fatal(err)
		}
		for j, ok := range resp.GetExists() {
			if !ok {
				t.Errorf("node %d does not see edge %d", i, j)
			}
		}
	}
}

func TestShardsFailOver(t *testing.T) { simulate(t, testShardsFailOver) }

func testShardsFailOver(t *testing.T) {
	tc := startThreeNodes(t)
	at := tc.busiestLeader()
	tc.node(at).addLike(1, 1)
	tc.nodes[at].kill()
	start := time.Now()
	other := tc.node((at + 1) % 3)
	for i := range uint64(40) { // Cover all shards.
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		for {
			_, err := other.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(100+i, i+1)})
			if err == nil {
				break
			}
			if ctx.Err() != nil {
				t.Fatalf("no write succeeded within 30s: %v", err)
			}
		}
		cancel()
	}
	t.Logf("all shards accepted writes %v after the kill", time.Since(start))
	tc.restart(at)
	tc.waitForStable()
	if got := tc.node(at).countLikes(1); got != 2 {
		t.Errorf("note 1 has %d likes, want 2", got)
	}
}
