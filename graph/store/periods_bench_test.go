package store_test

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// viewedNotes is a node with daily views and a weekly ranking.
type viewedNotes struct {
	*storetest.Node
	offset atomic.Int64 // of its clock
}

func newViewedNotes(b *testing.B, keep string) *viewedNotes {
	schema, err := graph.ParseSchema(fmt.Appendf(nil, `
vertices: [{name: note, metrics: [{name: views, periods: {step: 1d, keep: %s}}]}]
edges: [{name: link, from: note, to: note}]
rankings: [{name: most_viewed, metric: views, window: 7d}]
`, keep))
	graphtest.Must(b, err)

	v := new(viewedNotes)
	v.Node = storetest.NewNode(b, false, func(c *store.Config) { c.Schema, c.Shards, c.Now = schema, 1, v.now })
	v.RaiseLevel(graph.CurrentFeatureLevel)
	return v
}

func (v *viewedNotes) now() time.Time { return time.Now().Add(time.Duration(v.offset.Load())) }

// view gives each note views on the given number of days. They are spread over the last span days, and the notes with
// low IDs get the most.
func (v *viewedNotes) view(b *testing.B, notes, days, span uint64) {
	var edits []graph.CounterEdit
	for id := range notes {
		for n := range days {
			age := time.Duration((graph.Mix64(id)+n*span/days)%span) * oneDay
			edits = append(edits, graph.CounterEdit{
				Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: id}, Metric: 1},
				Kind:    counter.Add,
				Value:   int64(1 + graph.Mix64(id*days+n)%20 + notes/(id+1)),
				Time:    v.now().Add(-age).UnixMicro(),
			})
		}

		if len(edits) > graph.MaxBatch/2 || id == notes-1 {
			results, err := v.Store.EditCounters(b.Context(), edits)
			graphtest.Must(b, err)
			for _, res := range results {
				graphtest.Must(b, res.Err)
			}
			edits = edits[:0]
		}
	}
}

// rank returns the seconds that a call for the whole ranking takes, with a new router and so without its cache.
func (v *viewedNotes) rank(b *testing.B) float64 {
	start := time.Now()
	ranking, err := v.Router().Ranking(b.Context(), v.Store.Meta().Schema().Rankings()[0], graph.MaxRankingSize)
	graphtest.Must(b, err)
	if len(ranking.Entries) != graph.MaxRankingSize {
		b.Fatalf("the ranking has %d notes", len(ranking.Entries))
	}
	return time.Since(start).Seconds()
}

// BenchmarkSpaceOfPeriods reports the disk space of a note, including its total.
func BenchmarkSpaceOfPeriods(b *testing.B) {
	const notes = 20_000
	for _, c := range []struct {
		keep       string
		days, span uint64
	}{{"90d", 1, 90}, {"90d", 3, 90}, {"900d", 3, 90}, {"90d", 90, 90}} {
		b.Run(fmt.Sprintf("keep=%s/days=%d", c.keep, c.days), func(b *testing.B) {
			v := newViewedNotes(b, c.keep)
			v.view(b, notes, c.days, c.span)

			var data kv.Span
			data.Lower, data.Upper = codec.SlotSpan(0, graph.NumSlots-1)
			graphtest.Must(b, v.WrittenState().Flush())
			graphtest.Must(b, v.State.Compact(data))
			bytes, err := v.State.EstimateDiskUsage(data)
			graphtest.Must(b, err)
			b.ReportMetric(float64(bytes)/notes, "bytes/note")
		})
	}
}

// BenchmarkWindowOfManyNotes reports how long a ranking takes after a restart, and around two advances of its window.
// The notes get no new views, so each advance needs a scan.
func BenchmarkWindowOfManyNotes(b *testing.B) {
	notes, err := strconv.ParseUint(cmp.Or(os.Getenv("LIANA_NOTES"), "10000000"), 10, 64)
	graphtest.Must(b, err)

	v := newViewedNotes(b, "90d")
	v.view(b, notes, 1, 8)
	time.Sleep(10 * time.Second) // A ranking may be that old.
	b.ReportMetric(v.rank(b), "s/first-ranking")

	v.Close()
	start := time.Now()
	v.Open()
	b.ReportMetric(time.Since(start).Seconds(), "s/restart")
	b.ReportMetric(v.rank(b), "s/ranking-after-restart")

	var slowest float64
	for range 2 {
		// A node has 15 minutes to prepare an advance. The benchmark allows it one.
		midnight := v.now().Truncate(oneDay).Add(oneDay)
		v.offset.Store(int64(time.Until(midnight) - time.Minute))
		for v.now().Before(midnight.Add(5 * time.Second)) {
			slowest = max(slowest, v.rank(b))
			time.Sleep(100 * time.Millisecond)
		}
	}
	b.ReportMetric(slowest, "s/slowest-ranking-at-midnight")
}
