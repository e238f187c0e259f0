package conformance

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/health"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// An echoNode answers a count with the staleness limit of its request.
type echoNode struct{ pb.UnimplementedGraphServer }

func (echoNode) CountEdges(_ context.Context, req *pb.CountEdgesRequest) (*pb.CountEdgesResponse, error) {
	return &pb.CountEdgesResponse{Count: uint64(req.GetConsistency().GetMaxStalenessMs()), Token: "token"}, nil
}

// Each read has its own staleness limit or else that of its client, even if it is sent together with others.
func testMaxStaleness(sc *scenario) {
	const second, minute, day int64 = 1000, 60_000, 86_400_000
	sc.each(func(a actor) {
		addrs := []string{serveFakeNode(a, echoNode{})}
		strict := a.connectTo(addrs...)
		tolerant := a.connect(request{Addrs: addrs, MaxStalenessMillis: new(minute)})
		session := tolerant.resume("")
		count := func(limit *int64) request {
			return request{Op: "count", Vertex: a.user(0), Type: "like", MaxStalenessMillis: limit}
		}

		cases := []struct {
			reader actor
			limit  *int64
			want   int64
		}{
			{strict, nil, 0},
			{strict, new(day), day},
			{tolerant, nil, minute},
			{tolerant, new(int64(1500)), 1500},
			{tolerant, new(int64(0)), 0},
			{tolerant.linearizable(), nil, 0},
			{session, nil, minute},
			{session, new(second), second},
		}
		for range 5 { // The first calls open the multiplexed streams.
			concurrently(len(cases), func(i int) {
				c := cases[i]
				c.reader.want(count(c.limit), response{Count: strconv.FormatInt(c.want, 10)})
			})
		}

		for _, limit := range []int64{-1, second - 1, day + 1} {
			strict.wantError(count(&limit), "invalid", "")
			if _, err := a.tryConnect(request{Addrs: addrs, MaxStalenessMillis: &limit}); err == nil {
				a.fatalf("the client accepted a default staleness limit of %d ms", limit)
			}
		}
	})
}

// A regionNode tells in each answer whether it is in the client's region. It claims to lead all shards.
type regionNode struct {
	pb.UnimplementedGraphServer
	near bool
}

// HasEdge is slow for favorites in the client's region.
func (n regionNode) HasEdge(_ context.Context, req *pb.HasEdgeRequest) (*pb.HasEdgeResponse, error) {
	if n.near && req.GetType() == "favorite" {
		time.Sleep(200 * time.Millisecond)
	}
	return &pb.HasEdgeResponse{Exists: n.near}, nil
}

func (n regionNode) ToggleEdge(context.Context, *pb.ToggleEdgeRequest) (*pb.ToggleEdgeResponse, error) {
	return &pb.ToggleEdgeResponse{Exists: n.near, Hint: &pb.WriteHint{LastSlot: 4095}}, nil
}

// awaitRegion makes calls until the wanted region has answered several streaks of reads, and the writes among them.
// No call may fail.
func (a actor) awaitRegion(near bool, when string) {
	a.t.Helper()
	const rounds, callers = 12, 8

	a.eventually(fmt.Sprintf("all calls have near=%t %s", near, when), func() bool {
		var strayed atomic.Bool
		for i := 0; i < rounds && !strayed.Load() && !a.failed.Load(); i++ {
			concurrently(callers+1, func(caller int) {
				req := a.edge("has", 0, "like", 0)
				if caller == callers {
					req.Op = "toggle"
				}
				if isNear := a.call(req).Exists == true; isNear != near {
					strayed.Store(true)
				}
			})
		}
		return !strayed.Load()
	})
}

// A client uses its fallback addresses only while none of its own works.
func testFallback(sc *scenario) {
	sc.each(func(a actor) {
		nearHealth := health.NewServer()
		nearNode := serveFakeNodeWithHealth(a, regionNode{near: true}, nearHealth)
		first, second := startProxy(a, []string{nearNode}), startProxy(a, []string{nearNode})
		far := startProxy(a, []string{serveFakeNode(a, regionNode{})})
		fallback := []string{strings.Replace(far.addrs[0], "127.0.0.1", "localhost", 1)}

		a = a.connect(request{Addrs: []string{first.addrs[0], second.addrs[0]}, FallbackAddrs: fallback})
		a.awaitRegion(true, "at the start")

		nearHealth.Shutdown()
		a.awaitRegion(false, "while the nodes are not serving")
		nearHealth.Resume()
		a.awaitRegion(true, "after the nodes are serving again")

		restoreFirst, restoreSecond := first.swallow(), second.swallow()
		concurrently(2, func(i int) {
			if i == 0 {
				a.awaitRegion(false, "while the region is silent")
				return
			}
			late := a.connect(request{Addrs: first.addrs, FallbackAddrs: fallback})
			late.awaitRegion(false, "in a client that starts while the region is silent")
		})
		restoreSecond()
		a.awaitRegion(true, "after one node has returned")

		// A starved node can make the client fall back for a moment, so one of several reads is enough.
		for tries := 1; a.call(a.edge("has", 0, "favorite", 0)).Exists != true; tries++ {
			if tries == 5 {
				a.fatalf("slow reads were hedged in the other region")
			}
			time.Sleep(200 * time.Millisecond)
		}

		reopen := second.refuse()
		a.awaitRegion(false, "while the last node refuses connections")
		reopen()
		restoreFirst()
		a.awaitRegion(true, "after the region has returned")

		far.swallow()
		a.awaitRegion(true, "while the other region is silent")
	})
}
