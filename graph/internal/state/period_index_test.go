package state_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/pebblekv"
)

const (
	sevenPeriods = "{step: 1d, keep: 7d}"
	mostPeriods  = "{step: 1h, keep: 100d}"
)

// A viewsShard is a single shard in which notes have views with periods, and authors have the sum of those.
type viewsShard struct {
	*state.Machine
	t       testing.TB
	store   kv.Store
	periods *graph.Periods
	now     time.Time
}

func newViewsShard(t testing.TB, store kv.Store, periods string) *viewsShard {
	schema, err := graph.ParseSchema(fmt.Appendf(nil, `
vertices:
  - {name: note, metrics: [{name: views, periods: %[1]s}]}
  - {name: user, metrics: [{name: views_received, derived: {sum: views, over: published}, periods: %[1]s}]}
edges: [{name: published, from: user, to: note}]`, periods))
	graphtest.Must(t, err)

	s := &viewsShard{
		Machine: graphtest.OpenWithSchema(t, store, 0, 1, schema),
		t:       t,
		store:   store,
		periods: schema.PeriodsOf(1, 1),
		now:     time.Date(2027, 1, 8, 12, 30, 0, 0, time.UTC),
	}
	t.Cleanup(s.Close)
	return s
}

func noteViews(id uint64) graph.CounterRef {
	return graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: id}, Metric: 1}
}

// authorViews is the sum of the only author.
var authorViews = graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 1}, Metric: 1}

func (s *viewsShard) apply(cmd []byte) any {
	s.t.Helper()
	return graphtest.MustApply(s.t, s.Machine, s.now.UnixMicro(), cmd)[0]
}

func (s *viewsShard) raiseLevel() { s.apply(codec.EncodeRaiseLevel(graph.CurrentFeatureLevel)) }

func (s *viewsShard) edit(edits ...graph.CounterEdit) []graph.EditResult {
	s.t.Helper()
	return s.apply(graphtest.EditCommand("", edits...)).([]graph.EditResult)
}

// view counts n views of a note that have the given age.
func (s *viewsShard) view(note uint64, n int64, age time.Duration) {
	s.t.Helper()
	e := graph.CounterEdit{Counter: noteViews(note), Kind: counter.Add, Value: n, Time: s.now.Add(-age).UnixMicro()}
	graphtest.Must(s.t, s.edit(e)[0].Err)
}

func (s *viewsShard) publish(notes ...uint64) {
	s.t.Helper()
	var ms []graph.Mutation
	for _, note := range notes {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: authorViews.Vertex.ID, Dst: note})
	}

	for len(ms) > 0 {
		ms = ms[len(s.apply(graphtest.MutateCommand(ms...)).([]codec.MutationEffect)):]
	}
}

// deleteViews returns the number of log entries that it has needed.
func (s *viewsShard) deleteViews(notes ...uint64) (entries int) {
	s.t.Helper()
	var edits []graph.CounterEdit
	for _, note := range notes {
		edits = append(edits, graph.CounterEdit{Counter: noteViews(note), Kind: counter.Remove})
	}

	for ; len(edits) > 0; entries++ {
		edits = edits[len(s.edit(edits...)):]
	}
	return entries
}

// window returns the sum of all periods of c that are kept.
func (s *viewsShard) window(c graph.CounterRef) (sum int64) {
	kept := s.periods.Stored(s.now.UnixMicro())
	err := s.Views().Peek().ReadPeriods(c, s.periods.Calendar, kept, func(p graph.PeriodValue) { sum += p.Value })
	graphtest.Must(s.t, err)
	return sum
}

// sendSums passes the collected views on to the author.
func (s *viewsShard) sendSums() { s.apply(codec.EncodeFanOutStep(codec.FanOutKey{})) }

// setClockBack does what `liana cluster reset-clock` does to a shard.
func (s *viewsShard) setClockBack(d time.Duration) {
	wrong := s.now
	s.now = s.now.Add(-d)
	_, err := s.Apply(kv.LogEntry{Index: 1, Term: 1, Now: s.now.UnixMicro(), RewoundFrom: wrong.UnixMicro()})
	graphtest.Must(s.t, err)
	graphtest.Commit(s.t, s.Machine)
}

// periodRows returns the stored rows of periods and their indexes.
func (s *viewsShard) periodRows() (rows []codec.PeriodRow) {
	first, end := codec.SlotSpan(0, graph.NumSlots-1)
	graphtest.Must(s.t, kv.ForEach(s.store, kv.Span{Lower: first, Upper: end}, func(key, _ []byte) error {
		if row, ok := codec.ParsePeriodKey(key); ok {
			rows = append(rows, row)
		}
		return nil
	}))
	return rows
}

// noteOperations are the operations whose cost must not depend on the periods that could be kept.
var noteOperations = []struct {
	name string
	run  func(s *viewsShard, notes ...uint64)
}{
	{"publish", (*viewsShard).publish},
	{"delete", func(s *viewsShard, notes ...uint64) { s.deleteViews(notes...) }},
	{"window", func(s *viewsShard, notes ...uint64) {
		for _, note := range notes {
			s.window(noteViews(note))
		}
	}},
}

// A periodReadCounter counts the reads of rows of periods, including those from snapshots.
type periodReadCounter struct {
	kv.Store
	reads int
}

func (c *periodReadCounter) count(key []byte) {
	if _, ok := codec.ParsePeriodKey(key); ok {
		c.reads++
	}
}

func (c *periodReadCounter) Get(dst, key []byte) ([]byte, error) {
	c.count(key)
	return c.Store.Get(dst, key)
}

func (c *periodReadCounter) NewSnapshot() (kv.Snapshot, error) {
	snapshot, err := c.Store.NewSnapshot()
	return periodReadSnapshot{snapshot, c}, err
}

type periodReadSnapshot struct {
	kv.Snapshot
	counter *periodReadCounter
}

func (s periodReadSnapshot) Get(dst, key []byte) ([]byte, error) {
	s.counter.count(key)
	return s.Snapshot.Get(dst, key)
}

func TestReadsFollowThePeriodsThatExist(t *testing.T) {
	const unviewed, viewed, viewedBeforeUpgrade = 1, 2, 3

	for _, op := range noteOperations {
		for _, note := range []uint64{unviewed, viewed} {
			countReads := func(periods string) int {
				store := &periodReadCounter{Store: kvtest.NewMem(graph.Merger())}
				s := newViewsShard(t, store, periods)
				s.view(viewedBeforeUpgrade, 1, 0)
				s.raiseLevel()
				s.view(viewed, 1, 0)
				s.view(viewed, 1, 6*24*time.Hour)

				// Another machine has none of the rows in its cache.
				s = newViewsShard(t, store, periods)
				s.apply([]byte{codec.CmdExpire})
				store.reads = 0
				op.run(s, note)
				return store.reads
			}

			needsNoRead := op.name == "window" && note == unviewed
			few, many := countReads(sevenPeriods), countReads(mostPeriods)
			if many > 2*few || (few == 0) != needsNoRead {
				t.Errorf("%s of note %d: %d reads with 2,400 periods, and %d with 7", op.name, note, many, few)
			}
		}
	}
}

func TestPeriodsFromBeforeTheIndexAreFound(t *testing.T) {
	s := newViewsShard(t, kvtest.NewMem(graph.Merger()), mostPeriods)
	s.view(1, 1, 90*24*time.Hour)
	s.view(2, 20, 90*24*time.Hour)
	s.raiseLevel()

	// Note 1 gets an index, which has more ranges than fit. Note 2 stays without one.
	for day := range 2 * codec.MaxIndexRanges {
		s.now = s.now.Add(time.Hour)
		s.view(1, 100, time.Duration(day)*24*time.Hour)
		s.view(3, 10_000, time.Duration(day)*24*time.Hour)
	}

	s.publish(1, 2, 3)
	got := []int64{s.window(noteViews(1)), s.window(noteViews(2)), s.window(noteViews(3)), s.window(authorViews)}
	if want := []int64{6401, 20, 640_000, 646_421}; !slices.Equal(got, want) {
		t.Errorf("got the windows %v, want %v", got, want)
	}

	s.deleteViews(1, 2, 3)
	s.sendSums()
	if rows := s.periodRows(); len(rows) > 0 {
		t.Errorf("the deletion has left the rows %v", rows)
	}
}

func TestDeletionRemovesFuturePeriods(t *testing.T) {
	for _, viewedBeforeUpgrade := range []bool{false, true} {
		s := newViewsShard(t, kvtest.NewMem(graph.Merger()), mostPeriods)
		if !viewedBeforeUpgrade {
			s.raiseLevel()
		}
		s.publish(1)
		s.view(1, 100, 0)
		s.sendSums()
		s.setClockBack(5 * 24 * time.Hour)
		s.raiseLevel()

		s.apply(codec.EncodeMarks(codec.MarkCommand{Op: graph.VertexDelete, Vertex: noteViews(1).Vertex}))
		s.sendSums()
		if rows := s.periodRows(); len(rows) > 0 {
			t.Errorf("viewed before the upgrade: %v: the deletion has left the rows %v", viewedBeforeUpgrade, rows)
		}
	}
}

// The exact counts are part of the log's format.
func TestEditsStayWithinTheWorkBudget(t *testing.T) {
	notes := generate(200, func(id uint64) uint64 { return id })
	for level, want := range map[uint32]int{graph.FirstFeatureLevel: 1, graph.CurrentFeatureLevel: 4} {
		s := newViewsShard(t, kvtest.NewMem(graph.Merger()), mostPeriods)
		for _, note := range notes {
			s.view(note, 1, 0)
		}
		s.apply(codec.EncodeRaiseLevel(level))

		if got := s.deleteViews(notes...); got != want || len(s.periodRows()) > 0 {
			t.Errorf("level %d: got %d entries and %d rows, want %d and none", level, got, len(s.periodRows()), want)
		}
	}
}

func TestBudgetDoesNotDivideRedisCommands(t *testing.T) {
	s := newViewsShard(t, kvtest.NewMem(graph.Merger()), mostPeriods)
	s.raiseLevel()
	s.SetWorkLimit(1)

	set := func(c graph.CounterRef) graph.CounterEdit { return graph.CounterEdit{Counter: c, Kind: counter.Put} }
	edits := []graph.CounterEdit{
		set(graph.CounterRef{Key: "a"}), set(graph.CounterRef{Key: "b"}),
		set(noteViews(1)), set(noteViews(1)),
		set(noteViews(2)),
	}
	if got := len(s.edit(edits...)); got != 4 {
		t.Errorf("the entry has applied %d edits, want 4", got)
	}
}

// BenchmarkNoteWithoutViews reports what each operation costs with 2,400 hourly periods, relative to seven daily ones.
// Both shards have other notes that were viewed at the first feature level.
func BenchmarkNoteWithoutViews(b *testing.B) {
	const notesPerEntry = 1000

	var shards [2]*viewsShard
	for i, periods := range []string{sevenPeriods, mostPeriods} {
		store, err := pebblekv.Open(b.TempDir(), pebblekv.Options{
			Merger: graph.Merger(), CacheBytes: 24 << 20, MemTableBytes: 16 << 20,
		})
		graphtest.Must(b, err)
		b.Cleanup(func() { graphtest.Must(b, store.Close()) })

		shards[i] = newViewsShard(b, store, periods)
		for note := range uint64(10_000) {
			shards[i].view(note, 1, time.Duration(note%(7*24))*time.Hour)
		}
		shards[i].raiseLevel()
	}

	elapsed := make([][2]time.Duration, len(noteOperations))
	first := uint64(1 << 20)
	for b.Loop() {
		for i, op := range noteOperations {
			first += notesPerEntry
			notes := generate(notesPerEntry, func(n uint64) uint64 { return first + n })

			for j, s := range shards {
				start := time.Now()
				op.run(s, notes...)
				elapsed[i][j] += time.Since(start)
			}
		}
	}

	for i, op := range noteOperations {
		b.ReportMetric(float64(elapsed[i][1])/float64(elapsed[i][0]), op.name+"-ratio")
	}
}
