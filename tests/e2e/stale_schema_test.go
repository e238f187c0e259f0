package e2e

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// staleSchema returns a schema with the given edge types and metrics, which are numbered in that order.
func staleSchema(names ...string) string {
	var metrics, edges []string
	for _, name := range names {
		metrics, edges = append(metrics, "{name: "+name+"}"), append(edges, "{name: "+name+", from: user, to: note}")
	}
	return fmt.Sprintf("{vertices: [{name: user}, {name: note, metrics: [%s]}], edges: [%s]}",
		strings.Join(metrics, ","), strings.Join(edges, ","))
}

// A gateway is paused while the name "like" moves to another type. The requests that wait for it
// must not reach the type that had the name.
func TestPausedGatewayUsesCurrentNames(t *testing.T) {
	testenv.Integration(t)
	cli := buildProgram(t, "liana")
	run := func(t *testing.T, d *daemon, args ...string) {
		out, err := exec.Command(cli, append([]string{"--addr", d.info["grpc"]}, args...)...).CombinedOutput()
		if err != nil {
			t.Fatalf("liana %v: %v: %s", args, err, out)
		}
	}

	redis := redistest.Start(t).Addr
	tc := startClusterWithReplication(t, 1, 1, "--redis", redis, "--schema",
		testenv.WriteFile(t, "schema.yaml", staleSchema("like")))
	storage, gateway := tc.node(0), tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway").daemon()
	gateway.addLike(1, 1)
	run(t, gateway, "counter", "incr", "note:1", "like")
	poll.Until(t, "the like to be readable", func() bool {
		resp, _ := gateway.graph.CountEdges(testCtx(t), &pb.CountEdgesRequest{Vertex: user(1), Type: "like"})
		return resp.GetCount() == 1
	})
	gateway.pause()

	// The change leaves one edge and a counter of 1 in "old", and nothing in "like".
	for _, schema := range []string{staleSchema("old, renamed_from: like"), staleSchema("old", "like")} {
		run(t, storage, "schema", "put", testenv.WriteFile(t, "schema.yaml", schema))
	}
	time.Sleep(staleness) // Until then, the cache may return the data that it has.

	likes := sendToPausedGateway(t, gateway)
	for edgeType, want := range map[string]uint64{"old": 0, "like": likes} {
		req := linearizableCount(edgeType)
		req.Vertex = user(2)
		if got, err := retryRead(storage, storage.graph.CountEdges, req); err != nil || got.GetCount() != want {
			t.Errorf("%s has %d of the new edges (error: %v), want %d", edgeType, got.GetCount(), err, want)
		}
	}
	got, err := dialRESP(t, storage.info["resp"]).do("HGET", "note:2", "old")
	if err != nil || got.kind != '_' {
		t.Errorf("the metric old has the increments of like: %v, %v", got, err)
	}
}

// sendToPausedGateway starts reads and writes of "like" on all protocols, and resumes the gateway. It
// returns the number of edges that it has added for user 2.
func sendToPausedGateway(t *testing.T, gateway *daemon) (likes uint64) {
	ctx := testCtx(t)
	var started, done sync.WaitGroup
	send := func(call func() error) {
		started.Add(1)
		done.Go(func() {
			started.Done()
			err := call()
			for isTransient(err) && ctx.Err() == nil {
				time.Sleep(retryInterval)
				err = call()
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	for range 5 {
		for _, conn := range []grpc.ClientConnInterface{
			gateway.conn, jsonConn{gateway.conn, "http://" + gateway.info["http"]},
		} {
			likes += 2
			graph, single, batched := pb.NewGraphClient(conn), likes, likes+1
			send(func() error {
				_, err := graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(2, single)})
				return err
			})
			send(func() error { return likeInBatch(ctx, graph, batched) })
			send(func() error {
				resp, err := graph.CountEdges(ctx, &pb.CountEdgesRequest{Vertex: user(1), Type: "like"})
				if resp.GetCount() != 0 {
					err = fmt.Errorf("a read of like returned the edge of old")
				}
				return err
			})
		}
		send(func() error {
			_, err := respCommands(ctx, gateway, []string{"HINCRBY", "note:2", "like", "1"})
			return err
		})
		send(func() error {
			replies, err := respCommands(ctx, gateway, []string{"HGET", "note:1", "like"})
			if err == nil && replies[0].kind != '_' {
				err = fmt.Errorf("a read of the metric like returned %v", replies[0])
			}
			return err
		})
	}
	started.Wait()
	// This request times out, which gives the others time to reach the gateway's sockets.
	_, _ = (&http.Client{Timeout: 200 * time.Millisecond}).Get("http://" + gateway.info["http"])
	gateway.signal(syscall.SIGCONT)
	done.Wait()
	return likes
}

func likeInBatch(ctx context.Context, graph pb.GraphClient, dst uint64) error {
	resp, err := graph.MutateEdges(ctx, &pb.MutateEdgesRequest{
		Mutations: []*pb.Mutation{{Op: pb.MutationOp_ADD, Type: "like", SrcId: "2", DstId: pb.FormatID(dst)}},
	})
	if failed := resp.GetErrors(); len(failed) > 0 {
		return fmt.Errorf("%w: %v", errTransient, failed)
	}
	return err
}
