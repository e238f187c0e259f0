package ranking

import (
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest"
)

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

		tr := new(tracker)
		wantRanking := func(want string) {
			t.Helper()
			v := m.Views().Peek()
			if trimmed := tr.Position < v.ChangesTrimmed; trimmed != trim {
				t.Fatalf("the log has a gap: %t, want %t", trimmed, trim)
			}

			rows, err := v.Snapshot.NewIter(codec.DataSpan(v.Descriptor))
			graphtest.Must(t, err)
			defer rows.Close()
			src, err := tr.advance(t.Context(), viewSource{view: v, def: def, rows: rows}, 1, nil)
			graphtest.Must(t, err)
			got, _, err := tr.rank(t.Context(), src, time.Now().Add(time.Hour))
			if err != nil || fmt.Sprint(got) != want {
				t.Fatalf("with trim = %t: got %v and the error %v, want %s", trim, got, err, want)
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
