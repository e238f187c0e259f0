package cachetest

import (
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// evaluate is the reference implementation of queries.
func evaluate(q *Query, edges []cache.Edge, value cache.Field) Result {
	var a Result
	in := func(e cache.Edge) bool {
		matches := q.Label == "" || slices.Contains(labelsOf(e), q.Label)
		return matches && e.Time >= q.Page.Since && (e.Time < q.Page.Until || q.Page.Until == 1<<63-1)
	}

	switch q.Kind {
	case HasEdge:
		a.Found = slices.ContainsFunc(edges, func(e cache.Edge) bool { return e.Neighbor == q.Neighbor })

	case GetEdge:
		if i := slices.IndexFunc(edges, func(e cache.Edge) bool { return e.Neighbor == q.Neighbor }); i >= 0 {
			a.Found = true
			a.Value = edges[i].Time
			a.Props = edges[i].Props
		}

	case CountEdges:
		for _, e := range edges {
			if in(e) {
				a.Count++
			}
		}

	case Newest:
		var r graph.LookupResult
		for _, e := range slices.Backward(edges) {
			if in(e) && r.Value < int64(q.Page.Limit) {
				r.AppendNewest(e.Time, e.Neighbor)
			}
		}
		a = Result{Value: r.Value, Props: string(r.Props)}

	case TopLabels:
		top, other := topLabels(slices.Values(edges), q.Page.Limit)
		a = Result{Value: int64(len(edges)), Props: string(new(graph.LookupResult).SetTopLabels(nil, top, other))}

	case ListPage:
		skip := q.Page.Skip
		for i := len(edges) - 1; i >= 0; i-- {
			e := edges[i]
			onEarlierPage := q.Page.From != nil && e.Compare(*q.Page.From) >= 0
			if !in(e) || onEarlierPage {
				continue
			}
			if skip > 0 {
				skip--
				continue
			}

			if len(a.Edges) == q.Page.Limit {
				a.More = true
				break
			}
			a.Edges = append(a.Edges, e)
		}

	case ReadMetric:
		if value > cache.Absent {
			a.Found = true
			a.Value = int64(value)
		}
	}

	return a
}

func labelsOf(e cache.Edge) []string { return edgelist.ParseAttributes([]byte(e.Props)).Labels }

// topLabels returns the n most used labels, and the sum of the other counts.
func topLabels(edges iter.Seq[cache.Edge], n int) (top []edgelist.LabelCount, other uint64) {
	counts := map[string]uint64{}
	for e := range edges {
		for _, label := range labelsOf(e) {
			counts[label]++
		}
	}

	for label, count := range counts { // any order: RankLabels sorts them
		top = append(top, edgelist.LabelCount{Label: label, Count: count})
	}
	return edgelist.RankLabels(top, n)
}

func equalResults(a, b *Result) bool {
	return a.Found == b.Found && a.Count == b.Count && a.Value == b.Value && a.More == b.More &&
		a.Props == b.Props && slices.Equal(a.Edges, b.Edges)
}

// Invocation describes a read: its query, consistency token, start time and staleness bound.
type Invocation struct {
	Query Query
	Token graph.Token
	At    time.Time
	Bound time.Duration
}

// Check verifies a read result against the model's past states. The result must match a state that
// is no more stale than inv.Bound allows. That state must also be at least as new as both the
// request's consistency token and the returned token t.
func (m *Model) Check(inv *Invocation, a *Result, t *graph.Token) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	q := &inv.Query
	states := m.states(q)

	existed := false
	valid := false
	number := numberOf(t, q.Slot)
	for i := range states {
		want := evaluate(q, states[i].edges, states[i].value)
		if !equalResults(a, &want) {
			continue
		}

		existed = true
		if m.withinBound(inv, states, i) && covers(states, i, numberOf(&inv.Token, q.Slot)) &&
			covers(states, i, number) {
			valid = true
		}
	}

	switch {
	case !existed:
		return fmt.Errorf("%v: result %+v matches no state in the history", describe(q), *a)
	case !valid:
		return fmt.Errorf("%v with token %+v: result %+v (returned token %+v) is stale", describe(q), inv.Token, *a, *t)
	}
	return nil
}

func describe(q *Query) string {
	return fmt.Sprintf("query kind %d on list %v, neighbor %d, metric %d, label %q, page %+v",
		q.Kind, q.List, q.Neighbor, q.Metric, q.Label, q.Page)
}

func numberOf(t *graph.Token, s graph.Slot) graph.Position {
	for _, p := range t.Seen {
		if p.Slot == s {
			return p.Position
		}
	}
	return 0
}

// states returns the history of the list or metric that q reads, starting with the empty state.
func (m *Model) states(q *Query) []version {
	first := version{value: cache.Absent}
	if q.Kind == ReadMetric {
		return append([]version{first}, m.values[metricKey{q.List.Vertex, q.Metric}]...)
	}
	return append([]version{first}, m.history[q.List]...)
}

// withinBound reports whether states[i] is fresh enough for the read: it was either never replaced,
// or replaced no earlier than inv.At minus inv.Bound.
func (m *Model) withinBound(inv *Invocation, states []version, i int) bool {
	return i+1 == len(states) || !states[i+1].since.Before(inv.At.Add(-inv.Bound))
}

// covers reports whether state i includes all changes up to the given position.
func covers(states []version, i int, number graph.Position) bool {
	if number == 0 || i+1 == len(states) {
		return true
	}
	return states[i+1].at > number
}
