package store_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

func yearlyQuota(name string, limit int64) *graph.Quota {
	return &graph.Quota{Name: name, Limit: limit, PeriodSeconds: 366 * 86400}
}

func describeResult(r graph.MutationResult) string {
	for name, err := range map[string]error{
		"quota": graph.ErrQuotaExceeded, "degree": graph.ErrDegreeLimit, "hidden": graph.ErrHidden,
		"reused": graph.ErrRequestIDReused,
	} {
		if errors.Is(r.Err, err) {
			return name
		}
	}
	switch {
	case r.Err != nil:
		return r.Err.Error()
	case r.Created:
		return "created"
	case r.Changed:
		return "changed"
	}
	return "unchanged"
}

// limitsModel predicts the results of edge writes with a max_out_degree of 4.
type limitsModel struct {
	edges  map[graph.EdgeName]bool
	used   map[string]int64
	hidden bool // whether the destinations with ID 1 are hidden
}

func (m *limitsModel) visibleDegree(src uint64) (degree int) {
	for edge := range m.edges {
		if edge.Src == src && (!m.hidden || edge.Dst != 1) {
			degree++
		}
	}
	return degree
}

func (m *limitsModel) apply(mu graph.Mutation) string {
	edge := graph.EdgeName{Type: mu.Type, Src: mu.Src, Dst: mu.Dst}
	switch exists := m.edges[edge]; {
	case m.hidden && mu.Dst == 1 && mu.Op != graph.OpDelete:
		return "hidden"
	case exists && mu.Op == graph.OpAdd, !exists && mu.Op == graph.OpDelete:
		return "unchanged"
	case exists && mu.Op == graph.OpUpsert:
		return "changed"
	case exists:
		delete(m.edges, edge)
		return "changed"
	case m.visibleDegree(mu.Src) >= 4:
		return "degree"
	case mu.Quota != nil:
		key := fmt.Sprint(mu.Src, mu.Quota.Name)
		if m.used[key] >= mu.Quota.Limit {
			return "quota"
		}
		m.used[key]++
	}
	m.edges[edge] = true
	return "created"
}

func TestRequestIDsAndLimitsMatchModel(t *testing.T) {
	t.Parallel()
	schema, err := graph.ParseSchema([]byte(`
vertices: [{name: user}, {name: note}, {name: comment}]
edges: [{name: like, from: user, to: [note, comment], max_out_degree: 4}]
`))
	graphtest.Must(t, err)
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Schema = schema })
	like, _ := schema.EdgeType("like")
	rng := rand.New(rand.NewSource(1))
	model := limitsModel{edges: map[graph.EdgeName]bool{}, used: map[string]int64{}}
	type request struct {
		ms   []graph.Mutation
		want []string
	}
	var history []request
	seen := map[string]bool{}
	send := func(r request) {
		t.Helper()
		results, _, err := node.Router().Mutate(t.Context(), r.ms, graph.WaitBoth)
		graphtest.Must(t, err)
		for i, want := range r.want {
			seen[want] = true
			if describeResult(results[i]) != want {
				t.Fatalf("%+v: got %s, want %s", r.ms[i], describeResult(results[i]), want)
			}
		}
	}
	setHidden := func(op graph.VertexOp, state graph.VertexState) {
		for _, def := range like.Variants() {
			startJob(node, op, graph.Vertex{Type: def.To, ID: 1})
		}
		for _, def := range like.Variants() {
			waitForVertexState(t, node, graph.Vertex{Type: def.To, ID: 1}, state)
		}
		model.hidden = op == graph.VertexHide
	}
	for round, event := range []func(){
		func() {},
		func() { setHidden(graph.VertexHide, graph.VertexHidden) },
		node.Reopen,
		func() { setHidden(graph.VertexUnhide, graph.VertexActive) },
		func() {
			node.SplitRandomShard(rng, 4)
			node.SplitRandomShard(rng, 5)
		},
		func() {
			for _, r := range node.Store.Replicas.All() {
				poll.Until(t, "the shard knows of the splits", func() bool {
					return !r.Views.Routes().OlderThan(node.Store.Meta().Owners())
				})
			}
			backup := verifiedArchive(t, takeBackup(node, 1))
			node = newRestoreNode(t, true, func(c *store.Config) { c.Shards = 3 })
			commitRestore(node, stageRestore(node, backup, 20<<10))
			history = nil // Backups keep quotas, but not request IDs.
		},
	} {
		event()
		var r request
		for i := range uint32(600) {
			mu := graph.Mutation{
				Op:   []graph.Op{graph.OpAdd, graph.OpDelete, graph.OpUpsert, graph.OpToggle}[rng.Intn(4)],
				Type: like.Variants()[rng.Intn(2)].ID, Src: 1 + rng.Uint64()%30, Dst: 1 + rng.Uint64()%4,
				ID: graph.WriteID{Request: fmt.Sprint("round ", round), Ordinal: i},
			}
			if mu.Op != graph.OpDelete && rng.Intn(4) > 0 {
				mu.Quota = yearlyQuota(fmt.Sprint("q", rng.Intn(2)), int64(1+round))
			}
			r.ms, r.want = append(r.ms, mu), append(r.want, model.apply(mu))
		}
		send(r)
		history = append(history, r)
		for _, retry := range history {
			send(retry)
		}
		other := r.ms[0]
		other.Dst++
		send(request{[]graph.Mutation{other}, []string{"reused"}})
		waitForDeliveries(t, node)
		if report := node.Check(); report.Edges != 2*uint64(len(model.edges)) || report.Counters != 0 {
			t.Fatalf("round %d: got %d list entries and %d counters, want %d and 0",
				round, report.Edges, report.Counters, 2*len(model.edges))
		}
	}
	if len(seen) != 7 {
		t.Errorf("only these results occurred: %v", seen)
	}
	if leaked := exportAll(node, 2, snapshot.ExportQuery{Counters: true}).Counters; len(leaked) > 0 {
		t.Errorf("quotas were exported as counters: %v", leaked)
	}
}

// Watch and the cache learn of changes only from the change log. The usage of a quota has a position in it,
// but only the change archive reads that record.
func TestQuotasAndRequestIDsAreNotChanges(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	user, note := crossShardPair(node)
	slot := graph.SlotOf(graph.Vertex{Type: 1, ID: user})
	node.Add(1, user, note, 0)
	node.Delete(1, user, note)
	before := lastChange(node, slot)
	add := graph.Mutation{
		Op: graph.OpAdd, Type: 1, Src: user, Dst: note, ID: graph.WriteID{Request: "a"}, Quota: yearlyQuota("q", 1),
	}
	node.Mutate(add)
	node.Mutate(add)
	var changes []graph.Position
	_, err := readChanges(node, node.Store.Meta().ShardOf(slot), before,
		func(c *graph.Change) { changes = append(changes, c.Position) })
	graphtest.Must(t, err)
	if last := lastChange(node, slot); len(changes) != 1 || changes[0] != last {
		t.Errorf("got changes at the positions %v, want one at %d", changes, last)
	}
}

func TestRetryWaitsForInverseEdge(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	user, note := crossShardPair(node)
	toggle := []graph.Mutation{{Op: graph.OpToggle, Type: 1, Src: user, Dst: note, ID: graph.WriteID{Request: "a"}}}
	setDelivering(node, false)
	_, _, err := node.Store.Mutate(t.Context(), toggle, graph.WaitForward)
	graphtest.Must(t, err)
	poll.Until(t, "a retry reports the pending inverse edge", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		res, _, err := node.Store.Mutate(ctx, toggle, graph.WaitBoth)
		if err == nil && res[0].Err == nil {
			t.Fatal("the retry succeeded before its inverse edge was delivered")
		}
		return err == nil && res[0].Outcome == graph.InversePending && res[0].Created
	})
	setDelivering(node, true)
	if !node.Mutate(toggle...)[0].Created || node.Count(graphtest.LikesOfNote(note), graph.AllTime()) != 1 {
		t.Error("the retry must report the new edge, and the note must count it")
	}
}

func TestConcurrentTogglesAlternate(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	var created atomic.Int64
	var wg sync.WaitGroup
	for range 101 {
		wg.Go(func() {
			if node.Mutate(graph.Mutation{Op: graph.OpToggle, Type: 1, Src: 1, Dst: 2})[0].Created {
				created.Add(1)
			}
		})
	}
	wg.Wait()
	if count := node.Count(graphtest.LikesOfNote(2), graph.AllTime()); created.Load() != 51 || count != 1 {
		t.Errorf("got %d adds and count %d, want 51 and 1", created.Load(), count)
	}
}

func TestRouterRetriesEdgeWritesWithRequestID(t *testing.T) {
	pair := storetest.NewPair(t)
	user, follow := pair.UserOn(1), pair.Nodes[0].EdgeType("follow")
	lost := graph.ErrConnectionLost
	for _, step := range []struct {
		id       string
		failures []error
		want     string
		exists   bool
	}{
		{"a", []error{lost, graph.ErrUnreachable, lost, lost}, "created", true},
		{"", []error{lost}, lost.Error(), false},
		{"b", []error{lost, graph.ErrBacklogged}, lost.Error(), true}, // A rejected retry leaves the outcome unknown.
		{"c", []error{lost}, "changed", false},
		{"d", []error{lost}, "quota", false},
	} {
		failures := slices.Clone(step.failures)
		fail := func() (err error) {
			if len(failures) > 0 {
				err, failures = failures[0], failures[1:]
			}
			return err
		}
		pair.Fail.Store(&fail)
		// A self-edge needs no delivery, so only the mutation sees the failures.
		toggle := graph.Mutation{
			Op: graph.OpToggle, Type: follow, Src: user, Dst: user, ID: graph.WriteID{Request: step.id},
			Quota: yearlyQuota("q", 2),
		}
		res, _, err := pair.Routers[0].Mutate(t.Context(), []graph.Mutation{toggle}, graph.WaitBoth)
		graphtest.Must(t, err)
		got, exists := describeResult(res[0]), pair.Nodes[1].Has(follow, user, user)
		if got != step.want || exists != step.exists {
			t.Fatalf("request %q: got %q and exists = %v, want %q and %v", step.id, got, exists, step.want, step.exists)
		}
	}
}
