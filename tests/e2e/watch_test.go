package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// edgeCopy is a copy of all likes and their times, built from a change stream.
type edgeCopy struct {
	mu    sync.Mutex
	edges map[string]int64
	token string
}

func (c *edgeCopy) put(kind, edge string, at int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, present := c.edges[edge]
	switch kind {
	case "EDGE_ADDED":
		if present {
			return fmt.Errorf("%s is added twice", edge)
		}
		c.edges[edge] = at
	case "EDGE_DELETED":
		if !present {
			return fmt.Errorf("%s is deleted twice", edge)
		}
		delete(c.edges, edge)
	}
	return nil
}

func (c *edgeCopy) equals(want map[string]int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return fmt.Sprint(c.edges) == fmt.Sprint(want)
}

// watch applies changes until ctx is done, resuming on each node in turn.
func (c *edgeCopy) watch(ctx context.Context, tc *testCluster) error {
	for i := 0; ctx.Err() == nil; i++ {
		n := tc.nodes[i%len(tc.nodes)]
		n.mu.Lock()
		d, up := n.d, n.up
		n.mu.Unlock()
		if !up {
			continue
		}
		c.mu.Lock()
		req := &pb.WatchRequest{
			ResumeToken: c.token, Start: pb.WatchStart_WATCH_START_OLDEST, EdgeTypes: []string{"like"},
			HeartbeatMs: 200,
		}
		c.mu.Unlock()
		// Each round gets more time, so that a busy machine also makes progress.
		short, cancel := context.WithTimeout(ctx, time.Duration(1+i/len(tc.nodes))*time.Second)
		var err error
		if stream, watchErr := d.changes.Watch(short, req); watchErr == nil {
			err = c.drain(stream)
		}
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}

// drain applies changes until the stream ends. Stream errors are expected and ignored.
func (c *edgeCopy) drain(stream grpc.ServerStreamingClient[pb.WatchResponse]) error {
	for {
		m, err := stream.Recv()
		if err != nil {
			return nil
		}
		for _, x := range m.Changes {
			err := c.put(x.Kind.String(), edgeText(pb.IntID(x.Edge.Src.Id), pb.IntID(x.Edge.Dst.Id)), x.Edge.Time)
			if err != nil {
				return err
			}
		}
		if m.ResumeToken == "" {
			return errors.New("got a partial batch without a resume token; the test's batches must fit in one message")
		}
		c.mu.Lock()
		c.token = m.ResumeToken
		c.mu.Unlock()
	}
}

func edgeText(src, dst uint64) string { return fmt.Sprintf("user:%d note:%d", src, dst) }

// likeWriter adds and deletes the likes of its own users and tracks the expected result.
type likeWriter struct {
	base uint64
	want map[string]int64
}

func (w *likeWriter) run(tc *testCluster, rng *rand.Rand, stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		default:
		}
		src, dst := w.base+uint64(rng.Intn(50)), uint64(1+rng.Intn(20))
		m := &pb.Mutation{
			Op: pb.MutationOp_ADD, Type: "like", SrcId: pb.FormatID(src), DstId: pb.FormatID(dst),
			Time: int64(1 + rng.Intn(1000)),
		}
		if _, present := w.want[edgeText(src, dst)]; present {
			m.Op, m.Time = pb.MutationOp_DELETE, 0
			delete(w.want, edgeText(src, dst))
		} else {
			w.want[edgeText(src, dst)] = m.Time
		}
		if !tc.mutate(rng, m) {
			return
		}
	}
}

func injectWatchFaults(t *testing.T, tc *testCluster, env *redisFaultEnv, rng *rand.Rand) {
	// The Raft logs are truncated while a node is down, so it has to catch up from snapshots.
	victim := tc.busiestLeader()
	tc.nodes[victim].kill()
	tc.fillLogs(t, rng)
	tc.restart(victim)
	poll.Until(t, "the restarted node applies a snapshot", func() bool {
		return tc.node(victim).shardsWithSnapshots() > 0
	})
	killRedis(env, rng)
	tc.split(0, 0)
	dropReplies(env, rng)
	drainAndReactivate(tc, rng)
	tc.split(0, 0)
	partitionNodeFromRedis(env, rng)
}

// A watch that switches nodes and the Redis sink must both deliver every change exactly once across
// crashes, snapshots, moves, splits and Redis faults.
func TestWatchAndSinkDeliverEveryChangeOnce(t *testing.T) {
	server := redistest.Start(t)
	file := testenv.WriteFile(t, "sink.yaml",
		"sink:\n  redis:\n    addrs: "+server.Addr+"\nstorage:\n  raft_log_bytes: 1048576\n")
	tc := startCluster(t, 4, "--config", file)
	ctx, cancel := context.WithCancel(context.Background())
	var watching, writing sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	c := &edgeCopy{edges: map[string]int64{}}
	watching.Go(func() {
		if err := c.watch(ctx, tc); err != nil {
			t.Error(err)
		}
	})
	seed := time.Now().UnixNano()
	t.Logf("seed %d", seed)
	rng, stop := rand.New(rand.NewSource(seed)), make(chan struct{})
	likers := make([]*likeWriter, 4)
	for i := range likers {
		likers[i] = &likeWriter{base: uint64(1000 * (i + 1)), want: map[string]int64{}}
		r := rand.New(rand.NewSource(rng.Int63()))
		writing.Go(func() { likers[i].run(tc, r, stop) })
	}
	env := &redisFaultEnv{nodes: tc, servers: []*redistest.Server{server}}
	injectWatchFaults(t, tc, env, rng)
	if testscale.Long() {
		for range 40 {
			all := redisNemeses()[:8] // Exclude eviction, which would delete the streams.
			all[rng.Intn(len(all))].inject(env, rng)
			tc.injectFaults(rng, time.Now().Add(3*time.Second))
		}
	}
	close(stop)
	writing.Wait()
	want := map[string]int64{}
	for _, w := range likers {
		maps.Copy(want, w.want)
	}
	if t.Failed() || len(want) == 0 {
		t.Fatalf("unexpected number of likes: %d", len(want))
	}
	for deadline := time.Now().Add(2 * time.Minute); !c.equals(want); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("the watch has %d edges, want %d", len(c.edges), len(want))
		}
	}
	client := server.NewClient()
	defer client.Close()
	consumer := sinktest.NewStreamConsumer(client, "liana:changes")
	consumer.PollUntil(t, consumer.Poll, func(got *sinktest.Copy) error {
		likes := map[string]int64{}
		for key, edge := range got.Edges {
			if key.Type == "like" {
				likes[key.Src+" "+key.Dst] = edge.Time
			}
		}
		if !maps.Equal(likes, want) || got.Kinds["GAP"] > 0 {
			return fmt.Errorf("the streams have %d likes, want %d and no gap", len(likes), len(want))
		}
		return got.Err()
	})
	if consumer.Duplicates > 0 && !testscale.Long() { // Only the long run deletes streams.
		t.Errorf("the streams have %d duplicates", consumer.Duplicates)
	}
}

// shardsWithSnapshots returns the number of local replicas that have applied a snapshot.
func (d *daemon) shardsWithSnapshots() (n int) {
	for line := range strings.Lines(d.get("/metrics")) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		if strings.HasPrefix(name, "liana_shard_snapshots_applied_total{") && value != "0" {
			n++
		}
	}
	return n
}

// fillLogs writes more than 1 MiB to the Raft log of every shard.
func (tc *testCluster) fillLogs(t *testing.T, rng *rand.Rand) {
	props := map[string]string{"p": strings.Repeat("x", 1000)}
	for from := uint64(1); from < 12_000; from += 1000 {
		var ms []*pb.Mutation
		for i := range uint64(1000) {
			ms = append(ms, &pb.Mutation{
				Op: pb.MutationOp_ADD, Type: "favorite", SrcId: pb.FormatID(from + i), DstId: pb.FormatID(1 + i),
				Time: 1, Properties: props,
			})
		}
		if !tc.mutate(rng, ms...) {
			t.Fatal("no node accepted the write")
		}
	}
}

// mutate retries idempotent mutations on random nodes and reports whether they succeeded.
func (tc *testCluster) mutate(rng *rand.Rand, ms ...*pb.Mutation) bool {
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); {
		n := tc.nodes[rng.Intn(len(tc.nodes))]
		n.mu.Lock()
		d, up := n.d, n.up
		n.mu.Unlock()
		if !up {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		res, err := d.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: ms, Allow1970: true})
		cancel()
		if err == nil && len(res.GetErrors()) == 0 {
			return true
		}
	}
	tc.t.Error("no node accepted the write")
	return false
}
