package ranking

import (
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest"
)

func TestGapInLogMakesOnlyChangedSlotsUnknown(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(`
vertices: [{name: note, metrics: [{name: views}]}]
edges: [{name: link, from: note, to: note}]`))
	graphtest.Must(t, err)
	m := graphtest.OpenWithSchema(t, kvtest.NewMem(graph.Merger()), 0, 1, schema)
	graphtest.MustApply(t, m, 1, codec.SetRetention{Bounds: graph.Retention{Entries: 1}}.Encode())

	addView := func(note uint64) {
		c := graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: note}, Metric: 1}
		edit := graph.CounterEdit{Counter: c, Kind: counter.Add, Value: 1}
		graphtest.MustApply(t, m, 1, graphtest.EditCommand("", edit))
	}
	sum := newSummary()
	update := func(wantUnknown int, wantViews int64) {
		t.Helper()
		v := m.Views().Peek()
		sum.resume(v)
		graphtest.Must(t, sum.follow(t.Context(), v, nil))
		if _, unknown := sum.totals.sum(); unknown != wantUnknown {
			t.Errorf("got %d unknown slots, want %d", unknown, wantUnknown)
		}

		rows, err := v.Snapshot.NewIter(codec.DataSpan(v.Descriptor))
		graphtest.Must(t, err)
		defer rows.Close()
		res, err := sum.totals.update(t.Context(), v, rows, time.Now().Add(time.Hour))
		graphtest.Must(t, err)
		if views, _ := res.sums.Metric(1, 1); views != wantViews {
			t.Errorf("got %d views, want %d", views, wantViews)
		}
	}

	addView(1)
	update(graph.NumSlots, 1)

	const missed = 2 * codec.MinMarkEntries
	for range missed {
		addView(2)
	}
	update(1, 1+missed)
}
