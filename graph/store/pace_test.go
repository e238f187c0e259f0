package store_test

import (
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/background"
	"github.com/lianadb/liana/proto/clocktest"
)

// These tests run on a fake clock, on which work takes no time and only rests do.

// pacedEdges is the size of the work in each test.
const pacedEdges = 4096

// A pacedNode has one shard, whose callers the test can see and set.
type pacedNode struct {
	*storetest.Node
	callers *background.Callers
}

func newPacedNode(t *testing.T, jobEdgesPerSecond int) pacedNode {
	callers := background.NewCallers()
	node := storetest.NewNode(t, true, func(c *store.Config) {
		c.Shards = 1
		c.Callers = callers
		c.JobEdgesPerSecond = jobEdgesPerSecond
	})
	return pacedNode{node, callers}
}

// add adds pacedEdges edges from different users, and waits until the node is idle.
func (n pacedNode) add(edgeType string, dst func(user uint64) uint64, props []byte) {
	var mutations []graph.Mutation
	for user := range uint64(pacedEdges) {
		mutations = append(mutations,
			graph.Mutation{Op: graph.OpAdd, Type: n.EdgeType(edgeType), Src: user, Dst: dst(user), Props: props})
	}
	n.MutateAll(mutations)

	if !n.callers.AreWaiting() {
		n.T.Error("the node has not noticed the writes")
	}
	time.Sleep(time.Second)
}

// measure returns the number of log entries and the time that work takes.
func (n pacedNode) measure(work func()) (entries uint64, took time.Duration) {
	group := n.Store.Replicas.Get(0).Group()
	before, start := group.Status().Entries, time.Now()
	work()
	return group.Status().Entries - before, time.Since(start)
}

func toPopularNote(uint64) uint64  { return popularNote.ID }
func toOwnNote(user uint64) uint64 { return user }

func TestJobsSlowDownOnlyForCallers(t *testing.T) {
	type job struct {
		smallStep uint64
		prepare   func(*testing.T, pacedNode) (run func())
	}
	hide := job{32, func(t *testing.T, n pacedNode) func() {
		n.add("like", toPopularNote, nil)
		return func() {
			startJob(n.Node, graph.VertexHide, popularNote)
			waitForVertexState(t, n.Node, popularNote, graph.VertexHidden)
		}
	}}
	backfill := job{128, func(t *testing.T, n pacedNode) func() {
		n.add("published", toOwnNote, nil)
		n.add("favorite", toOwnNote, nil)
		return func() {
			n.Store.Meta().ObserveSchema(graphtest.WithFavorites(t))
			poll.Until(t, "the backfill has ended", func() bool { return backfillRemaining(n.Store) == 0 })
		}
	}}

	for name, c := range map[string]struct {
		job
		limit      int
		hasCallers bool
		wantRate   time.Duration // in edges per second, or 0 for full speed
	}{
		"idle hide":              {hide, 0, false, 0},
		"idle hide with a limit": {hide, 1000, false, 1000},
		"busy hide":              {hide, 0, true, 5000},
		"busy hide with a limit": {hide, 6000, true, 6000},
		"idle backfill":          {backfill, 0, false, 0},
		"busy backfill":          {backfill, 0, true, 5000},
	} {
		t.Run(name, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				n := newPacedNode(t, c.limit)
				run := c.prepare(t, n)
				n.callers.SetElsewhere(c.hasCallers)
				entries, took := n.measure(run)

				wantEntries, wantTime := uint64(pacedEdges/512), time.Duration(0)
				if c.wantRate > 0 {
					wantEntries, wantTime = pacedEdges/c.smallStep, pacedEdges*time.Second/c.wantRate
				}

				// The start and the end of a job take a few entries, and the worker must first notice it.
				if entries < wantEntries || entries > wantEntries+8 {
					t.Errorf("the job took %d entries, want about %d", entries, wantEntries)
				}
				if took < wantTime || took > wantTime+400*time.Millisecond {
					t.Errorf("the job took %v, want about %v", took, wantTime)
				}
				n.Check()
			})
		})
	}
}

func TestIdleNodeExpiresEdgesWhenTheyAreDue(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		n := newPacedNode(t, 0)
		due := time.Now().Add(2300 * time.Millisecond) // A busy node would sweep 700 ms later.
		n.add("like", toPopularNote, edgelist.Attributes{ExpireAt: due.UnixMicro()}.Encode())

		time.Sleep(time.Until(due) + 150*time.Millisecond)
		if left := n.Count(graphtest.LikesOfNote(popularNote.ID), graph.AllTime()); left != 0 {
			t.Errorf("%d edges are left 150 ms after their expiry", left)
		}
	})
}

func TestEarlySweepsAreSpaced(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		n := newPacedNode(t, 0)

		// An edge expires in each millisecond of one second.
		first := time.Now().Add(2 * time.Second)
		var mutations []graph.Mutation
		for user := range uint64(1000) {
			due := first.Add(time.Duration(user) * time.Millisecond)
			mutations = append(mutations, graph.Mutation{
				Op: graph.OpAdd, Type: n.EdgeType("like"), Src: user, Dst: popularNote.ID,
				Props: edgelist.Attributes{ExpireAt: due.UnixMicro()}.Encode(),
			})
		}
		n.MutateAll(mutations)
		time.Sleep(time.Until(first))

		entries, _ := n.measure(func() { time.Sleep(1200 * time.Millisecond) })
		if entries > 40 {
			t.Errorf("the edges expired in %d log entries, want a few for each 100 ms", entries)
		}
		if left := n.Count(graphtest.LikesOfNote(popularNote.ID), graph.AllTime()); left != 0 {
			t.Errorf("%d edges are left 200 ms after the last expiry", left)
		}
	})
}

func TestOnlyALaggingReaderOfChangesIsWaiting(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		n := newPacedNode(t, 0)
		isWaiting := func(after graph.Position) bool {
			_, err := n.Store.ChangeRows(t.Context(), graph.ChangesRequest{After: after})
			graphtest.Must(t, err)
			return n.callers.AreWaiting()
		}

		var last graph.Position
		for note := uint64(1); last < 100_000; note++ {
			n.add("like", func(uint64) uint64 { return note }, nil)
			last = n.Store.Replicas.Get(0).Views.Peek().Position
		}
		poll.Until(t, "no more writes are expected", func() bool { return !n.callers.AreWaiting() })

		if isWaiting(last - 1000) {
			t.Error("a reader that keeps up slows down background work")
		}
		if !isWaiting(1) {
			t.Error("a reader that is far behind does not slow down background work")
		}
	})
}

func TestJobSlowsDownAndPausesForABacklog(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		pair := storetest.NewPair(t)
		node := pair.Nodes[0]
		user := graph.Vertex{Type: 1, ID: pair.UserOn(0)}

		var likes []graph.Mutation
		for note := uint64(1); len(likes) < 30_000; note++ {
			if node.Store.Meta().ShardOf(graph.SlotOf(graph.Vertex{Type: 2, ID: note})) == 1 {
				likes = append(likes, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: user.ID, Dst: note})
			}
		}
		node.MutateAll(likes)
		pair.Fail.Store(new(func() error { return graph.ErrUnreachable }))
		time.Sleep(time.Second)

		doneAfter := func(d time.Duration) uint64 {
			time.Sleep(d)
			req := graph.JobRequest{Op: graph.VertexGet, Vertex: user}
			job, err := storetest.VertexJob(t.Context(), node.Store, req)
			graphtest.Must(t, err)
			return job.Done
		}

		startJob(node, graph.VertexHide, user)
		fast, slow, paused := doneAfter(200*time.Millisecond), doneAfter(100*time.Millisecond), doneAfter(time.Minute)
		if fast < 1500 || slow-fast < 400 || slow-fast > 600 || paused >= uint64(len(likes)) {
			t.Errorf("the job did %d edges at first, %d in the next 100 ms and %d in all; want a burst, 500 and a part",
				fast, slow-fast, paused)
		}
	})
}
