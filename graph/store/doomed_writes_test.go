package store_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
)

// A stalledJobs is a cluster of two nodes whose jobs do not end, because the nodes cannot reach each other's shards.
// Its router is on node 0.
type stalledJobs struct {
	t      *testing.T
	pair   *storetest.Pair
	config router.Config
	router *router.Router
}

func newStalledJobs(t *testing.T) *stalledJobs {
	pair := storetest.NewPair(t)
	for _, n := range pair.Nodes {
		n.RaiseLevel(graph.CurrentFeatureLevel)
	}

	config := pair.Configs[0]
	config.StateCheckTimeout = time.Minute // A check must not time out on a busy machine.
	fail := func() error { return graph.ErrUnreachable }
	pair.Fail.Store(&fail)
	return &stalledJobs{t: t, pair: pair, config: config, router: router.New(config)}
}

// vertexIn returns a vertex of the given shard.
func (s *stalledJobs) vertexIn(t graph.VertexType, shard uint32) graph.Vertex {
	slots := s.pair.Nodes[0].Store.Meta().Owners().OfShard(shard)
	return graph.Vertex{Type: t, ID: graphtest.IDInSlots(t, slots.First, slots.Last, 1)}
}

func (s *stalledJobs) start(req graph.JobRequest) {
	s.t.Helper()
	_, err := storetest.VertexJob(s.t.Context(), s.router, req)
	graphtest.Must(s.t, err)
}

func (s *stalledJobs) write(m graph.Mutation) error {
	s.t.Helper()
	results, _, err := s.router.Mutate(s.t.Context(), []graph.Mutation{m}, graph.WaitForward)
	graphtest.Must(s.t, err)
	return results[0].Err
}

func TestWriteThatAClearWouldDeleteIsRefused(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		noteShard uint32
		dir       graph.Direction
	}{
		"outgoing":                  {1, graph.Out},
		"incoming, same shard":      {0, graph.In},
		"incoming, same node":       {2, graph.In},
		"incoming, on another node": {1, graph.In},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStalledJobs(t)
			user, note := s.vertexIn(1, 0), s.vertexIn(2, c.noteShard)
			like, favorite := s.pair.Nodes[0].EdgeType("like"), s.pair.Nodes[0].EdgeType("favorite")
			ago := func(d time.Duration) int64 { return time.Now().Add(-d).UnixMicro() }

			cleared := note
			if c.dir == graph.Out {
				cleared = user
			}
			period := graph.Clear{Type: like, Dir: c.dir, Since: ago(2 * time.Hour)}
			s.start(graph.JobRequest{Op: graph.VertexClear, Vertex: cleared, Clear: period})

			for i, step := range []struct {
				op   graph.Op
				t    graph.EdgeType
				time int64
				want error
			}{
				{graph.OpAdd, like, ago(time.Hour), graph.ErrVertexBusy},
				{graph.OpAdd, favorite, ago(time.Hour), nil},
				{graph.OpAdd, favorite, 0, nil},
				{graph.OpAdd, like, ago(3 * time.Hour), nil},
				{graph.OpUpdate, like, ago(time.Hour), graph.ErrVertexBusy},
				{graph.OpUpsert, like, 0, nil},
				{graph.OpDelete, like, 0, nil},
				{graph.OpAdd, like, 0, nil},
			} {
				m := graph.Mutation{Op: step.op, Type: step.t, Src: user.ID, Dst: note.ID, Time: step.time}
				if err := s.write(m); !errors.Is(err, step.want) {
					t.Errorf("step %d: got %v, want %v", i, err, step.want)
				}
			}

			s.pair.Fail.Store(nil)
			for _, n := range s.pair.Nodes {
				waitForJobs(n)
			}
			if !s.pair.Nodes[0].Has(like, user.ID, note.ID) {
				t.Error("the clear has deleted the last add")
			}
		})
	}
}

func TestWriteOfEdgeThatAJobHasNotReachedIsRefused(t *testing.T) {
	t.Parallel()
	for op, want := range map[graph.VertexOp]error{
		graph.VertexClear:  graph.ErrVertexBusy,
		graph.VertexDelete: graph.ErrDeleting,
	} {
		s := newStalledJobs(t)
		user, note := s.vertexIn(1, 0), s.vertexIn(2, 1)
		like := s.pair.Nodes[0].EdgeType("like")

		// The router now remembers that the note has no job. The start of one waits until it has forgotten that.
		graphtest.Must(t, s.write(graph.Mutation{Op: graph.OpAdd, Type: like, Src: user.ID, Dst: note.ID}))
		if op == graph.VertexClear {
			s.start(graph.JobRequest{Op: op, Vertex: note, Clear: graph.Clear{Type: like, Dir: graph.In}})
		} else {
			s.start(graph.JobRequest{Op: op, Vertex: note})
		}

		for _, m := range []graph.Mutation{{Op: graph.OpAdd}, {Op: graph.OpUpdate, Keep: graph.FieldTime}} {
			m.Type, m.Src, m.Dst = like, user.ID, note.ID
			if err := s.write(m); !errors.Is(err, want) {
				t.Errorf("job %d, operation %d: got %v, want %v", op, m.Op, err, want)
			}
		}
	}
}

// A fadingService stops answering questions about jobs, and optionally those about the states of vertices.
type fadingService struct {
	router.Service
	answersStates bool
}

func (fadingService) VertexJobs(context.Context, []graph.JobRequest) ([]graph.JobResult, error) {
	return nil, graph.ErrUnreachable
}

func (s fadingService) VertexStates(
	ctx context.Context, vertices []graph.Vertex, wantMarks []uint32, states []graph.VertexState,
) ([]graph.ShardMarks, error) {
	if !s.answersStates {
		return nil, graph.ErrUnreachable
	}
	return s.Service.VertexStates(ctx, vertices, wantMarks, states)
}

func TestWriteDuringClearOfUnreachableShardCanBeRetried(t *testing.T) {
	t.Parallel()
	s := newStalledJobs(t)
	user, note := s.vertexIn(1, 0), s.vertexIn(2, 1)
	like := s.pair.Nodes[0].EdgeType("like")
	s.start(graph.JobRequest{Op: graph.VertexClear, Vertex: note, Clear: graph.Clear{Type: like, Dir: graph.In}})

	var fading atomic.Pointer[fadingService]
	config := s.config
	config.Timeout = time.Second
	config.Service = func(node string) (router.Service, error) {
		service, err := s.config.Service(node)
		if f := fading.Load(); f != nil {
			service = fadingService{service, f.answersStates}
		}
		return service, err
	}
	r := router.New(config)

	add := func(dst uint64) error {
		m := graph.Mutation{Op: graph.OpAdd, Type: like, Src: user.ID, Dst: dst, Time: 1}
		results, _, err := r.Mutate(t.Context(), []graph.Mutation{m}, graph.WaitForward)
		if err != nil {
			return err
		}
		return results[0].Err
	}
	if err := add(note.ID); !errors.Is(err, graph.ErrVertexBusy) {
		t.Fatalf("got %v while the shard is reachable, want ErrVertexBusy", err)
	}

	for _, answersStates := range []bool{true, false} {
		fading.Store(&fadingService{answersStates: answersStates})
		if err := add(note.ID); !graph.CanRetryRead(err) {
			t.Errorf("answers states = %v: got %v, want an error that allows a retry", answersStates, err)
		}
	}
	if s.pair.Nodes[0].Has(like, user.ID, note.ID) {
		t.Error("an add has been applied")
	}

	// The other vertices of that shard still accept edges.
	slots := s.pair.Nodes[0].Store.Meta().Owners().OfShard(1)
	graphtest.Must(t, add(graphtest.IDInSlots(note.Type, slots.First, slots.Last, 2)))
}

// A startingStore has not yet replayed the log of shard 1.
type startingStore struct{ router.Local }

func (startingStore) IsStarting(shard uint32) bool { return shard == 1 }

// A lateService fails the first question about the states of vertices.
type lateService struct {
	router.Service
	questions *atomic.Int32
}

func (s lateService) VertexStates(
	ctx context.Context, vertices []graph.Vertex, wantMarks []uint32, states []graph.VertexState,
) ([]graph.ShardMarks, error) {
	if s.questions.Add(1) == 1 {
		return nil, graph.ErrUnreachable
	}
	return s.Service.VertexStates(ctx, vertices, wantMarks, states)
}

func TestWriteWaitsForTheJobsOfAStartingReplica(t *testing.T) {
	t.Parallel()
	s := newStalledJobs(t)
	user, note := s.vertexIn(1, 0), s.vertexIn(2, 1)
	s.start(graph.JobRequest{Op: graph.VertexDelete, Vertex: note})

	var questions atomic.Int32
	config := s.config
	config.Local = startingStore{config.Local}
	config.StateCheckTimeout = time.Nanosecond
	config.Service = func(node string) (router.Service, error) {
		service, err := s.config.Service(node)
		return lateService{service, &questions}, err
	}
	s.router = router.New(config)

	add := graph.Mutation{Op: graph.OpAdd, Type: s.pair.Nodes[0].EdgeType("like"), Src: user.ID, Dst: note.ID}
	if err := s.write(add); !errors.Is(err, graph.ErrDeleting) {
		t.Errorf("got %v, want ErrDeleting", err)
	}
}

func TestIncrementOfVertexThatIsBeingDeletedIsRefused(t *testing.T) {
	t.Parallel()
	s := newStalledJobs(t)
	views := graph.CounterRef{Vertex: s.vertexIn(2, 0), Metric: 1}
	edit := func(kind counter.EditKind, requestID string) error {
		e := graph.CounterEdit{Counter: views, Kind: kind, Value: 1, ID: graph.WriteID{Request: requestID}}
		results, err := s.router.EditCounters(t.Context(), []graph.CounterEdit{e})
		graphtest.Must(t, err)
		return results[0].Err
	}

	graphtest.Must(t, edit(counter.Add, "before"))
	s.start(graph.JobRequest{Op: graph.VertexDelete, Vertex: views.Vertex})

	for i, step := range []struct {
		kind      counter.EditKind
		requestID string
		want      error
	}{
		{counter.Add, "", graph.ErrDeleting},
		{counter.Put, "during", graph.ErrDeleting},
		{counter.Add, "before", nil},
		{counter.Remove, "", nil},
	} {
		if err := edit(step.kind, step.requestID); !errors.Is(err, step.want) {
			t.Errorf("step %d: got %v, want %v", i, err, step.want)
		}
	}
}

func TestEdgeThatHasExpiredIsNotCreated(t *testing.T) {
	t.Parallel()
	n := newClockedNode(t, `
vertices: [{name: user}, {name: story}]
edges:
  - {name: view, from: user, to: story, ttl: 24h}
  - {name: pin, from: user, to: story, ttl: 24h, conflicts: {by_time: 7d}}`, 1)
	n.RaiseLevel(graph.CurrentFeatureLevel)
	late := n.now().Add(-2 * oneDay).UnixMicro()
	view, pin := n.EdgeType("view"), n.EdgeType("pin")

	for i, step := range []struct {
		op              graph.Op
		t               graph.EdgeType
		time            int64
		changed, exists bool
	}{
		{graph.OpAdd, view, late, false, false},
		{graph.OpUpsert, view, late, false, false},
		{graph.OpToggle, view, late, false, false},
		{graph.OpAdd, view, 0, true, true},
		{graph.OpAdd, view, late, false, true},
		{graph.OpUpsert, view, late, false, true},
		{graph.OpAdd, pin, late, false, false},
		{graph.OpAdd, pin, 0, true, true},
		{graph.OpUpsert, pin, late, false, true},
	} {
		res := n.Mutate(graph.Mutation{Op: step.op, Type: step.t, Src: 1, Dst: 2, Time: step.time})[0]
		exists := n.Has(step.t, 1, 2)
		if res.Changed != step.changed || res.Created != (step.changed && step.exists) || exists != step.exists {
			t.Errorf("step %d: got %+v and exists = %v, want %+v", i, res, exists, step)
		}
	}
	n.Check()
}
