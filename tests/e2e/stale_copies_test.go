package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// listLikers returns the number of likes of a note on one page, as a read with the given options sees them.
func (d *daemon) listLikers(c *pb.Consistency, id uint64) (int, error) {
	ctx, cancel := context.WithTimeout(d.t.Context(), 2*time.Second)
	defer cancel()

	resp, err := d.graph.ListEdges(ctx, &pb.ListEdgesRequest{
		Vertex:      note(id),
		Type:        "like",
		Direction:   pb.Direction_IN,
		PageSize:    onePage,
		Consistency: c,
	})
	return len(resp.GetEdges()), err
}

// A new replica replays the history of its shard, and soon satisfies an old token. It must not present that
// history as the current state, even if it is the last copy and has restarted.
func TestNewReplicaDoesNotServeHistory(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const likes = 1000
		tc := startOneShard(t, "")
		voters := slices.Clone(tc.nodes)
		gateway := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway").daemon()
		token := tc.node(0).likeInSession("", 1, 1)
		for id := range uint64(likes) {
			tc.node(0).addLike(id, 7)
		}

		// The links to the joining node are slow, so that the voters can be killed while it replays the log.
		for _, n := range voters {
			tc.proxy.set(n.name, fmt.Sprint(len(tc.nodes)), linkFault{delay: 200 * time.Millisecond})
		}
		joiner := tc.join()
		applied := func() (index int) {
			_, text, _ := strings.Cut(joiner.daemon().get("/metrics"), `liana_shard_applied_index{shard="0"}`)
			_, _ = fmt.Sscan(text, &index) // The metric is missing until the replica exists.
			return index
		}
		slowPoll.Until(t, "the new replica has some likes", func() bool { return applied() > likes/4 })

		for _, n := range voters {
			n.kill()
		}

		wantRefusal := func(when string) {
			t.Helper()
			time.Sleep(10 * time.Second)
			session := &pb.Consistency{Token: token, MaxStalenessMs: 86_400_000}
			if got, err := gateway.listLikers(session, 7); !isTransient(err) {
				t.Errorf("%s: got %d of %d likes and the error %v, want a retryable error", when, got, likes, err)
			}
		}
		wantRefusal("without a leader")

		joiner.stop()
		joiner.launch("--peer-addr", joiner.peer) // It prints no startup line without the catalog.
		wantRefusal("after a restart")
	})
}

// A gateway that only reads does not know the leader, and a follower that is cut off from it cannot name it.
func TestSessionReadsPreferFreshCopies(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startOneShard(t, "")
		gateway := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway").daemon()
		leader := tc.leaderOfShard(tc.overview(), 0)
		token := tc.node(leader).likeInSession("", 1, 1)
		time.Sleep(staleness)

		stale := (leader + 1) % 3
		tc.partition(stale, leader)
		tc.partition(stale, (leader+2)%3)
		tc.node(leader).addLike(2, 7)
		time.Sleep(5 * time.Second)

		for i := range 600 {
			if got, err := gateway.listLikers(&pb.Consistency{Token: token}, 7); err != nil || got != 1 {
				t.Fatalf("read %d: got %d likes and the error %v, want 1 like", i, got, err)
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

// A voter that is cut off from the others satisfies an old token. While the shard elects a leader, it is the only
// replica that could respond, but it lacks a like from long ago.
func TestTokenDoesNotAdmitOlderData(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startOneShard(t, "")
		gateway := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway").daemon()
		leader := tc.leaderOfShard(tc.overview(), 0)
		token := tc.node(leader).likeInSession("", 1, 1)
		time.Sleep(staleness)

		stale := (leader + 1) % 3
		tc.partition(stale, leader)
		tc.partition(stale, (leader+2)%3)
		tc.node(leader).addLike(2, 7)
		time.Sleep(30 * time.Second)
		tc.nodes[leader].stop()
		time.Sleep(5 * time.Second)

		for _, d := range []*daemon{gateway, tc.node(stale)} {
			for _, c := range []*pb.Consistency{nil, {Token: token}, {Token: token, MaxStalenessMs: 2000}} {
				if got, err := d.listLikers(c, 7); !isTransient(err) {
					t.Errorf("%v: got %d likes and the error %v, want a retryable error", c, got, err)
				}
			}
			if _, err := d.listLikers(&pb.Consistency{Token: token, MaxStalenessMs: 600_000}, 7); err != nil {
				t.Errorf("a read that accepts older data: %v", err)
			}
		}

		tc.nodes[leader].restart()
		poll.UntilSuccess(t, "token reads work again", func() error {
			got, err := gateway.listLikers(&pb.Consistency{Token: token}, 7)
			if err == nil && got != 1 {
				t.Fatalf("got %d likes, want 1", got)
			}
			return err
		})
	})
}
