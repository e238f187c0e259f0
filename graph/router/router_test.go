package router_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/proto/clocktest"
)

// If the same node were always tried first, one stalled node would delay every request.
func TestRandomReplicaIsTriedIfLeaderIsUnknown(t *testing.T) {
	r := router.New(router.Config{Local: gateway{}, Replicas: func(uint32) []string { return []string{"a", "b"} }})
	chosen := map[string]bool{}
	for range 100 {
		chosen[r.NodeForWrite(7)] = true
	}
	if len(chosen) != 2 {
		t.Errorf("tried nodes %v, want both", chosen)
	}
}

func TestRouterStopsRetryingWithoutLeader(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		g := gateway{meta: graph.NewMetadata(graph.InitialOwners(1), nil, time.Now)}
		g.meta.ObserveSchema(graph.DefaultSchema())
		r := router.New(router.Config{
			Local: g, Self: "gateway",
			Replicas: func(uint32) []string { return []string{"dead"} },
			Service:  func(string) (router.Service, error) { return nil, graph.ErrUnreachable },
		})
		for name, call := range map[string]func(context.Context) error{
			"write": func(ctx context.Context) error {
				_, err := storetest.SetCounter(ctx, r, graph.CounterRef{Key: "k"}, 1, 0)
				return err
			},
			"batch read": func(ctx context.Context) error {
				_, err := storetest.HasEdges(ctx, r, graph.ReadOptions{}, 1, []uint64{1}, []uint64{2}, make([]bool, 1))
				return err
			},
			"cache validation": func(ctx context.Context) error { return r.LastChanges(ctx, []graph.Slot{0}, nil) },
			"changes": func(ctx context.Context) error {
				_, err := r.ChangeRows(ctx, graph.ChangesRequest{})
				return err
			},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			start := time.Now()
			err := call(ctx)
			cancel()
			took := time.Since(start)
			if !errors.Is(err, graph.ErrUnreachable) || took < 2*time.Second || took >= 3*time.Second {
				t.Errorf("%s: %v after %v, want ErrUnreachable after 2 to 3 s", name, err, took)
			}
		}
	})
}

// removedReplica is a store whose replica was removed from its group. It has not heard of the later leaders.
type removedReplica struct{ gateway }

func (removedReplica) LeaderOf(uint32) string { return "former" }

// scriptedNode fails the only item of each request with the next of its errors, and repeats the last one.
type scriptedNode struct {
	router.Service
	errs []error
}

func (n *scriptedNode) next() error {
	err := n.errs[0]
	if len(n.errs) > 1 {
		n.errs = n.errs[1:]
	}
	return err
}

func (n *scriptedNode) Mutate(
	context.Context, []graph.Mutation, graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	res := graph.MutationResult{Outcome: graph.Changed, Err: n.next()}
	if graph.IsOutcomeUnknown(res.Err) {
		res.Outcome = graph.Unknown
	} else if res.Err != nil {
		res.Outcome = graph.Failed
	}
	return []graph.MutationResult{res}, nil, nil
}

func (n *scriptedNode) EditCounters(context.Context, []graph.CounterEdit) ([]graph.EditResult, error) {
	return []graph.EditResult{{Err: n.next()}}, nil
}

func (n *scriptedNode) VertexJobs(context.Context, []graph.JobRequest) ([]graph.JobResult, error) {
	return []graph.JobResult{{Err: n.next()}}, nil
}

// A follower accepts a batch of writes, and names the leader in the result of each item. A router that ignored those
// results would return to the leader that its own replica last heard from.
func TestItemsFollowRedirects(t *testing.T) {
	user := graph.Vertex{Type: 1, ID: 1}
	vertexJob := func(op graph.VertexOp) func(context.Context, *router.Router) error {
		return func(ctx context.Context, r *router.Router) error {
			res, err := r.VertexJobs(ctx, []graph.JobRequest{{Op: op, Vertex: user}})
			if err != nil {
				return err
			}
			return res[0].Err
		}
	}
	increment := func(ctx context.Context, r *router.Router) error {
		edits := []graph.CounterEdit{{Counter: graph.CounterRef{Key: "k"}, Kind: counter.Add, Value: 1}}
		res, _, err := storetest.IncrBy(ctx, r, edits, "id")
		if err != nil {
			return err
		}
		return res[0].Err
	}
	mutate := func(ctx context.Context, r *router.Router) error {
		res, _, err := r.Mutate(ctx, []graph.Mutation{{Op: graph.OpDelete, Type: 1, Src: 1, Dst: 2}}, graph.WaitForward)
		if err != nil {
			return err
		}
		return res[0].Err
	}

	redirect := &graph.MovedError{Leader: "leader"}
	for _, tc := range []struct {
		name   string
		call   func(context.Context, *router.Router) error
		former []error
	}{
		{"mutation", mutate, []error{redirect}},
		{"increment", increment, []error{redirect}},
		{"increment after an unknown outcome", increment, []error{kv.ErrOutcomeUnknown, redirect}},
		{"start of a job", vertexJob(graph.VertexHide), []error{redirect}},
		{"state of a job", vertexJob(graph.VertexGet), []error{redirect}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				g := gateway{meta: graph.NewMetadata(graph.InitialOwners(1), nil, time.Now)}
				g.meta.ObserveSchema(graph.DefaultSchema())
				nodes := map[string]*scriptedNode{"former": {errs: tc.former}, "leader": {errs: []error{nil}}}
				r := router.New(router.Config{
					Local: removedReplica{g}, Self: "removed",
					Replicas: func(uint32) []string { return []string{"former", "leader"} },
					Service:  func(node string) (router.Service, error) { return nodes[node], nil },
				})

				if err := tc.call(t.Context(), r); err != nil {
					t.Errorf("got %v, want the leader's response", err)
				}
			})
		})
	}
}

// Only one writer at a time checks a remote shard for hidden vertices, and the result is cached.
func TestVertexStateChecksAreShared(t *testing.T) {
	r, note := storetest.NewPair(t).Routers[0], graph.Vertex{Type: 2, ID: 1}
	for r.Meta().ShardOf(graph.SlotOf(note))%2 != 1 {
		note.ID++
	}
	shard := r.Meta().ShardOf(graph.SlotOf(note))
	r.SetMarksLease(shard, time.Hour)
	s, m := r.Meta().Schema(), []graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: 1, Dst: note.ID}}
	if _, remote := router.VerticesToCheck(r, s, m); len(remote) != 1 {
		t.Fatalf("the first writer checks %v, want %v", remote, note)
	}
	if _, remote := router.VerticesToCheck(r, s, m); len(remote) > 0 {
		t.Error("a second writer checks concurrently with the first")
	}
	states := map[graph.Vertex]graph.VertexState{}
	router.CheckRemoteStates(r, t.Context(), []graph.Vertex{note}, states)
	if len(states) > 0 {
		t.Errorf("got states %v, want none", states)
	}
	if _, remote := router.VerticesToCheck(r, s, m); len(remote) > 0 {
		t.Error("the shard is checked again at once")
	}
	r.SetMarksLease(shard, 0)
	for i := range 2 {
		if _, remote := router.VerticesToCheck(r, s, m); len(remote) != 1 {
			t.Errorf("writer %d relies on an expired answer", i)
		}
	}
}

// markedShard is the leader of a shard that has hidden vertices.
type markedShard struct {
	router.Service
	hidden           map[graph.Vertex]bool
	queries, filters int
	down             bool
}

func (s *markedShard) VertexStates(
	_ context.Context, vs []graph.Vertex, wantMarks []uint32, states []graph.VertexState,
) (marks []graph.ShardMarks, _ error) {
	if s.down {
		return nil, graph.ErrUnreachable
	}

	s.queries++
	for i, v := range vs {
		if s.hidden[v] {
			states[i] = graph.VertexHidden
		}
	}

	for _, shard := range wantMarks {
		s.filters++
		filter := graph.NewVertexFilter(len(s.hidden))
		for v := range s.hidden {
			filter.Add(v)
		}
		marks = append(marks, graph.ShardMarks{Shard: shard, Filter: filter})
	}
	return marks, nil
}

func TestHiddenVerticesCostOnlyTheWritesThatNameThem(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		g := gateway{meta: graph.NewMetadata(graph.InitialOwners(1), nil, time.Now)}
		g.meta.ObserveSchema(graph.DefaultSchema())
		leader := &markedShard{hidden: map[graph.Vertex]bool{}}
		r := router.New(router.Config{
			Local:    g,
			Self:     "gateway",
			Replicas: func(uint32) []string { return []string{"leader"} },
			Service:  func(string) (router.Service, error) { return leader, nil },
		})
		seesHidden := func(note uint64) bool {
			m := []graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: 1, Dst: note}}
			states := map[graph.Vertex]graph.VertexState{}
			_, remote := router.VerticesToCheck(r, g.meta.Schema(), m)
			router.CheckRemoteStates(r, t.Context(), remote, states)
			return len(states) > 0
		}

		const hidden, likes = 1000, 5000
		for note := range uint64(hidden) {
			leader.hidden[graph.Vertex{Type: 2, ID: note}] = true
		}
		for note := range uint64(likes) {
			time.Sleep(time.Millisecond)
			if seesHidden(hidden + note) {
				t.Fatalf("note %d counts as hidden", hidden+note)
			}
		}
		if leader.queries > likes/40 || leader.filters > 6 {
			t.Errorf("%d likes in 5 s took %d queries and %d filters", likes, leader.queries, leader.filters)
		}

		leader.down = true
		seesHidden(7)
		leader.down = false
		if !seesHidden(7) {
			t.Error("a hidden note was not checked after a check had timed out")
		}

		leader.hidden[graph.Vertex{Type: 2, ID: hidden}] = true
		time.Sleep(graph.MarksTTL)
		if !seesHidden(hidden) {
			t.Error("a writer relies on a filter that has expired")
		}
	})
}

// Writers skip the check of a shard that does not respond, but not because one writer was in a hurry.
func TestShortDeadlineDoesNotDisableVertexStateChecks(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		g := gateway{meta: graph.NewMetadata(graph.InitialOwners(1), nil, time.Now)}
		g.meta.ObserveSchema(graph.DefaultSchema())
		r := router.New(router.Config{
			Local: g, Self: "gateway",
			Replicas: func(uint32) []string { return []string{"dead"} },
			Service:  func(string) (router.Service, error) { return nil, graph.ErrUnreachable },
		})
		m := []graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 1}}
		for _, deadline := range []time.Duration{20 * time.Millisecond, time.Minute} {
			_, remote := router.VerticesToCheck(r, g.meta.Schema(), m)
			if len(remote) != 1 {
				t.Fatalf("the writer with a deadline of %v skips the check", deadline)
			}
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			router.CheckRemoteStates(r, ctx, remote, map[graph.Vertex]graph.VertexState{})
			cancel()
		}
		if _, remote := router.VerticesToCheck(r, g.meta.Schema(), m); len(remote) > 0 {
			t.Error("the next writer waits for the unresponsive shard again")
		}
	})
}

// gateway is a store without replicas.
type gateway struct {
	router.Local
	meta *graph.Metadata
}

func (g gateway) Meta() *graph.Metadata   { return g.meta }
func (gateway) Context() context.Context  { return context.Background() }
func (gateway) IsLeader(uint32) bool      { return false }
func (gateway) CanServeStale(uint32) bool { return false }
func (gateway) IsStarting(uint32) bool    { return false }

func (gateway) LocalVertexState(graph.Vertex) graph.VertexState { return graph.VertexActive }
func (gateway) LeaderOf(uint32) string                          { return "" }
