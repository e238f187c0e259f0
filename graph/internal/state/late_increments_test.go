package state_test

import (
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// newViewsCluster returns a cluster whose notes have views with periods, and the type and metric of those views.
func newViewsCluster(t *testing.T, shards int) (_ *jobCluster, views graph.CounterRef) {
	file, err := graph.ParseSchema([]byte(strings.Replace(graphtest.WithFriends().YAML(),
		"- name: views\n", "- name: views\n          periods: {step: 1d, keep: 7d}\n", 1)))
	graphtest.Must(t, err)
	schema, err := graphtest.WithFriends().Successor(file)
	graphtest.Must(t, err)

	s := newJobCluster(t, shards)
	s.clockOffset = ruleStart
	for _, id := range s.ids() {
		s.apply(s.machines[id], true, codec.EncodeInit(schema, shards))
	}

	def, _ := schema.Metric(2, "views")
	return s, graph.CounterRef{Vertex: graph.Vertex{Type: 2}, Metric: def.ID}
}

func (jc *jobCluster) increment(e graph.CounterEdit, commit bool) graph.EditResult {
	e.Kind = counter.Add
	return jc.apply(jc.owner(e.Counter.Vertex), commit, graphtest.EditCommand("", e))[0].([]graph.EditResult)[0]
}

func TestDeletionDefeatsOlderIncrements(t *testing.T) {
	s, views := newViewsCluster(t, 1)
	deleteNote := func() int64 {
		defer s.finishJobs()
		return s.markVertex(graph.VertexDelete, views.Vertex, true).Job.StartTime
	}
	want := func(e graph.CounterEdit, changed bool, value int64) graph.EditResult {
		t.Helper()
		e.Counter = views
		e.Value = 1

		got := s.increment(e, true)
		if got.Err != nil || got.Changed != changed || got.Value != value {
			t.Fatalf("%+v: got %+v, want the value %d and changed = %t", e, got, value, changed)
		}
		return got
	}

	// The first level keeps no record of a deletion.
	want(graph.CounterEdit{Time: deleteNote()}, true, 1)

	s.raiseLevel()
	deletedAt := deleteNote()
	quota := &graph.Quota{Name: "q", Limit: 1, PeriodSeconds: 86400}
	if got := want(graph.CounterEdit{Time: deletedAt, Receipt: "r", Quota: quota}, false, 0); got.Quota.Remaining != 1 {
		t.Errorf("got the quota %+v, want it unused", got.Quota)
	}
	want(graph.CounterEdit{Time: deletedAt + 1, Receipt: "r", Quota: quota}, true, 1)
	want(graph.CounterEdit{}, true, 2)

	// The rule outlasts the periods of the metric.
	s.clockOffset += (400 * 24 * time.Hour).Microseconds()
	s.sweep()
	s.restart(0)
	want(graph.CounterEdit{Time: deletedAt - 1}, false, 2)
}

func TestDeletionWithWrongClockDefeatsNoIncrement(t *testing.T) {
	s := newViewsShard(t, kvtest.NewMem(graph.Merger()), sevenPeriods)
	s.raiseLevel()

	note := noteViews(1).Vertex
	s.apply(codec.EncodeMarks(codec.MarkCommand{Op: graph.VertexDelete, Vertex: note}))
	job := s.Applied().Jobs[0]
	s.apply(codec.EncodeJobSteps(graphtest.JobStep(t, s.Machine, job, 1)))
	s.apply(codec.EncodeJobEnds(codec.JobEnd{Vertex: note, Job: job.Job}))

	s.setClockBack(24 * time.Hour)
	s.view(1, 3, 0)
	if got := s.window(noteViews(1)); got != 3 {
		t.Errorf("got %d views, want 3", got)
	}
}

// A replica may apply a whole deletion before it writes anything, whereas another one has written each entry.
func TestUnwrittenDeletionDefeatsIncrement(t *testing.T) {
	s, views := newViewsCluster(t, 1)
	s.raiseLevel()

	m := s.machines[0]
	job := uint64(m.Applied().Position + 1)
	late := graph.CounterEdit{Counter: views, Kind: counter.Add, Value: 1, Time: s.now()}
	results := s.apply(m, true,
		codec.EncodeMarks(codec.MarkCommand{Op: graph.VertexDelete, Vertex: views.Vertex}),
		codec.EncodeJobSteps(codec.JobStep{Vertex: views.Vertex, Job: job, Edges: 1}),
		codec.EncodeJobEnds(codec.JobEnd{Vertex: views.Vertex, Job: job}),
		graphtest.EditCommand("", late))

	if got := results[3].([]graph.EditResult)[0]; got.Err != nil || got.Changed {
		t.Errorf("got %+v, want no change and no error", got)
	}
}

// Views arrive late and repeatedly while notes are deleted, and shards restart and split. A note must have exactly the
// views that have happened since its last deletion.
func TestReplayedViewsMatchModel(t *testing.T) {
	t.Parallel()
	for seed := range testscale.LowerForShort[int64](20, 2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runReplayedViews(t, seed) })
	}
}

func runReplayedViews(t *testing.T, seed int64) {
	const notes = 6
	rng := rand.New(rand.NewSource(seed))
	s, views := newViewsCluster(t, 1+rng.Intn(3))
	s.raiseLevel()

	var stream []graph.CounterEdit
	var want [notes]int64
	for i := range 200 {
		views.Vertex.ID = uint64(rng.Intn(notes))
		if rng.Intn(20) == 0 {
			s.finishJobs() // A request during a deletion would not start another one.
			s.markVertex(graph.VertexDelete, views.Vertex, rng.Intn(2) == 0)
			want[views.Vertex.ID] = 0
			continue
		}

		s.clockOffset += 10
		stream = append(stream, graph.CounterEdit{Counter: views, Value: 1, Time: s.now(), Receipt: fmt.Sprint(i)})
		want[views.Vertex.ID]++

		s.increment(stream[rng.Intn(len(stream))], rng.Intn(2) == 0)
		s.randomBackgroundStep(rng)
	}

	s.finishJobs()
	for _, e := range slices.Backward(stream) {
		s.increment(e, false)
	}

	s.finishAndVerify()
	for id := range uint64(notes) {
		views.Vertex.ID = id
		if got := s.counterValue(views); got != want[id] {
			t.Errorf("note %d has %d views, want %d", id, got, want[id])
		}
	}
}
