package state_test

import (
	"fmt"
	"math/rand"
	"strings"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// stepBackfill applies the next backfill step of m and reports whether there was one.
func (tc *testCluster) stepBackfill(m *state.Machine, commit bool, maxOwned, maxScanned int) bool {
	tc.t.Helper()
	v, err := m.Views().Acquire()
	graphtest.Must(tc.t, err)
	defer v.Release()
	step, ok, err := v.NextBackfill(maxOwned, maxScanned)
	graphtest.Must(tc.t, err)
	if ok {
		tc.apply(m, commit, step.Encode())
	}
	return ok
}

// stepFanOut continues a random fan-out of m and reports whether there was one.
func (tc *testCluster) stepFanOut(m *state.Machine, rng *rand.Rand) bool {
	fanOuts := m.Applied().FanOuts
	if len(fanOuts) == 0 {
		return false
	}
	tc.apply(m, rng.Intn(2) == 0, codec.EncodeFanOutStep(fanOuts[rng.Intn(len(fanOuts))].Key))
	return true
}

func (tc *testCluster) verifyDerivedCounters(sum graph.EdgeType, metric graph.Metric) {
	tc.t.Helper()
	for user := uint64(1); user <= 30; user++ {
		want := tc.model.Received(user, sum)
		got := tc.counterValue(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: user}, Metric: metric})
		if got != want {
			tc.t.Errorf("metric %d of user %d = %d, want %d", metric, user, got, want)
		}
	}
}

// withWeights returns the successor of s that has the counters of graphtest.WithFavorites, and a counter "score"
// that weighs the edges of one type.
func withWeights(t *testing.T, s *graph.Schema, sum string, weights graph.Weights) *graph.Schema {
	t.Helper()
	metric := fmt.Sprintf("        - {name: score, derived: {sum: %s, over: published, weights: %s}}\n", sum, weights)
	text := strings.NewReplacer(
		"    - name: note\n", metric+"    - name: note\n",
		"- name: "+sum+"\n", "- name: "+sum+"\n      labels: one\n",
		"version: 2\n", "",
	).Replace(graphtest.WithFavorites(t).YAML())

	file, err := graph.ParseSchema([]byte(text))
	graphtest.Must(t, err)
	next, err := s.Successor(file)
	graphtest.Must(t, err)
	return next
}

// verifyScores compares the counter that withWeights adds for favorites with the model.
func (tc *testCluster) verifyScores(schema *graph.Schema, weights graph.Weights) {
	tc.t.Helper()
	want := map[uint64]int64{}
	for published := range tc.model {
		for favorite, e := range tc.model {
			if published.Type == 4 && favorite.Type == 2 && favorite.Dst == published.Dst {
				want[published.Src] += weights[strings.Join(edgelist.ParseAttributes(e.Props).Labels, "")]
			}
		}
	}

	score, _ := schema.Metric(1, "score")
	for user := range uint64(30) {
		got := tc.counterValue(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: user}, Metric: score.ID})
		if got != want[user] {
			tc.t.Errorf("score of user %d = %d, want %d", user, got, want[user])
		}
	}
}

// randomLabeledMutation is like graphtest.RandomMutation, but gives most edges a label.
func randomLabeledMutation(rng *rand.Rand, types []graph.EdgeType) graph.Mutation {
	mu := graphtest.RandomMutation(rng, types)
	if n := rng.Intn(4); n > 0 && mu.Op != graph.OpDelete {
		mu.Props = edgelist.Attributes{Labels: []string{fmt.Sprint(n)}, Data: mu.Props}.Encode()
	}
	return mu
}

// This test adds derived counters and changes their weights during random writes, splits, restarts, delayed
// deliveries and repeated backfill steps. The counters must converge to the model's values, and consistency
// checks must pass while the backfills are in progress.
func TestRandomBackfillsMatchModel(t *testing.T) {
	t.Parallel()
	seeds := testscale.LowerForShort[int64](60, 2)
	if testscale.Long() {
		seeds = 2000
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runRandomBackfill(t, seed) })
	}
}

func runRandomBackfill(t *testing.T, seed int64) {
	rng := rand.New(rand.NewSource(seed))
	s := newTestCluster(t, 1+rng.Intn(3))
	s.stepOwners = int(seed % 3)
	types := []graph.EdgeType{1, 2, 2, 4, 4}
	for range 80 {
		s.mutate(randomLabeledMutation(rng, types), rng.Intn(2) == 0)
	}
	schema := withWeights(t, graph.DefaultSchema(), "favorite", graph.Weights{"1": 1, "3": -1})
	weights := graph.Weights{"1": 2, "2": -3}
	newSchemaCmd := codec.EncodeInit(schema, len(s.machines))
	pick := func() *state.Machine { ids := s.ids(); return s.machines[ids[rng.Intn(len(ids))]] }
	for step := range 200 {
		if step == 100 {
			schema = withWeights(t, schema, "favorite", weights)
			newSchemaCmd = codec.EncodeInit(schema, len(s.machines))
		}
		if rng.Intn(3) == 0 {
			s.stepFanOut(pick(), rng)
		}
		switch n := rng.Intn(20); {
		case n < 8:
			s.mutate(randomLabeledMutation(rng, types), rng.Intn(2) == 0)
		case n < 12:
			from, to := pick().Config().ID, pick().Config().ID
			if d := s.nextDelivery(from, to, 1+rng.Intn(3)); d != nil && from != to {
				s.deliver(to, d, rng.Intn(2) == 0)
			}
		case n < 15:
			s.stepBackfill(pick(), rng.Intn(2) == 0, 1+rng.Intn(2), 1+rng.Intn(4))
		case n == 15:
			s.apply(pick(), rng.Intn(2) == 0, newSchemaCmd)
		case n == 16 && rng.Intn(3) == 0:
			s.restart(pick().Config().ID)
		case n == 17 && len(s.machines) < 6:
			m := pick()
			if m.Applied().Descriptor.First < m.Applied().Descriptor.Last {
				at := max(m.Applied().Descriptor.First+1,
					min(m.Applied().Descriptor.Last, graph.SlotOf(graph.Vertex{Type: 2, ID: uint64(1 + rng.Intn(12))})))
				s.apply(m, false, codec.Split{Child: uint32(len(s.machines)), At: at}.Encode())
			}
		case n == 18 && step%40 == 0:
			s.drain()
			s.verify()
		}
	}
	for _, id := range s.ids() {
		s.apply(s.machines[id], false, newSchemaCmd)
	}
	s.drain()
	s.verify() // Verify the partial backfill.
	for _, id := range s.ids() {
		for s.stepBackfill(s.machines[id], rng.Intn(2) == 0, 2, 3) {
			s.mutate(randomLabeledMutation(rng, types), rng.Intn(2) == 0)
			graphtest.Commit(t, s.machines[id])
		}
		if b := s.machines[id].Applied().Backfills; len(b) > 0 {
			t.Errorf("shard %d has unfinished backfills: %+v", id, b)
		}
	}
	s.drain()
	s.verify()
	for _, id := range s.ids() {
		for s.stepFanOut(s.machines[id], rng) {
		}
	}
	s.drain()
	s.verify()
	s.verifyDerivedCounters(1, 1)
	s.verifyDerivedCounters(2, 2)
	s.verifyScores(schema, weights)
}

// A backfill step has no effect if it is repeated or does not start at the current cursor.
func TestBackfillStepsAreIdempotent(t *testing.T) {
	s := newTestCluster(t, 1)
	for note := uint64(1); note <= 6; note++ {
		s.mutate(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: 1, Dst: note, Time: 1}, false)
		s.mutate(graph.Mutation{Op: graph.OpAdd, Type: 2, Src: 9, Dst: note, Time: 1}, true)
	}
	m := s.machines[0]
	s.apply(m, true, codec.EncodeInit(graphtest.WithFavorites(t), 1))
	v, err := m.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	first, ok, err := v.NextBackfill(2, 100)
	graphtest.Must(t, err)
	if !ok {
		t.Fatal("NextBackfill returned no step")
	}
	wrongCursor := first
	wrongCursor.From[0]++
	for range 3 {
		s.apply(m, true, first.Encode(), wrongCursor.Encode())
	}
	ref := graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 1}, Metric: 2}
	if got := s.counterValue(ref); got != 2 {
		t.Errorf("counter after applying a two-note step three times = %d, want 2", got)
	}
	for s.stepBackfill(m, true, 2, 100) {
	}
	if got := s.counterValue(ref); got != 6 {
		t.Errorf("counter after the backfill = %d, want 6", got)
	}
}

// Free-form counter keys sort after the vertices of a slot and can be shorter than vertex keys. A
// backfill must move past them. Seeking back to the vertices would make it loop forever.
func TestBackfillSkipsNonVertexKeys(t *testing.T) {
	s := newTestCluster(t, 1)
	m := s.machines[0]
	for note := uint64(1); note <= 6; note++ {
		s.mutate(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: 1, Dst: note, Time: 1}, false)
		s.mutate(graph.Mutation{Op: graph.OpAdd, Type: 2, Src: 9, Dst: note, Time: 1}, true)
		s.apply(m, true, graphtest.EditCommand("",
			graph.CounterEdit{Counter: graph.CounterRef{Key: string(rune('a' + note))}, Kind: counter.Put, Value: 1}))
	}
	s.apply(m, true, codec.EncodeInit(graphtest.WithFavorites(t), 1))
	for s.stepBackfill(m, true, 2, 100) {
	}
	if got := s.counterValue(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 1}, Metric: 2}); got != 6 {
		t.Errorf("counter = %d, want 6", got)
	}
}

// A backfill step must count edges that were added after the step was planned. This includes edges
// in the unwritten batch and edges earlier in the same log entry.
func TestBackfillStepSeesUnwrittenChanges(t *testing.T) {
	s := newTestCluster(t, 1)
	add := func(et graph.EdgeType, src, note uint64) graph.Mutation {
		return graph.Mutation{Op: graph.OpAdd, Type: et, Src: src, Dst: note, Time: 1}
	}
	s.mutate(add(4, 1, 1), false)
	s.mutate(add(2, 1, 1), true)
	m := s.machines[0]
	s.apply(m, true, codec.EncodeInit(graphtest.WithFavorites(t), 1))
	v, err := m.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	all, _, err := v.NextBackfill(100, 100)
	graphtest.Must(t, err)
	s.mutate(add(4, 1, 2), false)
	s.mutate(add(2, 5, 2), false)
	s.apply(m, true, graphtest.MutateCommand(add(4, 1, 3), add(2, 5, 3), add(2, 6, 3)), all.Encode(),
		graphtest.MutateCommand(add(2, 7, 3)))
	if got := s.counterValue(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 1}, Metric: 2}); got != 5 {
		t.Errorf("counter = %d, want 5", got)
	}
}

// A new derived counter needs no backfill if the shard has no edges of the summed type.
func TestNoBackfillWithoutEdges(t *testing.T) {
	s := newTestCluster(t, 1)
	s.mutate(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: 1, Dst: 7, Time: 1}, true)
	s.apply(s.machines[0], true, codec.EncodeInit(graphtest.WithFavorites(t), 1))
	if b := s.machines[0].Applied().Backfills; len(b) > 0 {
		t.Errorf("backfills = %+v, want none", b)
	}
	s.mutate(graph.Mutation{Op: graph.OpAdd, Type: 2, Src: 3, Dst: 7, Time: 1}, true)
	s.drain()
	if got := s.counterValue(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 1}, Metric: 2}); got != 1 {
		t.Errorf("counter = %d, want 1", got)
	}
}
