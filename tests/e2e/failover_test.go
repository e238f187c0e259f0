package e2e

import (
	"context"
	"maps"
	"math/rand"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// edgeToggler repeatedly adds and deletes its own cross-shard edges. It checks that every error is
// retryable, and retries.
type edgeToggler struct {
	id      uint64
	present map[uint64]bool // acknowledged state by edge number
	retries int
}

const toggledEdges = 8 // number of edges that each edgeToggler owns

// edge returns an edge from a user in shard 0 to a note in shard 1.
func (tg *edgeToggler) edge(n uint64) *pb.Edge {
	src := tg.id*1000 + 1
	for shardOf(src) != 0 {
		src++
	}
	dst := n*1000 + 1
	for shardOfNote(dst) != 1 {
		dst++
	}
	return like(src, dst)
}

func (tg *edgeToggler) run(t *testing.T, tc *testCluster, rng *rand.Rand, stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		default:
		}
		n := uint64(rng.Intn(toggledEdges))
		e, add, failed := tg.edge(n), !tg.present[n], 0
		retryOnAnyNode(t, tc, rng, func(ctx context.Context, d *daemon) error {
			changed, err := toggleEdge(ctx, d, e, add)
			switch {
			case err != nil:
				failed++
				if !retryable(err) {
					t.Errorf("not marked as retryable: %v", err)
				}
			case !changed && failed == 0:
				t.Errorf("edge %d of writer %d: the first attempt (add = %v) reported no change", n, tg.id, add)
			}
			return err
		})
		tg.present[n], tg.retries = add, tg.retries+failed
	}
}

func toggleEdge(ctx context.Context, d *daemon, e *pb.Edge, add bool) (changed bool, err error) {
	if add {
		r, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e})
		return r.GetChanged(), err
	}
	r, err := d.graph.DeleteEdge(ctx, &pb.DeleteEdgeRequest{Src: e.Src, Type: e.Type, Dst: e.Dst})
	return r.GetChanged(), err
}

// retryable reports whether docs/reference/errors.md allows retrying an edge write after err.
func retryable(err error) bool {
	if nothingChanged(err) {
		return true
	}
	if reason, _ := reasonOf(err); reason != "" {
		return slices.Contains([]string{"OUTCOME_UNKNOWN", "INVERSE_PENDING", "CONNECTION_LOST"}, reason)
	}
	return slices.Contains([]codes.Code{codes.Unavailable, codes.DeadlineExceeded, codes.Canceled}, status.Code(err))
}

// The leader of the destination shard is repeatedly killed, paused or replaced during edge writes.
// Afterward the forward edges, inverse edges and counts must match the acknowledged writes.
func TestInverseEdgesSurviveLeaderFailures(t *testing.T) {
	stops := testscale.RaiseForLong(20, 200)
	tc := startThreeNodes(t)
	seed := time.Now().UnixNano()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewSource(seed))
	stop := make(chan struct{})
	var wg sync.WaitGroup
	togglers := make([]*edgeToggler, 16)
	for i := range togglers {
		togglers[i] = &edgeToggler{id: uint64(i), present: map[uint64]bool{}}
		r := rand.New(rand.NewSource(rng.Int63()))
		wg.Go(func() { togglers[i].run(t, tc, r, stop) })
	}
	for n := range stops {
		tc.stopLeader(1, n, rng)
	}
	close(stop)
	wg.Wait()
	tc.waitForStable()
	verifyTogglers(tc, togglers)
	tc.verifyConsistent()
}

// stopLeader waits until a shard has a leader, and then kills, pauses or replaces it, depending on
// n.
func (tc *testCluster) stopLeader(shard uint32, n int, rng *rand.Rand) {
	tc.t.Helper()
	var at atomic.Pointer[pb.ClusterShard]
	overview := tc.await("the shard has a leader", func(a *pb.GetClusterResponse) bool {
		for _, s := range a.GetShards() {
			if s.GetId() == shard && !s.GetCatalog() && s.GetLeader() != "" {
				at.Store(s)
				return true
			}
		}
		return false
	})
	s, leader := at.Load(), tc.leaderOfShard(overview, shard)
	switch n % 5 {
	case 0:
		tc.nodes[leader].kill()
		sleepBetween(rng, 100, 800)
		tc.restart(leader)
	case 1: // The leader resumes to find that it was replaced.
		tc.pauseFor(leader, rng, 600, 1500)
	default:
		to := s.GetReplicas()[rng.Intn(len(s.GetReplicas()))].GetReplica()
		_ = tc.transfer(s, to) // This fails if the target is already the leader.
		sleepBetween(rng, 50, 400)
	}
}

// verifyTogglers checks all forward and inverse edges through every node.
func verifyTogglers(tc *testCluster, togglers []*edgeToggler) {
	tc.t.Helper()
	linearizable := &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}
	in, tries := make([]uint64, toggledEdges), 0
	for i := range tc.nodes {
		clear(in)
		for _, tg := range togglers {
			out := uint64(0)
			for n := range uint64(toggledEdges) {
				e := tg.edge(n)
				r, err := retryRead(tc.node(i), tc.node(i).graph.HasEdge,
					&pb.HasEdgeRequest{Src: e.Src, Type: e.Type, Dst: e.Dst, Consistency: linearizable})
				if err != nil || r.GetExists() != tg.present[n] {
					tc.t.Errorf("node %d: edge %d of writer %d: got %v, %v; want %v",
						i, n, tg.id, r.GetExists(), err, tg.present[n])
				}
				if tg.present[n] {
					in[n]++
					out++
				}
			}
			if got := tc.count(i, tg.edge(0).Src, pb.Direction_OUT); got != out {
				tc.t.Errorf("node %d: writer %d likes %d notes, want %d", i, tg.id, got, out)
			}
		}
		for n := range uint64(toggledEdges) {
			if got := tc.count(i, togglers[0].edge(n).Dst, pb.Direction_IN); got != in[n] {
				tc.t.Errorf("node %d: note %d has %d likes, want %d", i, n, got, in[n])
			}
		}
	}
	for _, tg := range togglers {
		tries += tg.retries
	}
	tc.t.Logf("%d requests were retried", tries)
	if tries == 0 {
		tc.t.Error("no request was interrupted by a leader failure")
	}
}

func (tc *testCluster) count(node int, v *pb.Vertex, dir pb.Direction) uint64 {
	tc.t.Helper()
	return tc.node(node).countEdges(v, dir)
}

// The peer port rejects new requests while it drains. Shards that the node still led during that
// time would be unavailable.
func TestShutdownTransfersLeadershipBeforeClosingPeerPort(t *testing.T) {
	simulate(t, testShutdownTransfersLeadershipBeforeClosingPeerPort)
}

func testShutdownTransfersLeadershipBeforeClosingPeerPort(t *testing.T) {
	tc := startThreeNodes(t)
	at := tc.busiestLeader()
	id, n := tc.id(at), tc.nodes[at]
	c, err := grpc.NewClient(n.peer, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(dialNode))
	if err != nil {
		t.Fatal(err)
	}
	// A call whose request is never sent lasts until the port closes its connections.
	stream, err := c.NewStream(testCtx(t), &grpc.StreamDesc{ClientStreams: true},
		peerv1.Cluster_GetReplicas_FullMethodName)
	if err != nil {
		t.Fatal(err)
	}
	// Any response to a later call shows that the node has received the first one.
	_, _ = peerv1.NewClusterClient(c).GetReplicas(testCtx(t), &peerv1.GetReplicasRequest{})
	ended := make(chan error, 1)
	go func() { ended <- stream.RecvMsg(new(peerv1.GetReplicasResponse)) }()
	d := n.markDown()
	d.signal(syscall.SIGTERM)
	tc.await("the other nodes lead all shards", func(a *pb.GetClusterResponse) bool {
		return allHaveLeaders(a) && !slices.Contains(slices.Collect(maps.Values(leaders(a))), id)
	})
	if len(ended) > 0 {
		t.Error("the peer port closed before the leaders had moved")
	}
	d.wantExit(exitOK)
	t.Logf("the long call ended with: %v", <-ended)
	if err := c.Close(); err != nil {
		t.Error(err)
	}
}
