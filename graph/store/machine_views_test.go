package store

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/counter"
)

// A view shows counters as they were when it was taken, whether they were cut since, before, or
// not at all.
func TestViewsShowCountersAsTheyWere(t *testing.T) {
	seed := rand.Int63()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewSource(seed))
	m := newTestMachine(t, 0, 1)
	defer m.Close()
	refs := []graph.CounterRef{{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}}
	for i := range 5 {
		refs = append(refs, graph.CounterRef{Key: fmt.Sprint("key ", i)})
	}
	type held struct {
		*view.View
		values map[graph.CounterRef]int64
	}
	var views []held
	values, shown := map[graph.CounterRef]int64{}, 0
	for step := range 2000 {
		e := graph.CounterEdit{Counter: refs[rng.Intn(len(refs))], Kind: counter.Add, Value: 1}
		if rng.Intn(4) == 0 {
			e.Kind = counter.Remove
		}
		res, err := applyCommands(m, int64(step), codec.EncodeEdits([]graph.CounterEdit{e}, []int{0}))
		must(t, err)
		values[e.Counter] = res[0].(*codec.EditsResult).Items[0].Value
		if rng.Intn(20) == 0 {
			cutNow(t, m, uint64(step))
		} else if !m.PublishUnwritten(uint64(step)) {
			t.Fatalf("step %d: a change of a counter alone is not shown", step)
		} else {
			shown++
		}
		v, err := m.views.Acquire()
		must(t, err)
		if views = append(views, held{v, maps.Clone(values)}); len(views) > 50 {
			i := rng.Intn(len(views))
			views[i].Release()
			views = append(views[:i], views[i+1:]...)
		}
		for _, h := range views {
			for i := range refs {
				got, err := h.Counter(&refs[i])
				must(t, err)
				if want := h.values[refs[i]]; got.Value != want || got.Exists != (want != 0) {
					t.Fatalf("step %d: %+v in the view of position %d, want %d", step, got, h.Position, want)
				}
			}
		}
	}
	for _, h := range views {
		h.Release()
	}
	if shown == 0 {
		t.Error("nothing was shown")
	}
	_, err := applyCommands(m, 3000, mutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 2, Time: 3}))
	must(t, err)
	if m.PublishUnwritten(3000) {
		t.Error("an edge is shown without a cut")
	}
}

// Who reads more than single counters finds all that was acknowledged too.
func TestWhatIsNotCutIsFoundEverywhere(t *testing.T) {
	w := newWorld(t, true, func(c *Config) { c.Shards = 1 })
	ctx := context.Background()
	c := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}
	count := int64(0)
	// uncut counts until the shard shows the counter without a cut.
	uncut := func() {
		t.Helper()
		for end := time.Now().Add(time.Minute); ; {
			_, _, err := w.g.IncrBy(ctx, []graph.Increment{{Counter: c, Delta: 1}}, "")
			must(t, err)
			count++
			v, err := w.g.members[0].Load().views.Acquire()
			must(t, err)
			shown := v.Overlay != nil
			v.Release()
			if shown {
				return
			}
			if time.Now().After(end) {
				t.Fatal("each change is cut")
			}
		}
	}
	uncut()
	if got := w.counter(c); got != count {
		t.Errorf("a read: %d, want %d", got, count)
	}
	excerpt := make([]graph.Fill, 1)
	must(t, w.g.ReadFills(ctx, []graph.FillRequest{{Kind: graph.FillCounts, List: graph.ListKey{Vertex: c.Vertex}}}, excerpt))
	if got := excerpt[0].Metrics[0].Value; got != count {
		t.Errorf("an excerpt: %d, want %d", got, count)
	}
	told := int64(0)
	_, err := w.g.ReadChanges(ctx, 0, 0, 1<<20, func(ch *graph.Change) { told = ch.Value })
	must(t, err)
	if told != count {
		t.Errorf("the change log: %d, want %d", told, count)
	}
	uncut()
	rows, err := w.g.ChangeRows(ctx, graph.ChangesRequest{Shard: 0})
	must(t, err)
	changes, err := decodeAll(rows.Rows)
	must(t, err)
	if last := changes[len(changes)-1]; last.Value != count {
		t.Errorf("rows of changes: %d, want %d", last.Value, count)
	}
	uncut()
	v, err := w.g.viewOf(0)
	must(t, err)
	found := int64(0)
	must(t, v.Scan(ctx, func(r *view.StoredRow) error {
		if r.Kind == codec.FamilyCounter {
			row, err := counter.ParseRow(r.Value)
			must(t, err)
			found = row.Get(0, v.Now).Value
		}
		return nil
	}))
	v.Release()
	if found != count {
		t.Errorf("a scan: %d, want %d", found, count)
	}
	uncut()
	w.reopen()
	if got := w.counter(c); got != count {
		t.Errorf("after a restart: %d, want %d", got, count)
	}
	w.check()
}

func decodeAll(rows [][]byte) (out []graph.Change, err error) {
	for _, row := range rows {
		if _, err = codec.ForEachChange(row, 0, func(c *graph.Change) { out = append(out, *c) }); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// Increments of one counter share its changes, and each leaves its answer to be written: these
// count too.
func TestOneHotCounterIsCutBeforeMuchIsLeft(t *testing.T) {
	m := newTestMachine(t, 0, 1)
	defer m.Close()
	left := 0
	for entry := uint64(1); entry == 1 || m.PublishUnwritten(entry); entry++ {
		var cmds [][]byte
		for range 1000 {
			left++
			one := codec.Increments{RequestID: fmt.Sprint("request ", left), Items: []graph.Increment{{Counter: graph.CounterRef{Key: "hot"}, Delta: 1}}, Ordinals: []uint32{0}}
			cmds = append(cmds, one.Encode())
		}
		_, err := applyCommands(m, int64(entry), cmds...)
		must(t, err)
		if left > 2*shownChanges {
			t.Fatalf("%d increments wait to be cut", left)
		}
	}
}

// Clients choose the first bytes of a counter's row, and some have a meaning to the store.
func TestNoCounterStopsAShard(t *testing.T) {
	w := newWorld(t, false, func(c *Config) { c.Shards = 1 })
	magic := []byte("\xfdliana.unfolded\x01")
	for i := range 2 {
		_, err := w.g.SetCounter(t.Context(), graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: graph.Metric(i + 1)}, int64(binary.BigEndian.Uint64(magic[8*i:])), 0)
		must(t, err)
	}
	w.add(w.edgeType("like"), 1, 7, 1) // has all of it cut
	w.reopen()
	if got := w.counter(graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 2}); got != 0x6e666f6c64656401 {
		t.Error(got)
	}
}
