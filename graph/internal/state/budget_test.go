package state_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

func generate[T any](n int, item func(i uint64) T) []T {
	items := make([]T, n)
	for i := range items {
		items[i] = item(uint64(i))
	}
	return items
}

// mutateFully proposes mutations until all have been applied, as a leader does. They must have the given
// outcome. It returns how many of them each entry has applied.
func (tc *testCluster) mutateFully(m *state.Machine, want graph.Outcome, ms ...graph.Mutation) (perEntry []int) {
	tc.t.Helper()
	for len(ms) > 0 {
		effects := tc.apply(m, true, graphtest.MutateCommand(ms...))[0].([]codec.MutationEffect)
		for i, effect := range effects {
			if effect.Outcome != want {
				tc.t.Fatalf("%+v: outcome = %v, want %v", ms[i], effect.Outcome, want)
			}
		}
		ms = ms[len(effects):]
		perEntry = append(perEntry, len(effects))
		if len(perEntry) > 100 {
			tc.t.Fatalf("the entries applied only %v mutations", perEntry)
		}
	}
	return perEntry
}

func (tc *testCluster) wantCounts(what string, got []int, want ...int) {
	tc.t.Helper()
	if !slices.Equal(got, want) {
		tc.t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// The exact counts in this file are part of the log's format. A later version must replay a log with the same result.
func TestSmallWritesOfLargeEdgesAreBounded(t *testing.T) {
	s := newTestCluster(t, 2)
	s.setLikeOptions(`"labels":"many"`)
	m := s.machines[0]
	user, _ := graphtest.CrossShardPair()
	likes := func(a edgelist.Attributes) []graph.Mutation {
		return generate(3000, func(note uint64) graph.Mutation {
			return graph.Mutation{Op: graph.OpAdd, Type: 1, Src: user, Dst: note, Time: 1, Props: a.Encode()}
		})
	}
	props, err := graph.EncodeProps(map[string]string{"p": strings.Repeat("x", 900)})
	graphtest.Must(t, err)
	s.mutateFully(m, graph.Changed, likes(edgelist.Attributes{Data: props})...)
	labels := likes(edgelist.Attributes{Labels: []string{"a"}})
	s.wantCounts("labels per entry", s.mutateFully(m, graph.Changed, labels...), 1350, 1330, 320)

	rows := graphtest.OutboxAfter(t, m, 1, 0)
	v, err := m.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	for after := v.ChangesTrimmed; after < v.Position; {
		var part [][]byte
		part, after, err = v.ChangeRows(t.Context(), after)
		graphtest.Must(t, err)
		rows = append(rows, part...)
	}
	for _, row := range rows {
		if len(row) > codec.FullRowBytes+3<<10 {
			t.Fatalf("a row has %d bytes", len(row))
		}
	}
	if res := s.deliver(1, s.nextDelivery(0, 1, len(rows)), false); res.Rejected == "" || res.Cursor == 0 {
		t.Errorf("a delivery of all rows returned %+v, want partial progress", res)
	}
	s.drain()
	s.wantEdgesAndEntries(3000, 0)
}

func TestCommandsShareTheBudgetOfAnEntry(t *testing.T) {
	s := newTestCluster(t, 2)
	m := s.machines[0]
	user, note := graphtest.CrossShardPair()
	remoteUser := graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 1)
	s.mutateFully(s.machines[1], graph.Changed, expiringLike(remoteUser, graphtest.IDInSlots(2, 0, 100, 1), 0))

	s.workLimit = 6
	toggle := graph.Mutation{Op: graph.OpToggle, Type: 1, Src: user, Dst: note, Time: 1}
	batch := graphtest.MutateCommand(slices.Repeat([]graph.Mutation{toggle}, 10)...)
	mark := codec.EncodeMarks(codec.MarkCommand{Op: graph.VertexHide, Vertex: graph.Vertex{Type: 1, ID: user}})
	edit := graphtest.EditCommand("", graph.CounterEdit{Counter: graph.CounterRef{Key: "k"}, Kind: counter.Put})
	results := s.apply(m, true, batch, batch, batch, batch, batch, mark, edit, s.nextDelivery(1, 0, 1).Encode())

	applied := generate(4, func(i uint64) int { return len(results[i].([]codec.MutationEffect)) })
	s.wantCounts("mutations per command", applied, 3, 1, 1, 1)
	for _, res := range results[4:7] {
		if res != (codec.Postponed{}) {
			t.Errorf("a command beyond the hard limit returned %+v", res)
		}
	}
	if res := results[7].([]codec.DeliverResult)[0]; res.Rejected != "" {
		t.Errorf("the clients' commands have held up a delivery: %+v", res)
	}
	s.drain()
	s.wantEdgesAndEntries(1, 0)
}

func TestRejectedAddsDoNotSearchForOverdueEdges(t *testing.T) {
	const degree = 5000
	s := newTestCluster(t, 1)
	def := s.setLikeOptions(fmt.Sprint(`"max_out_degree":`, degree))
	m := s.machines[0]
	likes := generate(degree+graph.MaxBatch, func(note uint64) graph.Mutation { return expiringLike(1, note, 0) })
	s.mutateFully(m, graph.Changed, likes[:degree]...)
	slot := graph.SlotOf(def.ForwardList(1).Vertex)
	s.wantOutcome(graph.Changed, expiringLike(graphtest.IDInSlots(1, slot, slot, 2), 1, expiryStep))
	s.clockOffset = expiryStep
	s.wantCounts("rejections per entry", s.mutateFully(m, graph.RejectedDegree, likes[degree:]...), graph.MaxBatch)
	s.wantEdgesAndEntries(degree, 0) // The first add has swept the slot, so the others found nothing due.
}

// After max_out_degree has been lowered, one add can depend on any number of overdue edges.
func TestAddWaitsForOverdueEdges(t *testing.T) {
	s := newTestCluster(t, 1)
	m := s.machines[0]
	s.mutateFully(m, graph.Changed, generate(100, func(i uint64) graph.Mutation {
		return expiringLike(1, i, expiryStep)
	})...)
	s.setLikeOptions(`"max_out_degree":1`)
	s.clockOffset = expiryStep
	s.workLimit = 120
	if res := s.apply(m, true, []byte{codec.CmdExpire})[0].(codec.ExpireResult); !res.Edges {
		t.Errorf("an unfinished sweep returned %+v", res)
	}
	s.wantEdgesAndEntries(80, 80)
	add := expiringLike(1, 100, 0)
	add.ID.Request = "a postponement is not a result"
	s.wantCounts("adds per entry", s.mutateFully(m, graph.Changed, add), 0, 0, 0, 1)
	s.wantEdgesAndEntries(1, 0)
}

func TestOwnersAreVisitedOncePerCommand(t *testing.T) {
	const owners = 30
	s := newTestCluster(t, 1)
	m := s.machines[0]
	edges := func(op graph.Op, name string, users, notes uint64) []graph.Mutation {
		def, _ := m.Applied().Schema.EdgeType(name)
		return generate(int(users*notes), func(i uint64) graph.Mutation {
			mu := graph.Mutation{Op: op, Type: def.ID, Src: 1 + i%users, Dst: i / users, Time: 1}
			s.model.Apply(mu)
			return mu
		})
	}
	s.mutateFully(m, graph.Changed, edges(graph.OpAdd, "published", owners, 25)...)
	s.mutateFully(m, graph.Changed, edges(graph.OpAdd, "favorite", 1, 25)...)
	s.workLimit = 1230
	s.wantCounts("likes of one note", s.mutateFully(m, graph.Changed, edges(graph.OpAdd, "like", 50, 1)...), 50)
	s.verifyDerivedCounters(1, 1)

	// The owners change while the shard's last likes have not been subtracted yet.
	s.wantCounts("mixed writes", s.mutateFully(m, graph.Changed, slices.Concat(edges(graph.OpDelete, "like", 50, 1),
		edges(graph.OpDelete, "published", 5, 1), edges(graph.OpAdd, "published", 2, 1))...), 57)
	s.verifyDerivedCounters(1, 1)
	likes := edges(graph.OpAdd, "like", 1, 25)
	s.wantCounts("likes of many notes", s.mutateFully(m, graph.Changed, likes...), 11, 10, 4)
	s.verifyDerivedCounters(1, 1)

	s.apply(m, true, codec.EncodeInit(graphtest.WithFavorites(t), 1))
	steps := 0
	for s.stepBackfill(m, true, 100, 100) {
		steps++
	}
	s.wantCounts("backfill steps", []int{steps}, 3)
	favorite, _ := m.Applied().Schema.EdgeType("favorite")
	s.verifyDerivedCounters(favorite.ID, 2)
}

func TestReceiptsOfDeletedVertexAreRemovedInSteps(t *testing.T) {
	note := graph.Vertex{Type: 2, ID: 1}
	edits := generate(graph.MaxBatch, func(i uint64) graph.CounterEdit {
		return graph.CounterEdit{
			Counter: graph.CounterRef{Vertex: note, Metric: 1}, Kind: counter.Add, Value: 1, Receipt: fmt.Sprint(i),
		}
	})
	var states []string
	for _, commit := range []bool{true, false} { // Replicas differ in which rows they have written.
		s := newTestCluster(t, 1)
		m := s.machines[0]
		s.apply(m, true, graphtest.EditCommand("", edits[:5000]...))
		s.apply(m, commit, graphtest.EditCommand("", edits[5000:]...))
		s.apply(m, commit, codec.EncodeMarks(codec.MarkCommand{Op: graph.VertexDelete, Vertex: note}))
		job := m.Applied().Jobs[0]
		s.apply(m, commit, codec.EncodeJobSteps(codec.JobStep{Vertex: note, Job: job.Job, From: job.Cursor, Edges: 1}))
		var remaining []int
		var keys strings.Builder
		for len(m.Applied().Jobs) > 0 && len(remaining) < 10 {
			s.apply(m, true, codec.EncodeJobEnds(codec.JobEnd{Vertex: note, Job: job.Job}))
			n := 0
			graphtest.Must(t, kv.ForEach(s.store, kv.PrefixSpan(codec.ReceiptPrefix(note)), func(key, _ []byte) error {
				n++
				keys.Write(key)
				return nil
			}))
			remaining = append(remaining, n)
		}
		s.wantCounts("remaining receipts", remaining, 1808, 0)
		states = append(states, keys.String())
	}
	if states[0] != states[1] {
		t.Error("the replicas have removed different receipts")
	}
}

// The busy notes that come first use up the budget of every entry that starts the waiting fan-outs.
func TestBusyNotesDoNotStarveWaitingFanOuts(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(`
vertices:
  - {name: user, metrics: [{name: views_received, derived: {sum: views, over: published}}]}
  - {name: note, metrics: [{name: views}]}
edges: [{name: published, from: user, to: note}]
`))
	graphtest.Must(t, err)
	s := newTestClusterWithSchema(t, 1, schema)
	m := s.machines[0]

	const notes, rounds = 5, 3
	s.mutateFully(m, graph.Changed, generate(notes, func(i uint64) graph.Mutation {
		return graph.Mutation{Op: graph.OpAdd, Type: 1, Src: i, Dst: i, Time: 1}
	})...)
	views := generate(notes, func(i uint64) graph.CounterEdit {
		note := graph.Vertex{Type: 2, ID: i}
		return graph.CounterEdit{Counter: graph.CounterRef{Vertex: note, Metric: 1}, Kind: counter.Add, Value: 2}
	})

	s.workLimit = 10
	for range rounds {
		for _, view := range views {
			s.apply(m, true, graphtest.EditCommand("", view))
		}

		// These are the steps of a leader.
		s.apply(m, true, codec.EncodeFanOutStep(codec.FanOutKey{}))
		for _, f := range m.Applied().FanOuts {
			if !f.IsWaiting() {
				s.apply(m, true, codec.EncodeFanOutStep(f.Key))
			}
		}
	}

	for id := range uint64(notes) {
		author := graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: id}, Metric: 1}
		got, err := m.Counters().Get(codec.CounterRowRef(&author), 0)
		if err != nil || got.Value != 2*rounds {
			t.Errorf("author %d has %d views and the error %v, want %d", id, got.Value, err, 2*rounds)
		}
	}
}
