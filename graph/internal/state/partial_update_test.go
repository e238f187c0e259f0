package state_test

import (
	"cmp"
	"fmt"
	"math/rand"
	"strings"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// wholeEdge is the model of an edge with all its fields.
type wholeEdge struct {
	time, expireAt int64
	data, label    string
}

func (e wholeEdge) props() []byte {
	a := edgelist.Attributes{ExpireAt: e.expireAt, Data: []byte(e.data)}
	if e.label != "" {
		a.Labels = []string{e.label}
	}
	return a.Encode()
}

// updated returns e after an update that keeps some fields, and the update's outcome.
func (e wholeEdge) updated(given wholeEdge, keep graph.EdgeFields, ttl int64) (wholeEdge, graph.Outcome) {
	next := e
	if keep&graph.FieldTime == 0 {
		next.time = given.time
	}
	if keep&graph.FieldProperties == 0 {
		next.data = given.data
	}
	if keep&graph.FieldLabels == 0 {
		next.label = given.label
	}
	if keep&graph.FieldExpiry == 0 {
		next.expireAt = cmp.Or(given.expireAt, next.time+ttl)
	}

	switch {
	case next.expireAt <= next.time:
		return e, graph.RejectedEarlyExpiry
	case next.label != "" && len(next.data)+1+len(next.label) > graph.MaxProps:
		return e, graph.RejectedTooLarge
	case next == e:
		return e, graph.Unchanged
	}
	return next, graph.Changed
}

// wantEdge checks both copies of an edge.
func (c *ruleCluster) wantEdge(def *graph.EdgeTypeDef, src, dst uint64, want wholeEdge) {
	c.t.Helper()
	c.drain()
	for l, neighbor := range map[graph.ListKey]uint64{def.ForwardList(src): dst, def.InverseList(dst): src} {
		list, err := c.view(l).List(l)
		graphtest.Must(c.t, err)
		e, _, err := list.Get(neighbor)
		graphtest.Must(c.t, err)
		if e.Time != want.time || string(e.Props) != string(want.props()) {
			c.t.Fatalf("list %v has the time %d and %+v, want %+v", l, e.Time, edgelist.ParseAttributes(e.Props), want)
		}
	}
}

func TestPartialUpdatesMatchModel(t *testing.T) {
	const minute = 60 * second
	s := newRuleCluster(t)
	def := s.def("seen")
	rng := rand.New(rand.NewSource(1))

	stored := wholeEdge{time: ruleStart, expireAt: ruleStart + hour}
	s.write(graph.Mutation{Op: graph.OpAdd, Type: def.ID, Src: 1, Dst: 2, Time: stored.time})

	outcomes := map[graph.Outcome]bool{}
	for i := range testscale.LowerForShort(600, 200) {
		// All times are ahead of the log, so that the edge does not expire.
		given := wholeEdge{time: ruleStart + (1+rng.Int63n(4))*minute}
		if rng.Intn(2) == 0 {
			given.expireAt = given.time + minute
		}
		if rng.Intn(2) == 0 {
			given.label = []string{"", "a", "b"}[rng.Intn(3)]
			given.data = []string{"", "x"}[rng.Intn(2)]
		} else {
			given.data = strings.Repeat("x", graph.MaxProps-1-rng.Intn(2))
		}
		mu := graph.Mutation{
			Op:    graph.OpUpdate,
			Keep:  graph.EdgeFields(rng.Intn(int(graph.AllEdgeFields))),
			Type:  def.ID,
			Src:   1,
			Dst:   2,
			Time:  given.time,
			Props: given.props(),
			ID:    graph.WriteID{Request: fmt.Sprint(i)},
		}

		var want graph.Outcome
		stored, want = stored.updated(given, mu.Keep, hour)
		outcomes[want] = true
		for attempt := range 2 {
			if got := s.write(mu).Outcome; got != want {
				t.Fatalf("attempt %d of %+v that keeps %04b: outcome = %v, want %v", attempt, given, mu.Keep, got, want)
			}
		}
		s.wantEdge(def, 1, 2, stored)
	}

	if len(outcomes) != 4 {
		t.Errorf("only these outcomes occurred: %v", outcomes)
	}
	if entries := s.queuedEdges(); len(entries) != 1 || entries[0].Time != stored.expireAt {
		t.Errorf("the expiry queue has %v, want one entry at %d", entries, stored.expireAt)
	}
}

func TestPartialUpdateNeedsVisibleEdge(t *testing.T) {
	s := newRuleCluster(t)
	friend := s.def("friend")
	stored := wholeEdge{time: 5, expireAt: ruleStart + hour, data: "old"}
	update := func(data string, want graph.Outcome) {
		t.Helper()
		mu := graph.Mutation{Op: graph.OpUpdate, Type: friend.ID, Src: 2, Dst: 1, Props: []byte(data)}
		mu.Keep = graph.FieldTime | graph.FieldExpiry
		if got := s.write(mu).Outcome; got != want {
			t.Fatalf("update to %q: outcome = %v, want %v", data, got, want)
		}
	}

	update("absent", graph.Missing)
	s.write(graph.Mutation{Op: graph.OpAdd, Type: friend.ID, Src: 1, Dst: 2, Time: 5, Props: stored.props()})
	update("new", graph.Changed)

	s.runJob(graph.VertexHide, friend.ForwardList(2).Vertex)
	update("hidden", graph.Missing)
	s.runJob(graph.VertexUnhide, friend.ForwardList(2).Vertex)
	stored.data = "new"
	s.wantEdge(friend, 1, 2, stored)

	s.clockOffset += hour
	update("overdue", graph.Missing)
}
