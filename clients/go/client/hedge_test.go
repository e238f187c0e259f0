package client

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/lianadb/liana/proto/callmux"
	"github.com/lianadb/liana/proto/clocktest"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// delayFunc returns how long a node takes for a request, and the error with which it then fails.
type delayFunc func(node int, request string) (time.Duration, error)

type delayedNode struct {
	pb.UnimplementedGraphServer
	index    int
	delay    delayFunc
	requests *atomic.Int64
}

func (n delayedNode) HasEdge(ctx context.Context, req *pb.HasEdgeRequest) (*pb.HasEdgeResponse, error) {
	n.requests.Add(1)
	delay, failure := n.delay(n.index, req.Type)
	if err := sleep(ctx, delay); err != nil {
		return nil, err
	}
	return &pb.HasEdgeResponse{Token: req.Type}, failure
}

const testReads = 2000

// readFromSixNodes makes 100 reads per second on a fake clock. It counts the reads that took more than
// 150 ms, and the extra requests.
func readFromSixNodes(t *testing.T, cfg Config, delay delayFunc) (slowReads, hedges int64) {
	var slow, requests atomic.Int64
	clocktest.Run(t, func(t *testing.T) {
		defer time.Sleep(time.Minute) // gRPC closes connections in the background.
		listeners := map[string]*bufconn.Listener{}
		for i := range 6 {
			srv, mux := grpc.NewServer(), callmux.NewServer(callmux.ServerConfig{})
			n := delayedNode{index: i, delay: delay, requests: &requests}
			pb.RegisterGraphServer(srv, n)
			pb.RegisterGraphServer(mux, n)
			pb.RegisterMultiplexerServer(srv, mux)
			addr, listener := fmt.Sprint("127.0.0.1:", i+1), bufconn.Listen(1<<16)
			listeners[addr] = listener
			cfg.Addrs = append(cfg.Addrs, addr)
			go func() { _ = srv.Serve(listener) }()
			defer srv.Stop()
		}
		cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) { return listeners[addr].DialContext(ctx) }
		conn, err := Dial(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		var readers sync.WaitGroup
		for i := range testReads {
			readers.Go(func() {
				start, req := time.Now(), &pb.HasEdgeRequest{Type: fmt.Sprint(i)}
				reply, err := pb.NewGraphClient(conn).HasEdge(t.Context(), req)
				if reply.GetToken() != req.Type {
					t.Errorf("read %d: got response %v and error %v", i, reply, err)
				}
				if time.Since(start) > 150*time.Millisecond {
					slow.Add(1)
				}
			})
			time.Sleep(10 * time.Millisecond)
		}
		readers.Wait()
	})
	return slow.Load(), requests.Load() - testReads
}

func TestHedgesHideAStallingNode(t *testing.T) {
	stall := func(node int, _ string) (time.Duration, error) {
		phase := time.Duration(time.Now().Nanosecond())
		if node == 0 && phase >= time.Second/2 {
			return time.Second - phase, nil
		}
		return time.Millisecond, nil
	}
	for _, unary := range []bool{false, true} {
		// There are 20 stalls, and the node must be tried again after each. Up to three reads of its turn start
		// before the first hedge ends that turn.
		slow, hedges := readFromSixNodes(t, Config{DisableMultiplexing: unary}, stall)
		if slow != 0 || hedges < 20 || hedges > 60 {
			t.Errorf("unary %t: got %d slow reads and %d hedges, want 0 and 20 to 60", unary, slow, hedges)
		}
	}
	slow, hedges := readFromSixNodes(t, Config{DisableRetries: true}, stall)
	if slow < 90 || hedges != 0 {
		t.Errorf("without retries: got %d slow reads and %d hedges, want at least 90 and 0", slow, hedges)
	}
}

func TestHedgeDelayFollowsLatency(t *testing.T) {
	_, hedges := readFromSixNodes(t, Config{}, func(int, string) (time.Duration, error) {
		return 200 * time.Millisecond, nil
	})
	if hedges > 40 {
		t.Errorf("got %d hedges, want at most 40 until the client has learned the latency", hedges)
	}
}

func TestFailedHedgesAreIgnoredAndLimited(t *testing.T) {
	var seen sync.Map
	_, hedges := readFromSixNodes(t, Config{}, func(node int, request string) (time.Duration, error) {
		if _, repeated := seen.LoadOrStore(request, true); repeated {
			return 0, status.Error(codes.Internal, "the hedge failed")
		}
		if node == 0 {
			return time.Second, nil
		}
		return time.Millisecond, nil
	})
	const earned = testReads / readsPerHedge
	if hedges < earned || hedges > earned+maxHedgeBurst {
		t.Errorf("got %d hedges, want %d to %d", hedges, earned, earned+maxHedgeBurst)
	}
}

func TestHedgeWithoutASecondNodeCostsNothing(t *testing.T) {
	var nodes nodeSet
	var budget hedgeBudget
	nodes.setReady([]string{"a"})
	if got := nodes.pickHedge(nil, nodes.ready.nodes[0], &budget, time.Now()); got != nil || budget.debt != 0 {
		t.Errorf("got node %v and a debt of %d, want neither", got, budget.debt)
	}
}
