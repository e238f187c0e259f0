package state_test

import (
	"fmt"
	"maps"
	"math/rand"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// A view returns the counter values from the time when it was acquired, regardless of whether or
// when they are written to the store.
func TestCountersInViewAreImmutable(t *testing.T) {
	seed := rand.Int63()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewSource(seed))
	m := graphtest.NewMachine(t, 0, 1)
	defer m.Close()
	refs := []graph.CounterRef{{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}}
	for i := range 5 {
		refs = append(refs, graph.CounterRef{Key: fmt.Sprint("key ", i)})
	}
	type heldView struct {
		*view.View
		values map[graph.CounterRef]int64
	}
	var views []heldView
	values, published := map[graph.CounterRef]int64{}, 0
	for step := range testscale.LowerForShort(2000, 200) {
		e := graph.CounterEdit{Counter: refs[rng.Intn(len(refs))], Kind: counter.Add, Value: 1}
		if rng.Intn(4) == 0 {
			e.Kind = counter.Remove
		}
		res, err := graphtest.ApplyCommands(m, int64(step), codec.EncodeEdits([]graph.CounterEdit{e}, []int{0}))
		graphtest.Must(t, err)
		values[e.Counter] = res[0].([]graph.EditResult)[0].Value
		if rng.Intn(20) == 0 {
			graphtest.Commit(t, m)
		} else if !m.PublishUnwritten(uint64(step)) {
			t.Fatalf("step %d: PublishUnwritten = false after a counter-only change, want true", step)
		} else {
			published++
		}
		v, err := m.Views().Acquire()
		graphtest.Must(t, err)
		if views = append(views, heldView{v, maps.Clone(values)}); len(views) > 50 {
			i := rng.Intn(len(views))
			views[i].Release()
			views = append(views[:i], views[i+1:]...)
		}
		for _, h := range views {
			for i := range refs {
				got, err := h.Counter(&refs[i])
				graphtest.Must(t, err)
				if want := h.values[refs[i]]; got.Value != want || got.Exists != (want != 0) {
					t.Fatalf("step %d: counter = %+v in the view at position %d, want %d", step, got, h.Position, want)
				}
			}
		}
	}
	for _, h := range views {
		h.Release()
	}
	if published == 0 {
		t.Error("test setup: no unwritten change was published")
	}
	_, err := graphtest.ApplyCommands(m, 3000, encodeRetention(graph.Retention{Entries: 10}))
	graphtest.Must(t, err)
	if m.PublishUnwritten(3000) {
		t.Error("PublishUnwritten = true after a change of the retention limits, want false")
	}
}

// Increments of one counter share a change record, but each stores a result for its request ID.
// These results must count toward the limit on unwritten changes.
func TestHotCounterBoundsUnwrittenChanges(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 1)
	defer m.Close()
	unwritten := 0
	for entry := uint64(1); entry == 1 || m.PublishUnwritten(entry); entry++ {
		var cmds [][]byte
		for range 1000 {
			unwritten++
			inc := graphtest.EditCommand(fmt.Sprint("request ", unwritten),
				graph.CounterEdit{Counter: graph.CounterRef{Key: "hot"}, Kind: counter.Add, Value: 1})
			cmds = append(cmds, inc)
		}
		_, err := graphtest.ApplyCommands(m, int64(entry), cmds...)
		graphtest.Must(t, err)
		if unwritten > 2*state.MaxUnwrittenChanges {
			t.Fatalf("%d increments are unwritten, want at most twice MaxUnwrittenChanges", unwritten)
		}
	}
}
