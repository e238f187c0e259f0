package ranking

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest"
)

func newSummary() *summary {
	return &summary{trackers: map[string]*tracker{}, saved: map[string][]byte{}}
}

// rankAt updates the first ranking of a view at the time now, and scans for at most limit.
func rankAt(
	t *testing.T, sum *summary, v *view.View, now int64, limit time.Duration,
) (top []graph.RankedVertex, unscanned int) {
	t.Helper()
	sum.resume(v)
	sum.track(v, now, graph.CurrentFeatureLevel, true)
	graphtest.Must(t, sum.follow(t.Context(), v, nil))

	rows, err := v.Snapshot.NewIter(codec.DataSpan(v.Descriptor))
	graphtest.Must(t, err)
	defer rows.Close()

	var results []*rankingResult
	for _, tr := range sum.windows() {
		tr.src.rows = rows
		res, err := tr.update(t.Context(), time.Now().Add(limit), 0)
		graphtest.Must(t, err)
		results = append(results, res)
	}
	return results[0].Entries, results[0].unscanned
}

// The note has no edges, so only the records of its jobs show that it has changed.
func TestTrackerNoticesHiddenVertex(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(`
vertices: [{name: user}, {name: note, metrics: [{name: views}]}]
edges: [{name: like, from: user, to: note}]
rankings: [{name: viewed, metric: views}]`))
	graphtest.Must(t, err)
	def := schema.Rankings()[0]
	note := graph.Vertex{Type: def.Vertex, ID: 1}

	for _, trim := range []bool{false, true} {
		m := graphtest.OpenWithSchema(t, kvtest.NewMem(graph.Merger()), 0, 1, schema)
		add := func(c graph.CounterRef) {
			edit := graph.CounterEdit{Counter: c, Kind: counter.Add, Value: 9}
			graphtest.MustApply(t, m, 1, graphtest.EditCommand("", edit))
		}
		if trim {
			graphtest.MustApply(t, m, 1, codec.SetRetention{Bounds: graph.Retention{Entries: 1}}.Encode())
		}

		sum := newSummary()
		wantRanking := func(want string) {
			t.Helper()
			v := m.Views().Peek()
			if trimmed := sum.position < v.ChangesTrimmed; trimmed != trim {
				t.Fatalf("the log has a gap: %t, want %t", trimmed, trim)
			}

			if got, _ := rankAt(t, sum, v, 1, time.Hour); fmt.Sprint(got) != want {
				t.Fatalf("with trim = %t: got %v, want %s", trim, got, want)
			}
		}
		// Changes to another slot push the earlier records out of a short log.
		writeElsewhere := func() {
			for range 2 * codec.MinMarkEntries {
				add(graph.CounterRef{Key: "other"})
			}
		}

		add(graph.CounterRef{Vertex: note, Metric: def.Metric})
		writeElsewhere()
		wantRanking("[{1 9}]")

		graphtest.MustApply(t, m, 1, codec.EncodeMarks(codec.MarkCommand{Op: graph.VertexHide, Vertex: note}))
		writeElsewhere()
		wantRanking("[]")

		graphtest.MustApply(t, m, 1, codec.EncodeMarks(codec.MarkCommand{Op: graph.VertexUnhide, Vertex: note}))
		writeElsewhere()
		wantRanking("[{1 9}]")
	}
}

func TestPreparedWindowNeedsNoScan(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(`
vertices: [{name: note, metrics: [{name: views, periods: {step: 1d, keep: 9d}}]}]
edges: [{name: link, from: note, to: note}]
rankings: [{name: viewed, metric: views, window: 2d}]`))
	graphtest.Must(t, err)
	def := schema.Rankings()[0]
	m := graphtest.OpenWithSchema(t, kvtest.NewMem(graph.Merger()), 0, 1, schema)

	day := (24 * time.Hour).Microseconds()
	today := 20_000 * day
	addViews := func(id uint64, views, at int64) {
		c := graph.CounterRef{Vertex: graph.Vertex{Type: def.Vertex, ID: id}, Metric: def.Metric}
		edit := graph.CounterEdit{Counter: c, Kind: counter.Add, Value: views, Time: at}
		graphtest.MustApply(t, m, today, graphtest.EditCommand("", edit))
	}
	rank := func(sum *summary, now int64, limit time.Duration) (top []graph.RankedVertex, unscanned int) {
		return rankAt(t, sum, m.Views().Peek(), now, limit)
	}

	// Yesterday's notes fill three slots, so those slots do not track the notes with few views.
	var notes []uint64
	for id := uint64(0); len(notes) < 6*graph.MaxRankingSize; id++ {
		if graph.SlotOf(graph.Vertex{Type: def.Vertex, ID: id}) < 3 {
			addViews(id, 100+int64(id%50), today-day)
			notes = append(notes, id)
		}
	}

	prepared, unprepared := newSummary(), newSummary()
	rank(prepared, today, time.Hour)
	rank(unprepared, today, time.Hour)

	shortlyBefore := today + day - windowLead.Microseconds()/2
	rank(prepared, shortlyBefore, time.Hour)
	addViews(notes[0], 7, today)
	rank(prepared, shortlyBefore, time.Hour)
	addViews(notes[1], 8, today)

	want := []graph.RankedVertex{{ID: notes[1], Count: 8}, {ID: notes[0], Count: 7}}
	if got, unscanned := rank(prepared, today+day, 0); unscanned != 0 || !slices.Equal(got, want) {
		t.Errorf("got %v with %d slots left to scan, want %v", got, unscanned, want)
	}
	if _, unscanned := rank(unprepared, today+day, 0); unscanned == 0 {
		t.Error("the advance needs no scans even without a prepared window")
	}
}
