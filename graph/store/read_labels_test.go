package store_test

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/invariants"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// The type react has packed counts by label, and the type tag has only memos.
const labeledSchema = `
vertices: [{name: user}, {name: note}, {name: post}]
edges:
  - {name: react, from: user, to: note, labels: many, allowed_labels: [%s]}
  - {name: tag, from: user, to: [note, post], labels: many}`

// labelModel compares the labels and newest edges of lists with the edges that were written.
type labelModel struct {
	*storetest.Node
	rng     *rand.Rand
	ahead   atomic.Int64 // how far the node's clock is ahead
	allowed []string
	types   []*graph.EdgeTypeDef // react, followed by the variants of tag
	edges   map[graphtest.EdgeKey]graph.Mutation
	hidden  map[uint64]bool // users
}

func newLabelModel(t *testing.T, seed int64, splitEntries int) *labelModel {
	m := &labelModel{
		rng: rand.New(rand.NewSource(seed)), allowed: []string{"c", "a", "b"},
		edges: map[graphtest.EdgeKey]graph.Mutation{}, hidden: map[uint64]bool{},
	}
	schema := m.parseSchema(t)
	react, _ := schema.EdgeType("react")
	tag, _ := schema.EdgeType("tag")
	m.types = slices.Concat(react.Variants(), tag.Variants())

	m.Node = storetest.NewNode(t, true, func(c *store.Config) {
		c.Schema, c.Shards, c.Now, c.Lists = schema, 2, m.now, edgelist.DefaultOptions()
		c.Lists.SplitEntries = splitEntries
	})
	return m
}

func (m *labelModel) now() time.Time { return time.Now().Add(time.Duration(m.ahead.Load())) }

func (m *labelModel) parseSchema(t testing.TB) *graph.Schema {
	schema, err := graph.ParseSchema(fmt.Appendf(nil, labeledSchema, strings.Join(m.allowed, ", ")))
	graphtest.Must(t, err)
	return schema
}

// id prefers low IDs, so that some lists are long and others are empty.
func (m *labelModel) id() uint64 { return uint64(m.rng.Intn([]int{2, 6, 300}[m.rng.Intn(3)])) }

// write adds, replaces or deletes about n edges.
func (m *labelModel) write(n int) {
	var ms []graph.Mutation
	for range n {
		key := graphtest.EdgeKey{Type: m.types[m.rng.Intn(len(m.types))].ID, Src: m.id(), Dst: m.id()}
		if m.hidden[key.Src] {
			continue
		}

		mu := graph.Mutation{Op: graph.OpDelete, Type: key.Type, Src: key.Src, Dst: key.Dst}
		if m.rng.Intn(4) == 0 {
			delete(m.edges, key)
			ms = append(ms, mu)
			continue
		}

		mu.Op, mu.Time, mu.Props = graph.OpAdd, 1+m.rng.Int63n(1e9), m.attributes().Encode()
		if _, exists := m.edges[key]; exists {
			mu.Op = graph.OpUpsert
		}
		m.edges[key] = mu
		ms = append(ms, mu)
	}
	m.MutateAll(ms)
}

func (m *labelModel) attributes() (a edgelist.Attributes) {
	for _, label := range slices.Sorted(slices.Values(m.allowed)) {
		if m.rng.Intn(2) == 0 {
			a.Labels = append(a.Labels, label)
		}
	}
	if m.rng.Intn(5) == 0 {
		a.ExpireAt = m.now().Add(time.Hour).UnixMicro()
	}
	return a
}

func (m *labelModel) toggleHidden(user uint64) {
	m.hidden[user] = !m.hidden[user]
	op := graph.VertexUnhide
	if m.hidden[user] {
		op = graph.VertexHide
	}

	startJob(m.Node, op, graph.Vertex{Type: m.types[0].From, ID: user})
	waitForJobs(m.Node)
	waitForDeliveries(m.T.(*testing.T), m.Node)
}

func (m *labelModel) expire() {
	m.ahead.Add(int64(2 * time.Hour))
	for key, mu := range m.edges {
		if edgelist.ParseAttributes(mu.Props).ExpireAt != 0 {
			delete(m.edges, key)
			poll.Until(m.T, "the edge has expired", func() bool { return !m.Has(key.Type, key.Src, key.Dst) })
		}
	}
	waitForDeliveries(m.T.(*testing.T), m.Node)
}

// allow changes the declared labels. The stored edges keep theirs.
func (m *labelModel) allow(labels ...string) {
	m.allowed = labels
	next, err := m.Store.Meta().Schema().Successor(m.parseSchema(m.T))
	graphtest.Must(m.T, err)
	m.Store.Meta().ObserveSchema(next)

	for _, r := range m.Store.Replicas.All() {
		poll.Until(m.T, "the schema is applied", func() bool { return r.Views.Peek().Schema.Version == next.Version })
	}
}

// columns returns every kind of summary for the given vertices.
func (m *labelModel) columns(ids []uint64) (qs []graph.Lookup) {
	react, tag := m.types[0], m.types[1]
	for _, list := range []graph.ListKey{react.InverseList(0), react.ForwardList(0), tag.InverseList(0)} {
		qs = append(qs,
			graph.Lookup{Kind: graph.LookupTopLabels, List: list, IDs: ids, Limit: 2},
			graph.Lookup{Kind: graph.LookupTopLabels, List: list, IDs: ids, Limit: 5},
			graph.Lookup{Kind: graph.LookupCount, List: list, IDs: ids, Key: "a"},
			graph.Lookup{Kind: graph.LookupCount, List: list, IDs: ids, Key: "d"},
			graph.Lookup{Kind: graph.LookupNewest, List: list, IDs: ids, Limit: 2},
			graph.Lookup{Kind: graph.LookupNewest, List: list, IDs: ids, Limit: 2, Key: "a"})
	}

	own := graph.Lookup{Kind: graph.LookupTopLabels, List: tag.ForwardList(0), IDs: ids, Limit: 2}
	all := own
	all.AllVariants = true
	return append(qs, own, all)
}

func (m *labelModel) visibleLists() map[graph.ListKey][]edgelist.Edge {
	lists := map[graph.ListKey][]edgelist.Edge{}
	for key, mu := range m.edges {
		if !m.hidden[key.Src] {
			def, _ := m.Store.Meta().Schema().EdgeTypeByID(key.Type)
			out, in := def.ForwardList(key.Src), def.InverseList(key.Dst)
			lists[out] = append(lists[out], edgelist.Edge{Neighbor: key.Dst, Time: mu.Time, Props: mu.Props})
			lists[in] = append(lists[in], edgelist.Edge{Neighbor: key.Src, Time: mu.Time, Props: mu.Props})
		}
	}
	return lists
}

func expectedSummary(q graph.Lookup, edges []edgelist.Edge) (want graph.LookupResult) {
	slices.SortFunc(edges, func(a, b edgelist.Edge) int {
		return cmp.Or(cmp.Compare(b.Time, a.Time), cmp.Compare(b.Neighbor, a.Neighbor))
	})

	counts := map[string]uint64{}
	for _, e := range edges {
		labels := edgelist.ParseAttributes(e.Props).Labels
		for _, label := range labels {
			counts[label]++
		}

		switch {
		case q.Key != "" && !slices.Contains(labels, q.Key):
		case q.Kind != graph.LookupNewest:
			want.Value++
		case want.Value < int64(q.Limit):
			want.AppendNewest(e.Time, e.Neighbor)
		}
	}
	if q.Kind != graph.LookupTopLabels {
		return want
	}

	labels := slices.Sorted(maps.Keys(counts))
	slices.SortStableFunc(labels, func(a, b string) int { return cmp.Compare(counts[b], counts[a]) })
	var top []edgelist.LabelCount
	var other uint64
	for _, label := range labels {
		if len(top) < int(q.Limit) {
			top = append(top, edgelist.LabelCount{Label: label, Count: counts[label]})
		} else {
			other += counts[label]
		}
	}
	want.SetTopLabels(nil, top, other)
	return want
}

func (m *labelModel) lookup(qs []graph.Lookup) []graph.LookupResult {
	results := make([]graph.LookupResult, graph.CountRows(qs))
	_, err := m.Store.Lookup(m.T.Context(), graph.ReadOptions{}, qs, graph.AllTime(), results)
	graphtest.Must(m.T, err)
	return results
}

// check reads a page with repeated vertices, so it sees both computed and cached results.
func (m *labelModel) check(after string) {
	m.T.Helper()
	ids := make([]uint64, 40)
	for i := range ids {
		ids[i] = m.id()
	}
	qs, lists := m.columns(ids), m.visibleLists()
	results := m.lookup(qs)

	for i, q := range graph.SplitRows(qs) {
		edges := lists[q.List]
		if q.AllVariants {
			edges = slices.Concat(edges, lists[m.types[2].ForwardList(q.List.Vertex.ID)])
		}
		got, want := results[i], expectedSummary(q, edges)
		if got.Value != want.Value || !slices.Equal(got.Props, want.Props) {
			m.T.Fatalf("after %s, lookup %+v: got %+v, want %+v", after, q, got, want)
		}
	}
}

func TestLabelsAndNewestEdgesMatchModel(t *testing.T) {
	t.Parallel()
	seed := rand.Int63()
	t.Logf("seed %d", seed)
	m := newLabelModel(t, seed, 40)
	m.check("the start")
	m.write(3500)

	for _, event := range []struct {
		name string
		run  func()
	}{
		{"the first writes", func() {}},
		{"a hide", func() { m.toggleHidden(1) }},
		{"a split", func() { m.SplitRandomShard(m.rng, 2) }},
		{"a new label", func() { m.allow("d", "c", "a", "b") }},
		{"a restart", func() {
			m.Config.Replicas = []uint32{0, 1, 2}
			m.Reopen()
		}},
		{"an unhide", func() { m.toggleHidden(1) }},
		{"the expiry", m.expire},
		{"the removal of a label", func() { m.allow("d", "c", "b") }},
	} {
		event.run()
		m.check(event.name)
		for range 3 {
			m.write(30)
			m.check(event.name + " and unwritten changes")
			m.WrittenState()
			m.check(event.name + " and written changes")
		}
	}
}

// Each edge has its own tag, so a read that visits the edges of a list needs memory for each.
func TestRepeatedSummariesDoNoWorkForEachEdge(t *testing.T) {
	testscale.SkipRace(t, "the test counts allocations")
	if invariants.Slow {
		t.Skip("the assertions repeat the work")
	}

	m := newLabelModel(t, 1, 512)
	var ms []graph.Mutation
	for i := range uint64(2400) {
		note := i / 2000 // Note 0 has trees, and note 1 has packed lists.
		for j, labels := range [][]string{{"a"}, {fmt.Sprint(i), "a"}} {
			props := edgelist.Attributes{Labels: labels}.Encode()
			ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: m.types[j].ID, Src: i, Dst: note, Props: props})
		}
	}
	m.MutateAll(ms)
	m.WrittenState()

	// AllocsPerRun counts the allocations of all goroutines, so the first scan for the totals must have ended.
	_, err := readTotals(m.Router(), m.Node)
	graphtest.Must(t, err)

	const rows = 100
	for _, q := range m.columns(slices.Repeat([]uint64{0, 1}, rows/2)) {
		if q.List.Dir != graph.In {
			continue
		}

		limit := 3.5 // A row opens its list.
		if q.List.Type == m.types[0].ID && q.Kind != graph.LookupNewest && q.Key != "d" {
			limit = 0.5 // A row reads only packed counts.
		}
		if got := testing.AllocsPerRun(50, func() { m.lookup([]graph.Lookup{q}) }) / rows; got > limit {
			t.Errorf("lookup %+v made %.1f allocations per row, want at most %.1f", q.Row(0), got, limit)
		}
	}
}
