package state_test

import (
	"fmt"
	"maps"
	"math/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// ruleCluster has three shards, and edge types with each of the optional write rules.
type ruleCluster struct {
	*jobCluster
	schema *graph.Schema
}

const ruleStart = int64(1_700_000_000e6)

func newRuleCluster(t *testing.T) *ruleCluster {
	old := graphtest.WithFriends()
	text := strings.Replace(old.YAML(), "inverse: liked_by", "inverse: liked_by\n      conflicts: {by_time: 1h}"+
		"\n      labels: one", 1) + `    - {name: vote, from: user, to: note, labels: one}
    - {name: emoji, from: user, to: note, labels: many}
    - {name: block, from: user, to: user}
    - {name: seen, from: user, to: note, labels: one, ttl: 1h}
`
	file, err := graph.ParseSchema([]byte(text))
	graphtest.Must(t, err)
	s := &ruleCluster{jobCluster: newJobCluster(t, 3)}
	s.schema, err = old.Successor(file)
	graphtest.Must(t, err)
	s.clockOffset = ruleStart
	for _, id := range s.ids() {
		s.apply(s.machines[id], true, codec.EncodeInit(s.schema, 3))
	}
	return s
}

func (c *ruleCluster) def(name string) *graph.EdgeTypeDef {
	def, _ := c.schema.EdgeType(name)
	return def
}

func (c *ruleCluster) write(mu graph.Mutation) codec.MutationEffect {
	c.t.Helper()
	ms := []graph.Mutation{mu}
	meta := graph.NewMetadata(graph.InitialOwners(1), graphtest.PageKey, time.Now)
	graphtest.Must(c.t, meta.NormalizeMutations(c.schema, ms))
	def, _ := c.schema.EdgeTypeByID(mu.Type)
	m := c.owner(def.ForwardList(ms[0].Src).Vertex)
	return c.apply(m, c.index%3 == 0, graphtest.MutateCommand(ms...))[0].([]codec.MutationEffect)[0]
}

// describe returns the time and labels of both copies of an edge, which must agree, or "" if there is none.
func (c *ruleCluster) describe(def *graph.EdgeTypeDef, src, dst uint64) string {
	c.t.Helper()
	read := func(l graph.ListKey, neighbor uint64) string {
		list, err := c.view(l).List(l)
		graphtest.Must(c.t, err)
		e, found, err := list.Get(neighbor)
		graphtest.Must(c.t, err)
		if !found {
			return ""
		}
		return fmt.Sprint(e.Time, edgelist.ParseAttributes(e.Props).Labels)
	}
	forward, inverse := read(def.ForwardList(src), dst), read(def.InverseList(dst), src)
	if forward != inverse {
		c.t.Fatalf("edge from %d to %d is %q, but its inverse is %q", src, dst, forward, inverse)
	}
	return forward
}

func withLabels(labels ...string) []byte {
	return edgelist.Attributes{Labels: slices.Compact(slices.Sorted(slices.Values(labels)))}.Encode()
}

// labeledEdge is the model of one edge. labels is nil if the edge does not exist.
type labeledEdge struct {
	time   int64
	labels map[string]bool
}

func (e labeledEdge) String() string {
	if e.labels == nil {
		return ""
	}
	return fmt.Sprint(e.time, slices.Sorted(maps.Keys(e.labels)))
}

func (e *labeledEdge) apply(many bool, op graph.Op, at int64, label string) (previous string) {
	for l := range e.labels {
		if !many || l == label {
			previous = l
		}
	}
	fresh := labeledEdge{at, map[string]bool{label: true}}
	delete(fresh.labels, "")
	togglesOff := op == graph.OpToggle && (e.labels[label] || label == "")
	removes := op == graph.OpDelete || togglesOff
	isOnlyLabel := e.labels[label] && len(e.labels) == 1
	switch {
	case e.labels == nil:
		if op.MayAdd() {
			*e = fresh
		}
	case removes && (label == "" || isOnlyLabel):
		*e = labeledEdge{}
	case removes:
		delete(e.labels, label)
	case op == graph.OpUpsert, op == graph.OpUpdate, op == graph.OpToggle && !many:
		*e = fresh
	case many:
		maps.Copy(e.labels, fresh.labels)
	}
	return previous
}

func TestLabelWritesMatchModel(t *testing.T) {
	s, rng := newRuleCluster(t), rand.New(rand.NewSource(1))
	model := map[graphtest.EdgeKey]*labeledEdge{}
	for i := range testscale.LowerForShort[int64](3000, 300) {
		def := s.def([]string{"vote", "emoji"}[rng.Intn(2)])
		k := graphtest.EdgeKey{Type: def.ID, Src: uint64(rng.Intn(4)), Dst: uint64(rng.Intn(3))}
		if model[k] == nil {
			model[k] = new(labeledEdge)
		}
		mu := graph.Mutation{Op: graph.Op(1 + rng.Intn(5)), Type: k.Type, Src: k.Src, Dst: k.Dst, Time: i + 1}
		label := []string{"", "a", "b", "c"}[rng.Intn(4)]
		if label != "" {
			mu.Props = withLabels(label)
		}
		mu.ID.Request = fmt.Sprint(i)
		before := model[k].String()
		previous := model[k].apply(def.Labels == graph.ManyLabels, mu.Op, mu.Time, label)
		for attempt := range 2 {
			got := s.write(mu)
			if got.Outcome == graph.Changed != (before != model[k].String()) || got.PreviousLabel != previous ||
				got.Created != (before == "" && model[k].labels != nil) {
				t.Fatalf("attempt %d of %+v turns %q into %q with previous label %q, but got %+v",
					attempt, mu, before, model[k], previous, got)
			}
		}
		if i%20 == 0 {
			s.drain()
			if got := s.describe(def, k.Src, k.Dst); got != model[k].String() {
				t.Fatalf("%+v turned %q into %q, want %q", mu, before, got, model[k])
			}
		}
	}
}

// A write costs 1 if it adds the edge or a label, and changes nothing if it cannot pay.
func TestQuotaOfLabelWritesMatchesModel(t *testing.T) {
	s, rng := newRuleCluster(t), rand.New(rand.NewSource(1))
	for round := range 30 {
		def := s.def([]string{"vote", "emoji"}[round%2])
		quota := &graph.Quota{Name: "q", Limit: 3, PeriodSeconds: graph.MaxQuotaPeriodSeconds}
		remaining := quota.Limit
		var edge labeledEdge

		for i := range int64(12) {
			op := []graph.Op{graph.OpAdd, graph.OpUpsert, graph.OpToggle}[rng.Intn(3)]
			mu := graph.Mutation{Op: op, Type: def.ID, Src: uint64(round), Dst: 1, Time: i + 1, Quota: quota}
			mu.ID.Request = fmt.Sprint(round, " ", i)
			label := []string{"", "up", "down", "down"}[rng.Intn(4)]
			if label != "" {
				mu.Props = withLabels(label)
			}

			next := labeledEdge{edge.time, maps.Clone(edge.labels)}
			next.apply(def.Labels == graph.ManyLabels, op, mu.Time, label)
			gainsLabel := next.labels[label] && !edge.labels[label]
			adds := edge.labels == nil || gainsLabel
			rejected := adds && remaining == 0
			if !rejected {
				edge = next
			}
			if adds && !rejected {
				remaining--
			}

			for attempt := range 2 {
				got := s.write(mu)
				if got.Outcome == graph.RejectedQuota != rejected || got.Quota.Remaining != remaining {
					t.Fatalf("attempt %d of %+v: got %+v, want rejected = %t and %d remaining",
						attempt, mu, got, rejected, remaining)
				}
			}
			s.drain()
			if got := s.describe(def, mu.Src, mu.Dst); got != edge.String() {
				t.Fatalf("after %+v, the edge is %q, want %q", mu, got, edge)
			}
		}
	}
}

func TestUpsertOfOverdueEdgeIsCharged(t *testing.T) {
	s := newRuleCluster(t)
	quota := &graph.Quota{Name: "q", Limit: 1, PeriodSeconds: graph.MaxQuotaPeriodSeconds}
	mu := graph.Mutation{Op: graph.OpUpsert, Type: s.def("seen").ID, Src: 1, Dst: 2, Quota: quota}
	for i, want := range []graph.Outcome{graph.Changed, graph.Changed, graph.RejectedQuota} {
		s.clockOffset += int64(i) * 40 * time.Minute.Microseconds() // The ttl is one hour.
		if got := s.write(mu).Outcome; got != want {
			t.Fatalf("upsert %d: outcome = %v, want %v", i, got, want)
		}
	}
}

func TestLabelsOfOneEdgeAreLimited(t *testing.T) {
	s := newRuleCluster(t)
	mu := graph.Mutation{Op: graph.OpAdd, Type: s.def("emoji").ID, Src: 1, Time: 1}
	for dst, c := range []struct{ bytes, fit int }{{2, graph.MaxLabels}, {graph.MaxLabelBytes, 15}} {
		for i := range c.fit + 1 {
			mu.Dst, mu.Props = uint64(dst), withLabels(fmt.Sprintf("%0*d", c.bytes, i))
			want := map[bool]graph.Outcome{true: graph.Changed, false: graph.RejectedLabels}[i < c.fit]
			if got := s.write(mu).Outcome; got != want {
				t.Fatalf("label %d of %d bytes: outcome = %v, want %v", i, c.bytes, got, want)
			}
		}
	}
}

// runJob changes the state of a vertex and waits for the job to end.
func (c *ruleCluster) runJob(op graph.VertexOp, v graph.Vertex) {
	c.markVertex(op, v, true)
	c.finishJobs()
}

func TestLabelsOfHiddenEdge(t *testing.T) {
	s := newRuleCluster(t)
	def := s.def("emoji")
	write := func(op graph.Op, want graph.Outcome, labels ...string) {
		t.Helper()
		mu := graph.Mutation{Op: op, Type: def.ID, Src: 1, Dst: 2, Time: 5, Props: withLabels(labels...)}
		if got := s.write(mu).Outcome; got != want {
			t.Fatalf("operation %d with %v: outcome = %v, want %v", op, labels, got, want)
		}
	}
	write(graph.OpAdd, graph.Changed, "a", "b")
	s.runJob(graph.VertexHide, def.ForwardList(1).Vertex)
	write(graph.OpAdd, graph.RejectedHidden, "c")
	write(graph.OpToggle, graph.RejectedHidden, "a")
	write(graph.OpDelete, graph.Unchanged, "c")
	write(graph.OpDelete, graph.Changed, "a")
	s.runJob(graph.VertexUnhide, def.ForwardList(1).Vertex)
	if got := s.describe(def, 1, 2); got != "5 [b]" {
		t.Errorf("the unhidden edge is %q, want only label b", got)
	}
}

func TestConditions(t *testing.T) {
	s := newRuleCluster(t)
	types := []*graph.EdgeTypeDef{s.def("follow"), s.def("block"), s.def("friend")}
	rng := rand.New(rand.NewSource(1))
	key := func(def *graph.EdgeTypeDef, src, dst uint64) graphtest.EdgeKey {
		if def.Symmetric {
			src, dst = min(src, dst), max(src, dst)
		}
		return graphtest.EdgeKey{Type: def.ID, Src: src, Dst: dst}
	}
	exists := map[graphtest.EdgeKey]bool{}
	for range 500 {
		def, users := types[rng.Intn(3)], rng.Perm(4)
		mu := graph.Mutation{Op: graph.OpToggle, Type: def.ID, Src: uint64(users[0]), Dst: uint64(users[1]), Time: 1}
		want := codec.MutationEffect{Outcome: graph.Changed}
		for i := range rng.Intn(3) {
			other := types[rng.Intn(3)]
			c := graph.Condition{Type: other.ID, Reverse: rng.Intn(2) == 0, Absent: rng.Intn(2) == 0}
			k := key(other, mu.Src, mu.Dst)
			if c.Reverse {
				k = key(other, mu.Dst, mu.Src)
			}
			mu.Conditions = append(mu.Conditions, c)
			if exists[k] == c.Absent && want.Outcome == graph.Changed {
				want = codec.MutationEffect{Outcome: graph.RejectedCondition, Detail: int64(i)}
			}
		}
		k := key(def, mu.Src, mu.Dst)
		exists[k] = exists[k] != (want.Outcome == graph.Changed)
		got := s.write(mu)
		s.drain()
		if got.Outcome != want.Outcome || got.Detail != want.Detail ||
			exists[k] != (s.describe(def, mu.Src, mu.Dst) != "") {
			t.Fatalf("%+v: effect = %+v, want %+v and exists = %v", mu, got, want, exists[k])
		}
	}
}

func TestConditionsSeeHiddenButNotOverdueEdges(t *testing.T) {
	for _, name := range []string{"block", "friend"} {
		for _, users := range [][2]uint64{{1, 2}, {2, 1}} {
			s := newRuleCluster(t)
			def, a, b := s.def(name), users[0], users[1]
			expiry := edgelist.Attributes{ExpireAt: ruleStart + time.Hour.Microseconds()}.Encode()
			s.write(graph.Mutation{Op: graph.OpAdd, Type: def.ID, Src: a, Dst: b, Time: 1, Props: expiry})
			want := func(when string, exists bool) {
				t.Helper()
				for _, mu := range []graph.Mutation{{Src: a, Dst: b}, {Src: b, Dst: a}} {
					mu.Op, mu.Type = graph.OpDelete, s.def("follow").ID
					mu.Conditions = []graph.Condition{{Type: def.ID, Reverse: mu.Src == b, Absent: !exists}}
					if got := s.write(mu).Outcome; got != graph.Unchanged {
						t.Errorf("%s edge %v is %s: outcome of %+v = %v", name, users, when, mu, got)
					}
				}
			}
			s.runJob(graph.VertexHide, def.ForwardList(a).Vertex)
			want("hidden", true)
			s.runJob(graph.VertexUnhide, def.ForwardList(a).Vertex)
			want("visible", true)
			s.clockOffset += time.Hour.Microseconds()
			want("overdue", false)
		}
	}
}

func TestConditionIgnoresHiddenEdgeOnceOverdue(t *testing.T) {
	s := newRuleCluster(t)
	block := s.def("block")
	expiry := expiring(ruleStart + time.Hour.Microseconds())
	s.write(graph.Mutation{Op: graph.OpAdd, Type: block.ID, Src: 1, Dst: 2, Time: 1, Props: expiry})
	s.runJob(graph.VertexHide, block.ForwardList(1).Vertex)

	unlessBlocked := graph.Mutation{
		Op: graph.OpDelete, Type: s.def("follow").ID, Src: 1, Dst: 2,
		Conditions: []graph.Condition{{Type: block.ID, Absent: true}},
	}
	if got := s.write(unlessBlocked).Outcome; got != graph.RejectedCondition {
		t.Errorf("before the expiry: got %v, want RejectedCondition", got)
	}
	s.clockOffset += time.Hour.Microseconds()
	if got := s.write(unlessBlocked).Outcome; got != graph.Unchanged {
		t.Errorf("after the expiry: got %v, want Unchanged", got)
	}
}

// randomLateEvents returns adds and deletes of a few likes with many ties. Some adds expire within a minute.
func randomLateEvents(rng *rand.Rand, def *graph.EdgeTypeDef) (events []graph.Mutation) {
	for range 40 {
		mu := graph.Mutation{
			Op:   []graph.Op{graph.OpAdd, graph.OpAdd, graph.OpUpsert, graph.OpDelete}[rng.Intn(4)],
			Type: def.ID, Src: uint64(rng.Intn(4)), Dst: uint64(rng.Intn(3)), Time: ruleStart - rng.Int63n(3),
		}
		a := edgelist.Attributes{Labels: []string{fmt.Sprint(rng.Intn(3))}}
		if mu.Op != graph.OpDelete {
			if rng.Intn(4) == 0 {
				a.ExpireAt = ruleStart + rng.Int63n(60e6) + 1
			}
			mu.Props = a.Encode()
		}
		events = append(events, mu)
	}
	return events
}

// winners returns the likes that remain once all expiring ones are gone.
func winners(events []graph.Mutation) map[[2]uint64]string {
	best := map[[2]uint64]string{} // The strings sort by time, then deletes and expiries last, then by label.
	for _, mu := range events {
		k, a := [2]uint64{mu.Src, mu.Dst}, edgelist.ParseAttributes(mu.Props)
		text := fmt.Sprint(mu.Time, a.Labels)
		if mu.Op == graph.OpDelete || a.ExpireAt != 0 {
			text = fmt.Sprint(mu.Time, " gone")
		}
		best[k] = max(best[k], text)
	}
	maps.DeleteFunc(best, func(_ [2]uint64, text string) bool { return strings.HasSuffix(text, "gone") })
	return best
}

func TestOrderOfEventsDoesNotMatter(t *testing.T) {
	for seed := range testscale.LowerForShort[int64](24, 2) {
		s := newRuleCluster(t)
		like, rng := s.def("like"), rand.New(rand.NewSource(seed))
		events := randomLateEvents(rand.New(rand.NewSource(seed/4)), like) // Four seeds share a set of events.
		want := winners(events)
		for range rng.Intn(len(events)) {
			events = append(events, events[rng.Intn(len(events))])
		}
		for note := range uint64(3) {
			events = append(events, graph.Mutation{Op: graph.OpAdd, Type: s.def("published").ID, Src: 9, Dst: note})
		}
		rng.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
		for _, mu := range events {
			s.write(mu)
			s.clockOffset += rng.Int63n(2e6)
			if id := uint32(rng.Intn(12)); id < 3 {
				s.apply(s.machines[id], true, []byte{codec.CmdExpire})
				s.restart(id)
			}
		}
		s.clockOffset += time.Minute.Microseconds()
		for _, id := range s.ids() {
			s.apply(s.machines[id], true, []byte{codec.CmdExpire})
		}
		s.drain()
		for i := range uint64(12) {
			if got := s.describe(like, i/3, i%3); got != want[[2]uint64{i / 3, i % 3}] {
				t.Fatalf("seed %d: like from %d to %d is %q, want %v", seed, i/3, i%3, got, want)
			}
		}
		received := graph.CounterRef{Vertex: like.ForwardList(9).Vertex, Metric: 1}
		got, err := s.owner(received.Vertex).Counters().Get(codec.CounterRowRef(&received), 0)
		if err != nil || got.Value != int64(len(want)) {
			t.Fatalf("seed %d: derived counter = %d, %v; want %d", seed, got.Value, err, len(want))
		}
	}
}

func TestWriteBeforeConflictWindow(t *testing.T) {
	s := newRuleCluster(t)
	add := graph.Mutation{Op: graph.OpAdd, Type: s.def("like").ID, Src: 1, Dst: 2, Time: ruleStart}
	want := func(mu graph.Mutation, outcome graph.Outcome) {
		t.Helper()
		if got := s.write(mu).Outcome; got != outcome {
			t.Fatalf("%+v: outcome = %v, want %v", mu, got, outcome)
		}
	}
	want(withOp(add, graph.OpDelete), graph.Unchanged)
	// The tombstone must last until the add is too old, to the microsecond.
	s.clockOffset = ruleStart + time.Hour.Microseconds() - int64(s.index) - 1
	want(add, graph.Unchanged)
	want(add, graph.RejectedTooOld)
	want(withOp(add, graph.OpDelete), graph.RejectedTooOld)
	s.clockOffset += time.Minute.Microseconds()
	add.AllowOld = true
	want(add, graph.Changed)
}
