package store_test

import (
	"context"
	"encoding/binary"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
)

// Who reads more than single counters finds all that was acknowledged too.
func TestWhatIsNotCutIsFoundEverywhere(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	ctx := context.Background()
	c := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}
	count := int64(0)
	// uncut counts until the shard shows the counter without a cut.
	uncut := func() {
		t.Helper()
		for end := time.Now().Add(time.Minute); ; {
			_, _, err := incrBy(ctx, w, []graph.Increment{{Counter: c, Delta: 1}}, "")
			graphtest.Must(t, err)
			count++
			v, err := w.Store.Replicas.Get(0).Views.Acquire()
			graphtest.Must(t, err)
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
	if got := w.Counter(c); got != count {
		t.Errorf("a read: %d, want %d", got, count)
	}
	excerpt := make([]graph.Fill, 1)
	graphtest.Must(t, w.Store.ReadFills(ctx, []graph.FillRequest{{Kind: graph.FillCounts, List: graph.ListKey{Vertex: c.Vertex}}}, excerpt))
	if got := excerpt[0].Metrics[0].Value; got != count {
		t.Errorf("an excerpt: %d, want %d", got, count)
	}
	told := int64(0)
	_, err := w.Store.ReadChanges(ctx, 0, 0, 1<<20, func(ch *graph.Change) { told = ch.Value })
	graphtest.Must(t, err)
	if told != count {
		t.Errorf("the change log: %d, want %d", told, count)
	}
	uncut()
	rows, err := w.Store.ChangeRows(ctx, graph.ChangesRequest{Shard: 0})
	graphtest.Must(t, err)
	changes, err := decodeAll(rows.Rows)
	graphtest.Must(t, err)
	if last := changes[len(changes)-1]; last.Value != count {
		t.Errorf("rows of changes: %d, want %d", last.Value, count)
	}
	uncut()
	v, err := w.Store.Replicas.View(0)
	graphtest.Must(t, err)
	found := int64(0)
	graphtest.Must(t, v.Scan(ctx, func(r *view.StoredRow) error {
		if r.Kind == codec.FamilyCounter {
			row, err := counter.ParseRow(r.Value)
			graphtest.Must(t, err)
			found = row.Get(0, v.Now).Value
		}
		return nil
	}))
	v.Release()
	if found != count {
		t.Errorf("a scan: %d, want %d", found, count)
	}
	uncut()
	w.Reopen()
	if got := w.Counter(c); got != count {
		t.Errorf("after a restart: %d, want %d", got, count)
	}
	w.Check()
}

func decodeAll(rows [][]byte) (out []graph.Change, err error) {
	for _, row := range rows {
		if _, err = codec.ForEachChange(row, 0, func(c *graph.Change) { out = append(out, *c) }); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// Clients choose the first bytes of a counter's row, and some have a meaning to the store.
func TestNoCounterStopsAShard(t *testing.T) {
	w := storetest.NewNode(t, false, func(c *store.Config) { c.Shards = 1 })
	magic := []byte("\xfdliana.unfolded\x01")
	for i := range 2 {
		_, err := w.Store.SetCounter(t.Context(), graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: graph.Metric(i + 1)}, int64(binary.BigEndian.Uint64(magic[8*i:])), 0)
		graphtest.Must(t, err)
	}
	w.Add(w.EdgeType("like"), 1, 7, 1) // has all of it cut
	w.Reopen()
	if got := w.Counter(graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 2}); got != 0x6e666f6c64656401 {
		t.Error(got)
	}
}
