package e2e

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	liana "github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// failoverUser is the only writer of its edges and counters, so it can predict every result.
type failoverUser struct {
	client     *liana.Client
	session    *liana.Session
	user, note liana.Vertex
	calls      atomic.Int64
	slowest    time.Duration

	liked                            bool
	toggles, views, follows, batches int64
}

func wantResult[T comparable](what string, got, want T, err error) error {
	if err != nil || got != want {
		return fmt.Errorf("%s: got %v (error: %v), want %v", what, got, err, want)
	}
	return nil
}

// failoverCalls is the number of different calls that a failoverUser makes.
const failoverCalls = 9

func (u *failoverUser) call(ctx context.Context, kind int) error {
	edge, views := liana.E(u.user, "like", u.note), u.note.Metric("views")
	switch kind % failoverCalls {
	case 0:
		u.liked, u.toggles = !u.liked, u.toggles+1
		r, err := u.session.ToggleEdge(ctx, edge, liana.ReturnCount())
		return wantResult("toggle", r.Created, u.liked, err)
	case 1:
		u.views++
		r, err := u.session.IncrBy(ctx, views, 1)
		return wantResult("increment", r.Value, u.views, err)
	case 2:
		page, err := u.session.GetVertices(ctx, []liana.Vertex{u.note}, liana.VertexQuery{
			Counts: []liana.ListKind{liana.In("like")}, Metrics: []string{"views"}, Viewer: u.user,
			ViewerEdges: []string{"like"},
		})
		if err != nil {
			return fmt.Errorf("session read: %w", err)
		}
		got := [3]any{page[0].Count(0), page[0].Metric(0), page[0].ViewerHas(0)}
		return wantResult("session read", got, [3]any{u.toggles % 2, u.views, u.liked}, nil)
	case 3:
		r, err := u.session.AddEdge(ctx, u.nextFollow())
		return wantResult("add", r.Changed, true, err)
	case 4:
		_, err := u.client.HasEdge(ctx, edge)
		return err
	case 5:
		kept, undone := u.nextFollow(), liana.E(u.user, "favorite", u.note)
		changed, err := u.session.MutateEdges(ctx,
			[]liana.Mutation{
				{Op: liana.Add, Edge: undone}, {Op: liana.Add, Edge: kept}, {Op: liana.Delete, Edge: undone},
			})
		return wantResult("mutate", fmt.Sprint(changed), "[{true  <nil>} {true  <nil>} {true  <nil>}]", err)
	case 6:
		n, err := u.client.Linearizable().CountEdges(ctx, u.user.Out("follow"))
		return wantResult("linearizable read", n, u.follows, err)
	case 7:
		scratch := liana.Counter{Key: "scratch" + u.user.ID}
		if err := u.session.SetCounter(ctx, scratch, 1, time.Time{}); err != nil {
			return fmt.Errorf("set counter: %w", err)
		}
		existed, err := u.session.DeleteCounter(ctx, scratch)
		return wantResult("delete counter", existed, true, err)
	default:
		u.views, u.batches = u.views+1, u.batches+1
		r, err := u.session.BatchIncrBy(ctx,
			[]liana.Increment{{Counter: views, Delta: 1}, {Counter: liana.Counter{Key: "k" + u.user.ID}, Delta: 1}})
		return wantResult("batch increment", fmt.Sprint(r), fmt.Sprintf("[{%d true <nil>} {%d true <nil>}]",
			u.views, u.batches), err)
	}
}

func (u *failoverUser) nextFollow() liana.Edge {
	u.follows++
	return liana.E(u.user, "follow", liana.V("user", strconv.FormatInt(1000+u.follows, 10)))
}

func (u *failoverUser) run(t *testing.T, running context.Context, firstCall int) {
	for i := firstCall; running.Err() == nil; i++ {
		start := time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		err := u.call(ctx, i)
		cancel()
		if err != nil {
			t.Errorf("%v, after %v: %v", u.user, time.Since(start), err)
			return
		}
		u.slowest = max(u.slowest, time.Since(start))
		u.calls.Add(1)
		time.Sleep(20 * time.Millisecond)
	}
}

// countLikeChanges starts a watch that counts distinct changes until ctx is canceled.
func countLikeChanges(t *testing.T, ctx context.Context, wg *sync.WaitGroup, c *liana.Client) *atomic.Int64 {
	next, stop := iter.Pull2(c.Watch(ctx, liana.WatchQuery{EdgeTypes: []string{"like"}}))
	batch, err, _ := next()
	count := new(atomic.Int64)
	wg.Go(func() {
		defer stop()
		positions := map[uint32]uint64{}
		for ; err == nil; batch, err, _ = next() {
			for _, change := range batch.Changes {
				if change.Position > positions[change.Slot] {
					positions[change.Slot] = change.Position
					count.Add(1)
				}
			}
		}
		if !errors.Is(err, context.Canceled) {
			t.Errorf("watch: %v", err)
		}
	})
	return count
}

// No call with a 5-second deadline fails while one of three nodes is paused or killed. Writes are
// applied once, even if the paused node later processes the attempts that it had received.
func TestClientSurvivesNodeFailure(t *testing.T) {
	tc := startThreeNodes(t)
	var cfg liana.Config
	for i := range tc.nodes {
		tc.node(i).awaitReady()
		cfg.Addrs = append(cfg.Addrs, tc.node(i).info["grpc"])
	}
	c, err := liana.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var callers, watchers sync.WaitGroup
	watching, stopWatching := context.WithCancel(t.Context())
	running, stopRunning := context.WithCancel(t.Context())
	defer func() { stopRunning(); stopWatching(); callers.Wait(); watchers.Wait() }()
	var changes []*atomic.Int64
	for range 2 * len(tc.nodes) { // Round-robin balancing spreads the watches over the nodes.
		changes = append(changes, countLikeChanges(t, watching, &watchers, c))
	}
	users := make([]*failoverUser, 3*failoverCalls)
	for i := range users {
		id := strconv.Itoa(i + 1)
		users[i] = &failoverUser{
			client: c, session: c.Session(""), user: liana.V("user", id), note: liana.V("note", id),
		}
		callers.Go(func() { users[i].run(t, running, i) })
	}
	awaitProgress := func() {
		var before []int64
		for _, u := range users {
			before = append(before, u.calls.Load())
		}
		var toggles int64
		for i, u := range users {
			poll.Until(t, "each kind of call", func() bool {
				return t.Failed() || u.calls.Load() > before[i]+failoverCalls
			})
			toggles += u.calls.Load() / failoverCalls
		}
		for _, n := range changes {
			poll.Until(t, "the watch to catch up", func() bool { return t.Failed() || n.Load() >= toggles })
		}
	}

	awaitProgress()
	paused := tc.node(tc.busiestLeader())
	paused.pause()
	awaitProgress()
	t.Log("resuming the paused node")
	paused.signal(syscall.SIGCONT)
	awaitProgress()
	tc.waitForStable()
	t.Log("killing a node")
	tc.nodes[tc.busiestLeader()].destroy()
	awaitProgress()
	stopRunning()
	callers.Wait()

	var toggles int64
	var slowest time.Duration
	for _, u := range users {
		toggles, slowest = toggles+u.toggles, max(slowest, u.slowest)
	}
	for _, n := range changes {
		poll.Until(t, "one change per toggle", func() bool { return t.Failed() || n.Load() == toggles })
	}
	t.Logf("%d toggles; the slowest call took %v", toggles, slowest)
}

// The client's automatic request IDs must be accepted even if the clocks differ by more than the
// time for which the server remembers an ID.
func TestClientWritesDespiteClockSkew(t *testing.T) { simulate(t, testClientWritesDespiteClockSkew) }

func testClientWritesDespiteClockSkew(t *testing.T) {
	tc := startClusterWithReplication(t, 1, 1)
	tc.skew(0, time.Hour)
	tc.nodes[0].stop()
	tc.restart(0) // A new term adopts the clock at once.
	c, err := liana.New(liana.Config{Addrs: []string{tc.nodes[0].daemon().info["grpc"]}, Dial: dialNode})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := pb.NewGraphClient(c.Conn()).AddEdge(t.Context(), &pb.AddEdgeRequest{Edge: like(1, 1)}); err != nil {
		t.Fatal(err)
	}
}
