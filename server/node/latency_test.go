package node_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/simtest"
)

// startReplicatedNodes is like simCluster.startVoters, but uses the real clock.
func startReplicatedNodes(b *testing.B, configure func(*node.Config)) []feedNode {
	nodes := []feedNode{startFeedNode(b, func(c *node.Config) {
		configure(c)
		c.Cluster.Replication = 3
		c.Host.OnEmpty = func(info node.Info) { go node.InitCluster(b, info) }
	})}
	for range 2 {
		join := nodes[0].Info().PeerAddr
		nodes = append(nodes, startFeedNode(b, func(c *node.Config) { configure(c); c.Cluster.Join = join }))
	}
	for _, n := range nodes {
		if err := n.WaitReady(testContext(b)); err != nil {
			b.Fatal(err)
		}
	}
	return nodes
}

func randomLike() *pb.Edge {
	return &pb.Edge{
		Src: userOf(pb.FormatID(rand.Uint64N(1 << 60))), Type: "like", Dst: noteOf(pb.FormatID(rand.Uint64N(1 << 60))),
	}
}

// wantOneLike returns an error unless the note has exactly one like.
func (n feedNode) wantOneLike(ctx context.Context, note *pb.Vertex, c *pb.Consistency) error {
	resp, err := n.CountEdges(ctx, &pb.CountEdgesRequest{Vertex: note, Type: "liked_by", Consistency: c})
	if err == nil && resp.Count != 1 {
		return fmt.Errorf("%v has %d likes, want 1", note, resp.Count)
	}
	return err
}

// waitCounter counts the log lines of calls that waited for a replica to reach their token.
type waitCounter struct{ calls, waits atomic.Int64 }

func (c *waitCounter) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "slow call") {
		c.calls.Add(1)
		if strings.Contains(string(line), "wait for position") {
			c.waits.Add(1)
		}
	}
	return len(line), nil
}

// The followers of an idle shard learn of a commit tens of milliseconds after the leader.
func TestReadAfterWriteDoesNotWaitForAFollower(t *testing.T) {
	simulate(t, testReadAfterWriteDoesNotWaitForAFollower)
}

func testReadAfterWriteDoesNotWaitForAFollower(t *testing.T, c *simCluster) {
	var counter waitCounter
	nodes := c.startVoters(func(m *simtest.Machine) {
		m.Config.SlowCallThreshold = time.Nanosecond
		m.Config.Host.Logger = slog.New(slog.NewTextHandler(&counter, nil))
	})
	untilSuccess(t, func() error { // A read may wait on a former leader while leaders move.
		counter.calls.Store(0)
		counter.waits.Store(0)
		for i := range 30 {
			like := randomLike()
			resp, err := nodes[i%3].AddEdge(t.Context(), &pb.AddEdgeRequest{Edge: like, ReturnCount: i%2 == 0})
			if err != nil {
				return err
			}
			if i%2 == 0 && resp.GetCount() != 1 {
				return errors.New("the write returned no count")
			}
			if err := nodes[i/2%3].wantOneLike(t.Context(), like.Dst, &pb.Consistency{Token: resp.Token}); err != nil {
				return err
			}
		}

		// The log has every write. It omits a read that takes no time on the fake clock, but that has not waited.
		if calls, waits := counter.calls.Load(), counter.waits.Load(); calls < 30 || waits > 0 {
			return fmt.Errorf("%d of %d calls waited for a replica, want 0 of at least 30", waits, calls)
		}
		return nil
	})
}

// BenchmarkIdleCluster reports the median latency of a like, and of the read that follows it, on three
// nodes that receive ten likes per second. Run it with -benchtime 100x.
func BenchmarkIdleCluster(b *testing.B) {
	nodes := startReplicatedNodes(b, func(c *node.Config) { c.Host.Logger = slog.New(slog.DiscardHandler) })
	time.Sleep(10 * time.Second) // The leaders spread over the nodes.
	samples := map[string][]time.Duration{}
	measure := func(name string, call func() error) {
		start := time.Now()
		if err := call(); err != nil {
			b.Fatal(err)
		}
		samples[name] = append(samples[name], time.Since(start))
	}
	for b.Loop() {
		n := nodes[rand.IntN(len(nodes))]
		for _, c := range []struct{ write, read string }{
			{"like", "token-read"}, {"like", "linearizable-read"}, {"counted-like", "token-read-after-count"},
		} {
			time.Sleep(100 * time.Millisecond)
			like, consistency := randomLike(), &pb.Consistency{}
			measure(c.write, func() error {
				resp, err := n.AddEdge(b.Context(),
					&pb.AddEdgeRequest{Edge: like, ReturnCount: c.write == "counted-like"})
				consistency.Token = resp.GetToken()
				return err
			})
			if c.read == "linearizable-read" {
				consistency = &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}
			}
			measure(c.read, func() error { return n.wantOneLike(b.Context(), like.Dst, consistency) })
		}
	}
	for name, times := range samples {
		slices.Sort(times)
		b.ReportMetric(times[len(times)/2].Seconds()*1000, name+"-ms")
	}
}

// Exactly one node must claim each write, and the hint must let a client compute the slot.
func TestOnlyTheLeaderSendsAWriteHint(t *testing.T) {
	simulate(t, testOnlyTheLeaderSendsAWriteHint)
}

func testOnlyTheLeaderSendsAWriteHint(t *testing.T, c *simCluster) {
	nodes := c.startVoters(nil)
	untilSuccess(t, func() error { // Leaders may move between two calls.
		for range 10 {
			like, hints := randomLike(), 0
			for _, n := range nodes {
				resp, err := n.AddEdge(t.Context(), &pb.AddEdgeRequest{Edge: like})
				if err != nil {
					return err
				}
				if h := resp.Hint; h != nil {
					hints++
					slot := uint32(graph.Mix64(pb.IntID(like.Src.Id)+h.Seed) >> 52)
					if slot < h.FirstSlot || slot > h.LastSlot {
						t.Fatalf("the hint %v does not cover slot %d", h, slot)
					}
				}
			}
			if hints != 1 {
				return fmt.Errorf("%d nodes sent a hint, want 1", hints)
			}
		}
		return nil
	})
}
