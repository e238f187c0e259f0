package conformance

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/tests/conformance/protocol"
)

func job(method string, vertices ...string) request {
	return request{Op: "job", Method: method, Vertices: vertices}
}

func testJobs(sc *scenario) {
	start := time.Now().UTC().Truncate(time.Second).Add(-time.Hour)
	minute := func(n int) time.Time { return start.Add(time.Duration(n) * time.Minute) }
	sc.each(func(a actor) {
		// User n likes note 0 in minute n.
		for n := 1; n <= 6; n++ {
			like := client.E(vertex(a.user(n)), "like", vertex(a.note(0)))
			like.Time = minute(n)
			_, err := sc.cluster.Client.AddEdge(sc.t.Context(), like)
			a.check(err)
		}
		wantLikes := func(users ...int) {
			a.t.Helper()
			var want response
			for _, n := range users {
				want.IDs = append(want.IDs, a.id(n))
			}
			a.linearizable().want(request{Op: "list", Vertex: a.note(0), Type: "like", In: true}, want)
		}
		a.call(a.edge("add", 7, a.watchedType(), 7))
		w := a.watch(false)

		a.want(job("hide", a.user(1), a.user(2), a.note(7)), response{})
		wantLikes(6, 5, 4, 3)
		a.want(job("unhide", a.user(2), a.note(7)), response{})
		wantLikes(6, 5, 4, 3, 2)
		a.wantChanges(w, []protocol.Change{
			{Kind: "EDGE_DELETED", Cause: "JOB", Src: a.user(7), Dst: a.note(7)},
			{Kind: "EDGE_ADDED", Cause: "JOB", Src: a.user(7), Dst: a.note(7)},
		})

		a.call(request{Op: "clear", Vertex: a.note(0), Type: "like", In: true, Since: minute(3), Until: minute(5)})
		wantLikes(6, 5, 2)
		a.want(job("delete", a.user(2), a.user(6)), response{})
		wantLikes(5)

		// The server would take the epoch for an absent bound.
		epoch := time.Unix(0, 0).UTC()
		fromEpoch := request{Op: "clear", Vertex: a.user(5), Type: "like", Since: epoch, Until: minute(9)}
		a.wantError(fromEpoch, "invalid", "")
	})
}

// A jobNode rejects the second vertex of a hide. Each poll finds that the job of its first vertex has finished.
type jobNode struct {
	pb.UnimplementedGraphServer

	mu    sync.Mutex
	polls []string // the distinct lists of IDs, because a client may repeat a read
}

func (*jobNode) HideVertex(context.Context, *pb.HideVertexRequest) (*pb.VertexJob, error) {
	return &pb.VertexJob{
		State:      pb.VertexState_VERTEX_HIDING,
		Unfinished: []uint32{0, 2, 3},
		Rejected:   []*pb.RejectedVertex{{Index: 1, Reason: "VERTEX_BUSY"}},
	}, nil
}

func (n *jobNode) GetVertexJob(_ context.Context, req *pb.GetVertexJobRequest) (*pb.VertexJob, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	ids := req.GetVertices().GetIds()
	if poll := strings.Join(ids, ""); !slices.Contains(n.polls, poll) {
		n.polls = append(n.polls, poll)
	}

	resp := &pb.VertexJob{State: pb.VertexState_VERTEX_HIDDEN}
	for i := 1; i < len(ids); i++ {
		resp.State = pb.VertexState_VERTEX_HIDING
		resp.Unfinished = append(resp.Unfinished, uint32(i))
	}
	return resp, nil
}

// A client turns the indexes of a response into vertices, and polls only the unfinished ones.
func testJobOfList(sc *scenario) {
	sc.each(func(a actor) {
		node := &jobNode{}
		a = a.connectTo(serveFakeNode(a, node))
		for _, method := range []string{"hide", "unhide", "delete"} {
			a.want(job(method), response{}) // An empty list needs no call.
		}
		a.want(job("hide", "tag:a", "tag:b", "tag:c", "tag:d"),
			response{Failed: true, Results: []string{"tag:b VERTEX_BUSY"}})

		node.mu.Lock()
		defer node.mu.Unlock()
		if want := []string{"acd", "cd", "d"}; !slices.Equal(node.polls, want) {
			a.fatalf("the client polled the vertices %q, want %q", node.polls, want)
		}
	})
}

// A longJobNode reports a running job until finished is set.
type longJobNode struct {
	pb.UnimplementedGraphServer
	finished atomic.Bool
}

func (n *longJobNode) GetVertexJob(_ context.Context, req *pb.GetVertexJobRequest) (*pb.VertexJob, error) {
	return &pb.VertexJob{Vertex: req.Vertex, Clearing: !n.finished.Load()}, nil
}

// A wait ends with its job or at its own limit, and not at the timeout of a call.
func testWaitForJob(sc *scenario) {
	const (
		maxWait = 100 * time.Millisecond
		timeout = 2 * time.Second
	)

	sc.each(func(a actor) {
		node := &longJobNode{}
		a = a.connectTo(serveFakeNode(a, node))

		start := time.Now()
		err := a.failure(request{Op: "wait", Vertex: a.user(0), MaxWaitMillis: maxWait.Milliseconds()})
		if waited := time.Since(start); waited < maxWait/2 { // A deadline may be rounded down.
			a.fatalf("a wait of up to %v failed after %v: %v", maxWait, waited, err)
		}

		timer := time.AfterFunc(timeout+maxWait, func() { node.finished.Store(true) })
		defer timer.Stop()
		a.within(timeout).call(request{Op: "wait", Vertex: a.user(0)})
		if !node.finished.Load() {
			a.fatalf("the wait ended before the job")
		}
	})
}
