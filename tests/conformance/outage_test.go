package conformance

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/tests/conformance/protocol"
)

// All connections of an idle client die silently, as after a NAT timeout, but new connections work.
func testDeadConnections(sc *scenario) {
	cases := []struct {
		nodes    int
		watching bool
	}{{3, false}, {1, false}, {3, true}}
	sc.each(func(a actor) {
		concurrently(len(cases), func(i int) {
			p := startProxy(a, sc.cluster.Addrs()[:cases[i].nodes])
			proxied := a.connectTo(p.addrs...)
			a.eventually("the client connects to all nodes", func() bool {
				concurrently(4, func(int) { proxied.call(a.views(i)) })
				return p.connections() >= cases[i].nodes
			})
			var w *watch
			if cases[i].watching {
				w = proxied.watch(false)
			}
			time.Sleep(time.Second) // The client becomes idle.
			p.silence()
			proxied = proxied.within(faultTimeout).linearizable()
			for n := range 4 {
				want := response{Value: strconv.Itoa(n + 1)}
				proxied.want(a.incr(i), want)
				proxied.want(a.views(i), want)
			}
			if w != nil {
				a.call(a.edge("add", 1, a.watchedType(), 1))
				a.wantChanges(w, []protocol.Change{a.added(1, 1)})
			}
		})
	})
}

// A backlog holds the calls that one client starts during an outage.
type backlog struct {
	actor
	limit               int // the client's max_waiting_calls
	calls               sync.WaitGroup
	succeeded, rejected atomic.Int64
}

func newBacklog(a actor, limit int, addrs ...string) *backlog {
	return &backlog{actor: a.connect(request{Addrs: addrs, MaxWaitingCalls: limit}), limit: limit}
}

// fill starts calls until the client rejects one.
func (b *backlog) fill(req request) {
	// The backlogs of a driver must stay within its 256 concurrent requests.
	const maxExcess = 60
	for started := 0; b.rejected.Load() == 0; started++ {
		if started > b.limit+maxExcess || b.failed.Load() {
			b.fatalf("%d calls of %s are waiting, but the limit is %d", started, describe(req), b.limit)
		}
		b.calls.Go(func() { b.send(req) })
		if started >= b.limit {
			time.Sleep(200 * time.Millisecond)
		}
	}
}

func (b *backlog) send(req request) {
	_, err := b.try(req)
	if err == nil {
		b.succeeded.Add(1)
		return
	}
	e, ok := errors.AsType[*protocol.Error](err)
	if !ok || e.Kind != "unavailable" || e.Reason != "TOO_MANY_WAITING_CALLS" {
		b.fatalf("%s: got the error %v, want success or TOO_MANY_WAITING_CALLS", describe(req), err)
	}
	message := strings.ToLower(strings.ReplaceAll(e.Message, "_", ""))
	if !strings.Contains(message, strconv.Itoa(b.limit)) || !strings.Contains(message, "maxwaitingcalls") {
		b.fatalf("the error does not name the limit and its option: %v", e)
	}
	b.rejected.Add(1)
}

// burst reports whether three times as many concurrent calls as the limit have all succeeded.
func (b *backlog) burst(req request) bool {
	var failed atomic.Bool
	concurrently(3*b.limit, func(int) {
		if _, err := b.try(req); err != nil {
			failed.Store(true)
		}
	})
	return !failed.Load()
}

// drain waits for all calls, and returns how many have succeeded.
func (b *backlog) drain() int {
	b.calls.Wait()
	succeeded := int(b.succeeded.Load())
	if succeeded < b.limit {
		b.fatalf("only %d calls waited, but the limit is %d", succeeded, b.limit)
	}
	return succeeded
}

// During an outage, a client rejects the calls above its limit without sending them. The others succeed when
// the cluster returns.
func testWaitingLimit(sc *scenario) {
	const limit = 7
	addrs := sc.cluster.Addrs()
	proxies, backlogs := make([]*proxy, len(sc.actors)), make([][]*backlog, len(sc.actors))
	sc.each(func(a actor) {
		p := startProxy(a, addrs)
		proxies[a.index] = p
		backlogs[a.index] = []*backlog{
			newBacklog(a, limit, p.addrs...),   // Its connections will fail.
			newBacklog(a, limit, addrs[1:]...), // Its nodes will be paused.
			newBacklog(a, limit, addrs[0]),     // Its node will have no quorum.
		}
		for _, b := range backlogs[a.index] {
			b.call(a.views(10))
			a.eventually("a healthy client has no limit", func() bool { return b.burst(a.incr(10)) })
		}
	})
	for _, n := range sc.cluster.Nodes[1:] {
		n.Pause(sc.t)
	}
	sc.each(func(a actor) {
		reopen := proxies[a.index].refuse()
		defer reopen()
		concurrently(len(backlogs[a.index]), func(i int) { backlogs[a.index][i].fill(a.incr(i)) })
	})
	for _, n := range sc.cluster.Nodes[1:] {
		n.Resume(sc.t)
	}
	sc.cluster.WaitStable(sc.t)
	sc.each(func(a actor) {
		for i, b := range backlogs[a.index] {
			applied := b.drain()
			b.want(a.incr(i), response{Value: strconv.Itoa(applied + 1)})
		}
	})
}

// A leaderlessNode rejects reads until it recovers. It always answers reads of
// favorites, as if they were on another shard.
type leaderlessNode struct {
	pb.UnimplementedGraphServer
	recovered atomic.Bool
}

func (n *leaderlessNode) HasEdge(_ context.Context, req *pb.HasEdgeRequest) (*pb.HasEdgeResponse, error) {
	if n.recovered.Load() || req.GetType() == "favorite" {
		return &pb.HasEdgeResponse{}, nil
	}
	return nil, retryableError("NO_LEADER")
}

// retryableError returns the error with which a node reports a reason that has the code UNAVAILABLE.
func retryableError(reason string) error {
	rejection, err := status.New(codes.Unavailable, "the shard is unavailable").WithDetails(&errdetails.ErrorInfo{
		Domain: "liana.dev", Reason: reason, Metadata: map[string]string{"retryable": "true"},
	})
	if err != nil {
		return err
	}
	return rejection.Err()
}

// The calls that wait for the election of one shard succeed, and do not block the calls to another.
func testSlowElection(sc *scenario) {
	sc.each(func(a actor) {
		n := &leaderlessNode{}
		a = a.connectTo(serveFakeNode(a, n))
		var waiting sync.WaitGroup
		defer waiting.Wait()
		defer n.recovered.Store(true)
		for range 10 {
			waiting.Go(func() { a.call(a.edge("has", 0, "like", 0)) })
		}
		time.Sleep(2 * time.Second) // The client becomes stalled.
		concurrently(10, func(int) { a.within(faultTimeout).call(a.edge("has", 0, "favorite", 0)) })
	})
}
