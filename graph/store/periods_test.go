package store_test

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand"
	"slices"
	"strings"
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

const (
	oneDay = 24 * time.Hour

	periodTypes = `
edges:
  - {name: like, from: user, to: note, inverse: liked_by}
  - {name: published, from: user, to: note}
vertices:
  - {name: note, metrics: [{name: views, periods: {step: 1d, keep: 10d, utc_offset: "-05:30"}}]}
  - name: user
`
	periodSums = `
    metrics:
      - name: likes_received
        derived: {sum: like, over: published}
        periods: {step: 1d, keep: 10d, utc_offset: "-05:30"}
      - name: views_received
        derived: {sum: views, over: published}
        periods: {step: 1d, keep: 10d, utc_offset: "-05:30"}
rankings:
  - {name: views, metric: views, window: 3d}
  - {name: likes_received, metric: likes_received, window: 7d}
  - {name: views_received, metric: views_received, window: 1d}
`
	periodNotes, periodUsers = 60, 12
)

type userAndNote struct{ user, note uint64 }

type timedAmount struct{ time, amount int64 }

// periodModel keeps every event, and computes each metric from those.
type periodModel struct {
	t      *testing.T
	node   *storetest.Node
	rng    *rand.Rand
	offset atomic.Int64

	likes      map[userAndNote]int64 // the time of each
	published  map[userAndNote]bool
	views      map[uint64][]timedAmount
	viewTotals map[uint64]int64
	hidden     map[graph.Vertex]bool
}

func periodNote(id uint64) graph.Vertex { return graph.Vertex{Type: 1, ID: id} }

func periodUser(id uint64) graph.Vertex { return graph.Vertex{Type: 2, ID: id} }

func newPeriodModel(t *testing.T, schema string) *periodModel {
	seed := time.Now().UnixNano()
	t.Log("seed", seed)
	m := &periodModel{
		t:          t,
		rng:        rand.New(rand.NewSource(seed)),
		likes:      map[userAndNote]int64{},
		published:  map[userAndNote]bool{},
		views:      map[uint64][]timedAmount{},
		viewTotals: map[uint64]int64{},
		hidden:     map[graph.Vertex]bool{},
	}

	// The test starts at noon, so that no period ends unless the test moves the clock.
	noon := time.Now().Truncate(oneDay).Add(oneDay + 17*time.Hour + 30*time.Minute)
	m.offset.Store(int64(time.Until(noon)))
	m.node = storetest.NewNode(t, true, func(c *store.Config) {
		c.Schema, c.Shards, c.Now = m.parse(schema), 3, m.now
	})
	return m
}

func (m *periodModel) now() time.Time { return time.Now().Add(time.Duration(m.offset.Load())) }

func (m *periodModel) parse(text string) *graph.Schema {
	s, err := graph.ParseSchema([]byte(text))
	graphtest.Must(m.t, err)
	return s
}

func (m *periodModel) changeSchema(text string) {
	next, err := m.node.Store.Meta().Schema().Successor(m.parse(text))
	graphtest.Must(m.t, err)
	m.node.Store.Meta().ObserveSchema(next)
}

func (m *periodModel) isVisible(e userAndNote) bool {
	return !m.hidden[periodUser(e.user)] && !m.hidden[periodNote(e.note)]
}

// events returns what makes up the periods of a vertex's metric, and its total.
func (m *periodModel) events(metric string, id uint64) (events []timedAmount, total int64) {
	if metric == "views" {
		return m.views[id], m.viewTotals[id]
	}

	for own := range m.published {
		if own.user != id || !m.isVisible(own) {
			continue
		}
		if metric == "views_received" {
			events = append(events, m.views[own.note]...)
			total += m.viewTotals[own.note]
			continue
		}

		for like, at := range m.likes {
			if like.note == own.note && m.isVisible(like) {
				events = append(events, timedAmount{at, 1})
				total++
			}
		}
	}
	return events, total
}

func sumBetween(events []timedAmount, since, until int64) (sum int64) {
	for _, e := range events {
		if since <= e.time && e.time < until {
			sum += e.amount
		}
	}
	return sum
}

// write applies random writes to the node and to the model. Some of their times have expired.
func (m *periodModel) write(count int) {
	var ms []graph.Mutation
	var edits []graph.CounterEdit
	for range count {
		e := userAndNote{uint64(1 + m.rng.Intn(periodUsers)), uint64(1 + m.rng.Intn(1+m.rng.Intn(periodNotes)))}
		at := m.now().Add(-time.Duration(m.rng.Int63n(int64(13 * oneDay)))).UnixMicro()

		if m.rng.Intn(2) == 0 {
			edits = append(edits, m.editViews(e.note, at))
		} else if m.isVisible(e) {
			ms = append(ms, m.mutate(e, at))
		}
	}

	m.node.MutateAll(ms)
	results, err := m.node.Store.EditCounters(m.t.Context(), edits)
	graphtest.Must(m.t, err)
	for _, r := range results {
		graphtest.Must(m.t, r.Err)
	}
}

func (m *periodModel) editViews(note uint64, at int64) graph.CounterEdit {
	e := graph.CounterEdit{Counter: graph.CounterRef{Vertex: periodNote(note), Metric: 1}, Value: m.rng.Int63n(12) - 3}
	switch n := m.rng.Intn(40); {
	case n == 0:
		e.Kind = counter.Remove
		delete(m.views, note)
		delete(m.viewTotals, note)
	case n == 1:
		e.Kind = counter.Put
		m.viewTotals[note] = e.Value
	case n == 2:
		e.Kind, e.Value = counter.Add, 1_000_000
		e.Bounds = counter.Bounds{Max: 100_000, HasMax: true}
	default:
		e.Time = at
		if n%2 == 0 {
			e.Time, at = 0, m.now().UnixMicro()
		}
		e.Kind = counter.Add
		m.views[note] = append(m.views[note], timedAmount{at, e.Value})
		m.viewTotals[note] += e.Value
	}
	return e
}

func (m *periodModel) mutate(e userAndNote, at int64) graph.Mutation {
	mu := graph.Mutation{Op: graph.OpDelete, Type: 1, Src: e.user, Dst: e.note}
	switch n := m.rng.Intn(10); {
	case n < 5:
		mu.Op, mu.Time = graph.OpUpsert, at
		m.likes[e] = at
	case n < 7:
		delete(m.likes, e)
	case n < 8:
		mu.Op, mu.Type = graph.OpAdd, 2
		m.published[e] = true
	default:
		mu.Type = 2
		delete(m.published, e)
	}
	return mu
}

func (m *periodModel) runJob(op graph.VertexOp, v graph.Vertex) {
	startJob(m.node, op, v)
	waitForJobs(m.node)
	m.hidden[v] = op == graph.VertexHide
	if op != graph.VertexDelete {
		return
	}

	touches := func(e userAndNote) bool { return periodUser(e.user) == v || periodNote(e.note) == v }
	maps.DeleteFunc(m.likes, func(e userAndNote, _ int64) bool { return touches(e) })
	maps.DeleteFunc(m.published, func(e userAndNote, _ bool) bool { return touches(e) })
	if v == periodNote(v.ID) {
		delete(m.views, v.ID)
		delete(m.viewTotals, v.ID)
	}
}

// verify waits until all metrics and rankings match the model.
func (m *periodModel) verify(step string) {
	m.t.Helper()
	schema := m.node.Store.Meta().Schema()
	for _, vertexType := range schema.VertexTypes() {
		for _, def := range vertexType.Metrics {
			poll.UntilSuccess(m.t, def.Name+" matches the model after "+step, func() error {
				return m.compareMetric(vertexType.ID, def)
			})
		}
	}

	for _, def := range schema.Rankings() {
		poll.UntilSuccess(m.t, "ranking "+def.Name+" matches the model after "+step, func() error {
			return m.compareRanking(def)
		})
	}
	m.node.Check()
}

func (m *periodModel) compareMetric(t graph.VertexType, def *graph.MetricDef) error {
	r, err := def.ResolveWindow(graph.AllTime(), m.now().UnixMicro())
	graphtest.Must(m.t, err)

	for id := uint64(1); id <= periodNotes; id++ {
		total := graph.CounterLookup(graph.CounterRef{Vertex: graph.Vertex{Type: t, ID: id}, Metric: def.ID})
		series := total
		series.Kind, series.Periods = graph.LookupSeries, r

		results := make([]graph.LookupResult, 2)
		qs := []graph.Lookup{total, series}
		if _, err := m.node.Store.Lookup(m.t.Context(), graph.ReadOptions{}, qs, graph.AllTime(), results); err != nil {
			return err
		}
		got, err := results[1].Series(11)
		graphtest.Must(m.t, err)
		got = append(got, results[1].Value, results[0].Value)

		events, wantTotal := m.events(def.Name, id)
		var want []int64
		for day := r.Since.Micros(); day < r.Until.Micros(); day += oneDay.Microseconds() {
			want = append(want, sumBetween(events, day, day+oneDay.Microseconds()))
		}
		want = append(want, sumBetween(events, r.Since.Micros(), math.MaxInt64), wantTotal)

		if !slices.Equal(got, want) {
			return fmt.Errorf("vertex %d: got the periods, their sum and the total %v, want %v", id, got, want)
		}
	}
	return nil
}

func (m *periodModel) compareRanking(def *graph.RankingDef) error {
	got, err := m.node.Router().Ranking(m.t.Context(), def, graph.MaxRankingSize)
	graphtest.Must(m.t, err)

	const zone = 5*time.Hour + 30*time.Minute
	if since := m.now().Add(-def.Window - zone).Truncate(oneDay).Add(zone); got.Since != since.UnixMicro() {
		m.t.Fatalf("the window starts at %v, want %v", time.UnixMicro(got.Since), since)
	}

	var want []graph.RankedVertex
	for id := uint64(1); id <= periodNotes; id++ {
		events, _ := m.events(def.Name, id)
		sum := sumBetween(events, got.Since, math.MaxInt64)
		if sum > 0 && !m.hidden[graph.Vertex{Type: def.Vertex, ID: id}] {
			want = append(want, graph.RankedVertex{ID: id, Count: sum})
		}
	}

	slices.SortFunc(want, func(a, b graph.RankedVertex) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.ID, b.ID))
	})
	if !slices.Equal(got.Entries, want) {
		time.Sleep(100 * time.Millisecond)
		return fmt.Errorf("got %v, want %v", got.Entries, want)
	}
	return nil
}

// periodRows returns the stored rows of periods.
func (m *periodModel) periodRows() (rows []codec.PeriodRow) {
	first, end := codec.SlotSpan(0, graph.NumSlots-1)
	graphtest.Must(m.t, kv.ForEach(m.node.WrittenState(), kv.Span{Lower: first, Upper: end}, func(key, _ []byte) error {
		if row, ok := codec.ParsePeriodKey(key); ok {
			rows = append(rows, row)
		}
		return nil
	}))
	return rows
}

func TestPeriodsMatchModel(t *testing.T) {
	t.Parallel()
	m := newPeriodModel(t, periodTypes)

	m.write(1500)
	m.node.RaiseLevel(graph.CurrentFeatureLevel) // The notes that have views so far have no index of their periods.
	m.changeSchema(periodTypes + periodSums)
	m.write(500)
	m.verify("adding the sums")

	m.runJob(graph.VertexHide, periodUser(3))
	m.runJob(graph.VertexHide, periodNote(1))
	m.write(500)
	m.offset.Add(int64(2 * oneDay))
	m.node.SplitRandomShard(m.rng, 3)
	m.write(200)
	m.verify("hiding, a split and two days")

	m.write(200)
	m.node.Config.Owners, m.node.Config.Replicas = m.node.Store.Meta().Owners(), []uint32{0, 1, 2, 3}
	m.node.Reopen()
	m.offset.Add(int64(oneDay))
	m.runJob(graph.VertexUnhide, periodUser(3))
	m.runJob(graph.VertexUnhide, periodNote(1))
	m.runJob(graph.VertexDelete, periodNote(2))
	m.runJob(graph.VertexDelete, periodUser(4))
	m.verify("a restart and deletions")

	// Shortly before midnight, the shards rank the next windows too.
	m.offset.Add(int64(11*time.Hour + 50*time.Minute))
	m.write(200)
	m.verify("the evening")
	m.node.SplitRandomShard(m.rng, 4)
	m.write(200)
	m.verify("a split in the evening")
	m.offset.Add(int64(20 * time.Minute))
	m.write(200)
	m.verify("midnight")

	m.write(200)
	restored := verifiedArchive(t, takeBackup(m.node, 1))
	m.node.Config.Owners, m.node.Config.Replicas = nil, nil
	m.node = restoreLike(m.node, restored, 1<<16)
	m.verify("a restore")
}

func TestPeriodsThatAreNotKeptDisappear(t *testing.T) {
	t.Parallel()
	m := newPeriodModel(t, periodTypes+periodSums)
	m.write(2000)
	m.verify("the writes") // The search for expired rows sees only those that have been written to the store.

	// The rows of a deleted vertex must not wait for their expired periods to be trimmed.
	m.offset.Add(int64(3 * oneDay))
	m.runJob(graph.VertexDelete, periodNote(1))
	m.runJob(graph.VertexDelete, periodUser(1))
	poll.Until(t, "the deleted vertices have no rows", func() bool {
		return !slices.ContainsFunc(m.periodRows(), func(r codec.PeriodRow) bool { return r.Vertex.ID == 1 })
	})

	m.verify("the deletions")
	m.offset.Add(int64(20 * oneDay))
	poll.Until(t, "the expired rows are gone", func() bool { return len(m.periodRows()) == 0 })

	m.write(500)
	m.verify("the expiry")
	m.changeSchema(strings.ReplaceAll(periodTypes, "-05:30", "+01:00"))
	poll.Until(t, "the rows of the former calendar are gone", func() bool { return len(m.periodRows()) == 0 })
	m.node.Check()
}

// A metric without a total can still have periods, which a new declaration must not take for complete ones.
func TestPeriodsAreDataOfTheirMetric(t *testing.T) {
	t.Parallel()
	m := newPeriodModel(t, periodTypes+periodSums)
	yesterday := m.now().Add(-oneDay).UnixMicro()
	views := graph.CounterRef{Vertex: periodNote(1), Metric: 1}

	// The author's total is 0, and so has no row.
	m.node.Add(2, 1, 1, 0)
	_, err := m.node.Store.EditCounters(t.Context(), []graph.CounterEdit{
		{Counter: views, Kind: counter.Add, Value: 1, Time: yesterday},
		{Counter: views, Kind: counter.Add, Value: -1},
	})
	graphtest.Must(t, err)
	poll.Until(t, "the author has periods", func() bool {
		return slices.ContainsFunc(m.periodRows(), func(r codec.PeriodRow) bool { return r.Vertex == periodUser(1) })
	})

	withoutSums, err := m.node.Store.Meta().Schema().Successor(m.parse(periodTypes))
	graphtest.Must(t, err)
	if mayLose, err := m.node.Router().MayLoseData(t.Context(), withoutSums); !mayLose || err != nil {
		t.Errorf("got %v and error %v, want true", mayLose, err)
	}
}

func TestShardRefusesPeriodsThatItLacks(t *testing.T) {
	t.Parallel()
	m := newPeriodModel(t, periodTypes)
	views, _ := m.node.Store.Meta().Schema().Metric(1, "views")

	q := graph.CounterLookup(graph.CounterRef{Vertex: periodNote(1), Metric: 1})
	q.Kind = graph.LookupPeriods
	q.Periods, _ = views.ResolveWindow(graph.AllTime(), m.now().Add(-oneDay).UnixMicro())

	results := make([]graph.LookupResult, 1)
	_, err := m.node.Store.Lookup(t.Context(), graph.ReadOptions{}, []graph.Lookup{q}, graph.AllTime(), results)
	if !errors.Is(err, graph.ErrNotFresh) {
		t.Errorf("got %v, want ErrNotFresh", err)
	}
}

func TestOverflowOfPeriodChangesNothing(t *testing.T) {
	t.Parallel()
	m := newPeriodModel(t, periodTypes)
	views := graph.CounterRef{Vertex: periodNote(1), Metric: 1}

	results, err := m.node.Store.EditCounters(t.Context(), []graph.CounterEdit{
		{Counter: views, Kind: counter.Add, Value: math.MaxInt64},
		{Counter: views, Kind: counter.Put, Value: 5},
		{Counter: views, Kind: counter.Add, Value: 1},
	})
	graphtest.Must(t, err)
	if total := m.node.Counter(views); !errors.Is(results[2].Err, graph.ErrOverflow) || total != 5 {
		t.Errorf("got %v and the total %d, want ErrOverflow and 5", results[2].Err, total)
	}
}

func TestHotNoteSendsOneUpdatePerInterval(t *testing.T) {
	t.Parallel()
	m := newPeriodModel(t, periodTypes+periodSums)
	m.node.Add(2, 1, 1, 0)
	waitForDeliveries(t, m.node)

	const views = 300
	received := graph.CounterRef{Vertex: periodUser(1), Metric: 2}
	seen := map[int64]bool{}
	start := time.Now()
	edit := graph.CounterEdit{Counter: graph.CounterRef{Vertex: periodNote(1), Metric: 1}, Kind: counter.Add, Value: 1}
	for range views {
		_, err := m.node.Store.EditCounters(t.Context(), []graph.CounterEdit{edit})
		graphtest.Must(t, err)
		seen[m.node.Counter(received)] = true
	}

	if limit := 2 + int(time.Since(start)/time.Second); len(seen) > limit {
		t.Errorf("the author's views had %d values, want at most %d", len(seen), limit)
	}
	poll.Until(t, "the author has all views", func() bool { return m.node.Counter(received) == views })
}
