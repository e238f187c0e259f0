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
	// calendarRankings continues the rankings of periodSums.
	calendarRankings = `
  - {name: views_of_today, metric: views, window: today}
  - {name: views_of_this_week, metric: views, window: this_week}
  - {name: views_received_of_yesterday, metric: views_received, window: yesterday}
  - {name: likes_of_3_days, count: liked_by, window: 3d, utc_offset: "-05:30"}
  - {name: likes_of_today, count: liked_by, window: today, utc_offset: "-05:30"}
  - {name: likes_of_yesterday, count: liked_by, window: yesterday, utc_offset: "-05:30"}
  - {name: likes_of_from_sunday, count: liked_by, window: this_week, week_start: sunday, utc_offset: "-05:30"}
  - {name: likes_of_last_week, count: liked_by, window: last_week, utc_offset: "-05:30"}
  - {name: likes_of_this_month, count: liked_by, window: this_month, utc_offset: "-05:30"}
  - {name: likes_of_last_month, count: liked_by, window: last_month, utc_offset: "-05:30"}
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
	zone   *time.Location
	option string // that selects the zone in a schema

	likes      map[userAndNote]int64 // the time of each
	published  map[userAndNote]bool
	views      map[uint64][]timedAmount
	viewTotals map[uint64]int64
	hidden     map[graph.Vertex]bool
	// deleted has the times between which each note was deleted, at a level that remembers it.
	deleted map[uint64]graph.Window
}

func periodNote(id uint64) graph.Vertex { return graph.Vertex{Type: 1, ID: id} }

func periodUser(id uint64) graph.Vertex { return graph.Vertex{Type: 2, ID: id} }

// fixedZoneOption is the time zone of periodTypes and periodSums.
const fixedZoneOption = `utc_offset: "-05:30"`

func newPeriodModel(t *testing.T, schema string) *periodModel {
	tomorrow := time.Now().Add(oneDay).In(time.FixedZone("", -(5*60+30)*60))
	return newZonedPeriodModel(t, schema, fixedZoneOption, tomorrow)
}

// newZonedPeriodModel returns a model that starts on the date and has the zone of start. option names that zone.
func newZonedPeriodModel(t *testing.T, schema, option string, start time.Time) *periodModel {
	seed := time.Now().UnixNano()
	t.Log("seed", seed)
	m := &periodModel{
		t:          t,
		zone:       start.Location(),
		option:     option,
		rng:        rand.New(rand.NewSource(seed)),
		likes:      map[userAndNote]int64{},
		published:  map[userAndNote]bool{},
		views:      map[uint64][]timedAmount{},
		viewTotals: map[uint64]int64{},
		hidden:     map[graph.Vertex]bool{},
		deleted:    map[uint64]graph.Window{},
	}

	// The test starts at noon, so that no period ends unless the test moves the clock.
	noon := time.Date(start.Year(), start.Month(), start.Day(), 12, 0, 0, 0, m.zone)
	m.offset.Store(int64(time.Until(noon)))
	m.node = storetest.NewNode(t, true, func(c *store.Config) {
		c.Schema, c.Shards, c.Now = m.parse(schema), 3, m.now
	})
	return m
}

func (m *periodModel) now() time.Time { return time.Now().Add(time.Duration(m.offset.Load())) }

// startOfDay returns when the date begins that is some days after today. It searches for the change of the date,
// because package time does not define what a skipped midnight stands for.
func (m *periodModel) startOfDay(days int) int64 {
	year, month, day := m.now().In(m.zone).Date()
	at := time.Date(year, month, day+days, 12, 0, 0, 0, m.zone)
	for at.Add(-15*time.Minute).Day() == at.Day() {
		at = at.Add(-15 * time.Minute)
	}
	return at.UnixMicro()
}

// rankedWindow returns the window that a ranking must have now. One without a length has its window in its name.
func (m *periodModel) rankedWindow(def *graph.RankingDef) graph.Window {
	if days := int(def.Window / oneDay); days > 0 {
		if m.node.Store.Meta().FeatureLevel() == graph.FirstFeatureLevel {
			days++
		}
		return graph.Window{Since: m.startOfDay(1 - days), Until: math.MaxInt64}
	}

	today := m.now().In(m.zone)
	monday, first := -(int(today.Weekday())+6)%7, 1-today.Day()
	daysIn := func(month time.Month) int { return time.Date(today.Year(), month+1, 0, 0, 0, 0, 0, time.UTC).Day() }

	_, window, _ := strings.Cut(def.Name, "_of_")
	days := map[string][2]int{
		"today":       {0, 1},
		"yesterday":   {-1, 0},
		"this_week":   {monday, monday + 7},
		"last_week":   {monday - 7, monday},
		"from_sunday": {-int(today.Weekday()), 7 - int(today.Weekday())},
		"this_month":  {first, first + daysIn(today.Month())},
		"last_month":  {first - daysIn(today.Month()-1), first},
	}[window]
	return graph.Window{Since: m.startOfDay(days[0]), Until: m.startOfDay(days[1])}
}

func (m *periodModel) parse(text string) *graph.Schema {
	s, err := graph.ParseSchema([]byte(strings.ReplaceAll(text, fixedZoneOption, m.option)))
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
	if metric == "likes" {
		events = m.likesOf(id)
		return events, int64(len(events))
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

		likes := m.likesOf(own.note)
		events = append(events, likes...)
		total += int64(len(likes))
	}
	return events, total
}

func (m *periodModel) likesOf(note uint64) (events []timedAmount) {
	for like, at := range m.likes {
		if like.note == note && m.isVisible(like) {
			events = append(events, timedAmount{at, 1})
		}
	}
	return events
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
		deletion := m.deleted[note]
		isDuringDeletion := deletion.Since <= at && at <= deletion.Until
		if n%2 == 0 || isDuringDeletion {
			e.Time, at = 0, m.now().UnixMicro()
		}
		e.Kind = counter.Add
		if at < deletion.Since {
			break
		}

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
	start := m.now().UnixMicro()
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
	if v == periodNote(v.ID) && m.node.Store.Meta().FeatureLevel() > graph.FirstFeatureLevel {
		m.deleted[v.ID] = graph.Window{Since: start, Until: m.now().UnixMicro()}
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

	// Ten days of keep reach into the eleventh, or the twelfth if a day was short.
	starts := []int64{m.startOfDay(1)}
	for days := 0; starts[0] > m.now().Add(-10*oneDay-5*time.Minute).UnixMicro(); days-- {
		starts = slices.Insert(starts, 0, m.startOfDay(days))
	}

	for id := uint64(1); id <= periodNotes; id++ {
		total := graph.CounterLookup(graph.CounterRef{Vertex: graph.Vertex{Type: t, ID: id}, Metric: def.ID})
		series := total
		series.Kind, series.Periods = graph.LookupSeries, r

		results := make([]graph.LookupResult, 2)
		qs := []graph.Lookup{total, series}
		if _, err := m.node.Store.Lookup(m.t.Context(), graph.ReadOptions{}, qs, graph.AllTime(), results); err != nil {
			return err
		}
		got, err := results[1].Series(len(starts) - 1)
		graphtest.Must(m.t, err)
		got = append(got, results[1].Value, results[0].Value)

		events, wantTotal := m.events(def.Name, id)
		var want []int64
		for i, end := range starts[1:] {
			want = append(want, sumBetween(events, starts[i], end))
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

	window := m.rankedWindow(def)
	if got.Since != window.Since {
		return fmt.Errorf("the window starts at %v, want %v", time.UnixMicro(got.Since), time.UnixMicro(window.Since))
	}
	counted, _, _ := strings.Cut(def.Name, "_of_")

	var want []graph.RankedVertex
	for id := uint64(1); id <= periodNotes; id++ {
		events, _ := m.events(counted, id)
		sum := sumBetween(events, window.Since, window.Until)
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
	t.Run("fixed zone", func(t *testing.T) { checkPeriods(newPeriodModel(t, periodTypes)) })

	// Each run passes a change of the clocks, and its last midnight is the fourth after its start.
	for _, test := range []struct{ name, zone, start string }{
		{"short day and new month", "Europe/Berlin", "2026-03-28"},
		{"long day and new week", "Europe/Berlin", "2026-10-22"},
		{"half an hour", "Australia/Lord_Howe", "2026-04-02"},
		{"skipped midnight", "America/Santiago", "2026-09-02"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			zone, err := time.LoadLocation(test.zone)
			graphtest.Must(t, err)
			start, err := time.ParseInLocation(time.DateOnly, test.start, zone)
			graphtest.Must(t, err)

			checkPeriods(newZonedPeriodModel(t, periodTypes, "time_zone: "+test.zone, start))
		})
	}
}

// checkPeriods takes a model of periodTypes through four days.
func checkPeriods(m *periodModel) {
	m.write(1500)
	m.node.RaiseLevel(graph.CurrentFeatureLevel) // The notes that have views so far have no index of their periods.
	m.changeSchema(periodTypes + periodSums + calendarRankings)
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
	m.offset.Add(int64(time.UnixMicro(m.startOfDay(1)).Sub(m.now()) - 10*time.Minute))
	m.write(200)
	m.verify("the evening")
	m.node.SplitRandomShard(m.rng, 4)
	m.write(200)
	m.verify("a split in the evening")
	m.offset.Add(int64(20 * time.Minute))
	m.write(200)
	m.verify("midnight")

	m.write(200)
	restored := verifiedArchive(m.t, takeBackup(m.node, 1))
	m.node.Config.Owners, m.node.Config.Replicas = nil, nil
	m.node = restoreLike(m.node, restored, 1<<16)
	m.node.RaiseLevel(graph.CurrentFeatureLevel)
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

	// These zones have the same days, but not the same rows.
	for _, zone := range []string{"Europe/Berlin", "Europe/Paris"} {
		m.changeSchema(strings.ReplaceAll(periodTypes, fixedZoneOption, "time_zone: "+zone))
		poll.Until(t, "only rows of "+zone+" remain", func() bool { return len(m.periodRows()) == 0 })
		m.write(100)
		poll.Until(t, zone+" has rows", func() bool { return len(m.periodRows()) > 0 })
	}
	m.offset.Add(int64(20 * oneDay))
	poll.Until(t, "the expired rows of a named zone are gone", func() bool { return len(m.periodRows()) == 0 })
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
