package ranking

import (
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

func knownTotals() *shardTotals {
	t := &shardTotals{slots: make([]slotTotals, graph.NumSlots)}
	for i := range t.slots {
		t.slots[i].Known = true
	}
	return t
}

func TestRepairOfOutListMakesItsSlotUnknown(t *testing.T) {
	for _, kind := range []codec.RecordKind{codec.RecSync, codec.RecRepaired} {
		for dir, want := range map[graph.Direction]int{graph.Out: 1, graph.In: 0} {
			totals := knownTotals()
			totals.apply(&codec.Record{Kind: kind, List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 7}, Dir: dir}})
			if _, unknown := totals.sum(); unknown != want {
				t.Errorf("kind %d, direction %d: got %d unknown slots, want %d", kind, dir, unknown, want)
			}
		}
	}
}

// BenchmarkTotalsApply measures the background work for one record of the change log.
func BenchmarkTotalsApply(b *testing.B) {
	for name, kind := range map[string]codec.RecordKind{"edge": codec.RecAdd, "metric": codec.RecCounter} {
		b.Run(name, func(b *testing.B) {
			const records = 10_000
			row := codec.RowWriter{ChangeLog: true}
			for i := range uint64(records) {
				list := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: graph.Mix64(i)}, Type: 1}
				row.Add(&codec.Record{
					Position: graph.Position(i + 1), Kind: kind, List: list, Neighbor: i, Metric: 1, Value: 9, Delta: 1,
				})
			}

			totals := knownTotals()
			for b.Loop() {
				graphtest.Must(b, codec.ForEachRecordAfter(0, row.Buf, totals.apply))
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*records), "ns/record")
		})
	}
}
