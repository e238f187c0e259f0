package e2e

import (
	"context"
	"math/rand"
	"sync"
	"syscall"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// split splits a shard, retrying on other nodes if the request fails.
func (tc *testCluster) split(shard, at uint32) *pb.SplitShardResponse {
	tc.t.Helper()
	var last *pb.SplitShardResponse
	var err error
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); time.Sleep(200 * time.Millisecond) {
		for _, n := range tc.nodes {
			n.mu.Lock()
			d, up := n.d, n.up
			n.mu.Unlock()
			if !up {
				continue
			}
			if last, err = d.split(shard, at); err == nil {
				return last
			}
		}
	}
	tc.t.Fatalf("cannot split shard %d: %v", shard, err)
	return nil
}

func (d *daemon) split(shard, at uint32) (*pb.SplitShardResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	stream, err := d.cluster.SplitShard(ctx, &pb.SplitShardRequest{Shard: shard, At: at})
	if err != nil {
		return nil, err
	}
	for {
		reply, err := stream.Recv()
		if err != nil || reply.GetDone() {
			return reply, err
		}
	}
}

// Shards are split under load, and one leader is killed during its split. Every acknowledged write
// must be applied exactly once, and the replicas must stay consistent.
func TestShardsAreSplitUnderLoad(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testShardsAreSplitUnderLoad)
}

func testShardsAreSplitUnderLoad(t *testing.T) {
	tc := startThreeNodes(t)
	rng := rand.New(rand.NewSource(time.Now().UnixNano()))
	stop := make(chan struct{})
	var wg sync.WaitGroup
	writers := make([]*sequenceWriter, 6)
	for i := range writers {
		writers[i] = &sequenceWriter{id: uint64(i)}
		r := rand.New(rand.NewSource(rng.Int63()))
		wg.Go(func() { writers[i].run(t, tc, r, stop) })
	}
	awaitWrites := func() {
		for _, w := range writers {
			before := w.done.Load()
			poll.Until(t, "more acknowledged writes", func() bool { return w.done.Load() >= before+3 })
		}
	}
	awaitWrites()
	shards := len(tc.overview().GetShards())
	tc.split(0, 0)
	before := tc.await("every shard has a leader after the split", func(a *pb.GetClusterResponse) bool {
		return len(a.GetShards()) == shards+1 && clustertest.IsStable(a)
	})
	victim := tc.leaderOfShard(before, 1)
	done := make(chan struct{})
	go func() {
		defer close(done)
		tc.split(1, 1500)
	}()
	time.Sleep(time.Duration(rng.Intn(600)) * time.Millisecond)
	tc.nodes[victim].kill()
	awaitWrites()
	tc.restart(victim)
	<-done
	tc.split(1, 1500)                              // Repeating a split has no effect.
	tc.split(uint32(len(before.GetShards())-1), 0) // Split a child shard.
	awaitWrites()
	close(stop)
	wg.Wait()
	tc.waitForStable()
	if n := len(tc.overview().GetShards()); n != len(before.GetShards())+2 {
		t.Errorf("got %d shards including the catalog, want two more than %d", n, len(before.GetShards()))
	}
	verifySequenceWriters(tc, writers)
	tc.verifyConsistent()
	for i := range tc.nodes { // The result must survive restarts.
		tc.nodes[i].kill()
		tc.restart(i)
		tc.waitForStable()
	}
	verifySequenceWriters(tc, writers)
	tc.verifyConsistent()
}

// kill sends SIGKILL and waits for the process to exit.
func (n *clusterNode) kill() {
	d := n.markDown()
	d.signal(syscall.SIGKILL)
	d.wait()
}

// leaderOfShard returns the index of the node that leads a shard.
func (tc *testCluster) leaderOfShard(a *pb.GetClusterResponse, shard uint32) int {
	tc.t.Helper()
	for _, s := range a.GetShards() {
		for i := range tc.nodes {
			if s.GetId() == shard && !s.GetCatalog() && tc.id(i) == s.GetLeader() {
				return i
			}
		}
	}
	tc.t.Fatalf("shard %d has no leader", shard)
	return 0
}
