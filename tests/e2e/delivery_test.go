package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// deliveryFaults is the number of calls of disturbDeliveries that are in effect.
var deliveryFaults atomic.Int32

// disturbDeliveries makes simulated nodes reorder, repeat and lose deliveries and their results.
func disturbDeliveries() (stop func()) {
	deliveryFaults.Add(1)
	return func() { deliveryFaults.Add(-1) }
}

type unreliableRemote struct{ replica.Remote }

func newUnreliableRemote(r replica.Remote) replica.Remote { return unreliableRemote{r} }

func (r unreliableRemote) Deliver(ctx context.Context, to uint32, cmd []byte) (result []byte, err error) {
	if isStalled(cmd) {
		return nil, fmt.Errorf("the test stalls the repair: %w", kv.ErrOutcomeUnknown)
	}
	if deliveryFaults.Load() == 0 {
		return r.Remote.Deliver(ctx, to, cmd)
	}
	_ = wait.Sleep(ctx, 100*time.Millisecond) // A sender pipelines deliveries if the network is steadily slow.
	maybeDelay := func() {
		if rand.N(3) == 0 {
			_ = wait.Sleep(ctx, rand.N(200*time.Millisecond)) // Half of these exceed the receiver's timeout.
		}
	}
	attempts, lost := 1, false
	switch rand.N(20) {
	case 0:
		attempts, lost = 0, true
	case 1:
		lost = true
	case 2:
		attempts = 2
	}
	for range attempts {
		maybeDelay()
		result, err = r.Remote.Deliver(ctx, to, cmd)
	}
	maybeDelay()
	if lost {
		return nil, fmt.Errorf("the test lost a delivery or its result: %w", kv.ErrOutcomeUnknown)
	}
	return result, err
}

// sumSamples adds up the samples of all nodes whose lines in /metrics start with prefix.
func (tc *testCluster) sumSamples(prefix string) (sum float64) {
	tc.t.Helper()
	for i := range tc.nodes {
		for line := range strings.Lines(tc.node(i).get("/metrics")) {
			if !strings.HasPrefix(line, prefix) {
				continue
			}
			fields := strings.Fields(line)
			value, err := strconv.ParseFloat(fields[len(fields)-1], 64)
			if err != nil {
				tc.t.Fatal(err)
			}
			sum += value
		}
	}
	return sum
}

// A crossShardNote is a note whose shard has another leader than the shard of its likers.
type crossShardNote struct {
	*testCluster
	id               uint64
	userShard        uint32
	sender, receiver int // the nodes that lead the two shards
	lastUser         uint64
}

func startCrossShardNote(t *testing.T) *crossShardNote {
	n := &crossShardNote{testCluster: startThreeNodes(t)}
	time.Sleep(30 * time.Second) // Let the leaders settle.
	leaderOf := map[uint32]int{}
	for shard, id := range leaders(n.overview()) {
		for i := range n.nodes {
			if n.testCluster.id(i) == id {
				leaderOf[shard] = i
			}
		}
	}
	n.sender = leaderOf[n.userShard]
	for n.id = 1; n.id < graph.NumSlots; n.id++ {
		n.receiver = leaderOf[shardOfNote(n.id)]
		if n.receiver != n.sender {
			return n
		}
	}
	t.Fatal("one node leads all shards")
	return nil
}

// newLike returns a like of the note by a new user of a shard.
func (n *crossShardNote) newLike(shard uint32) *pb.Edge {
	n.lastUser++
	for shardOfVertex(1, n.lastUser) != shard {
		n.lastUser++
	}
	return like(n.lastUser, n.id)
}

// addCountedLikes adds 50 likes per second at random times, and returns their latencies in the order of their
// starts. Each count must include its own like and all that were acknowledged before it started.
func (n *crossShardNote) addCountedLikes(likes int) []time.Duration {
	var started, acked atomic.Uint64
	var calls sync.WaitGroup
	latencies := make([]time.Duration, likes)
	rng := rand.New(rand.NewPCG(1, 2))
	for i := range likes {
		time.Sleep(time.Duration(rng.ExpFloat64() * float64(time.Second/50)))
		req := &pb.AddEdgeRequest{Edge: n.newLike(n.userShard), ReturnCount: true}
		calls.Go(func() {
			start, before := time.Now(), acked.Load()
			started.Add(1)
			resp, err := n.node(n.sender).graph.AddEdge(testCtx(n.t), req)
			latencies[i] = time.Since(start)
			if err != nil || resp.GetCount() <= before || resp.GetCount() > started.Load() {
				n.t.Errorf("got %v and error %v, want a count from %d to %d", resp, err, before+1, started.Load())
			}
			acked.Add(1)
		})
	}
	calls.Wait()
	return latencies
}

// The two commits and the delivery take one round trip each. Nothing else may take another.
func TestCountedLikeAcrossShardsTakesThreeRoundTrips(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const roundTrip = 100 * time.Millisecond
		n := startCrossShardNote(t)
		for _, from := range n.nodes {
			for _, to := range n.nodes {
				n.proxy.set(from.name, to.name, linkFault{delay: roundTrip / 2})
			}
		}
		latencies := n.addCountedLikes(450)[250:] // The nodes need a few seconds to measure the new delay.
		slices.Sort(latencies)
		percentile := func(p int) float64 { return float64(latencies[len(latencies)*p/100]) / float64(roundTrip) }
		t.Logf("round trips: p50 %.2f, p90 %.2f, p99 %.2f", percentile(50), percentile(90), percentile(99))
		if got := percentile(90); got > 3.5 {
			t.Errorf("the 90th percentile is %.2f round trips, want at most 3.5", got)
		}
	})
}

func TestCountsAreCorrectDespiteUnreliableDeliveries(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const likes = 400
		n := startCrossShardNote(t)
		defer disturbDeliveries()()
		n.addCountedLikes(likes)
		if got := n.node(n.receiver).countLikes(n.id); got != likes {
			t.Errorf("the note has %d likes, want %d", got, likes)
		}
		if n.sumSamples("liana_shard_early_deliveries_total") == 0 {
			t.Error("no delivery arrived out of order")
		}
	})
}

// The token of a write that changed nothing does not cover the session's later likes of the same note.
func TestCountOfUnchangedEdgeCoversSession(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n := startCrossShardNote(t)
		add := func(node int, edge *pb.Edge, token string) *pb.AddEdgeResponse {
			req := &pb.AddEdgeRequest{Edge: edge, Token: token, ReturnCount: true}
			resp, err := n.node(node).graph.AddEdge(testCtx(t), req)
			if err != nil {
				t.Fatal(err)
			}
			return resp
		}
		first := n.newLike(n.userShard)
		add(n.sender, first, "")
		time.Sleep(time.Second)
		// The sender's follower of the note's shard gets the second like late.
		n.proxy.set(n.nodes[n.receiver].name, n.nodes[n.sender].name, linkFault{delay: 100 * time.Millisecond})
		token := add(n.receiver, n.newLike(shardOfNote(n.id)), "").GetToken()
		if resp := add(n.sender, first, token); resp.GetChanged() || resp.GetCount() != 2 {
			t.Errorf("repeating the first like returned %v, want no change and a count of 2", resp)
		}
	})
}
