package state_test

import (
	"fmt"
	"maps"
	"math/rand"
	"reflect"
	"sync"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/invariants"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// noteMetrics is the number of a note's metrics in the default schema.
const noteMetrics = 3

func metricOfNote(note uint64, m graph.Metric) graph.CounterRef {
	return graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: note}, Metric: m}
}

func viewNote(note uint64) []byte {
	return graphtest.EditCommand("", graph.CounterEdit{Counter: metricOfNote(note, 1), Kind: counter.Add, Value: 1})
}

func likeNote(user, note uint64) []byte {
	return graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: user, Dst: note})
}

// notesOfOneSlot returns notes whose counts compete for the memory and the scans of one slot.
func notesOfOneSlot(n int) (notes []uint64) {
	for id := uint64(1); len(notes) < n; id++ {
		if graph.SlotOf(graph.Vertex{Type: 2, ID: id}) == 7 {
			notes = append(notes, id)
		}
	}
	return notes
}

// openWithCache opens a new shard whose page cache has the given size.
func openWithCache(t *testing.T, bytes int) *state.Machine {
	store := kvtest.NewMem(graph.Merger())
	graphtest.OpenInitialized(t, store, 0, 1).Close()

	m, err := state.Open(state.Config{Store: store, Lists: edgelist.DefaultOptions()}, pagecache.New(bytes))
	graphtest.Must(t, err)
	t.Cleanup(m.Close)
	graphtest.Commit(t, m) // A replica writes its first batch at once.
	return m
}

// applyUnwritten applies an entry, and shows it to readers without writing it.
func applyUnwritten(t *testing.T, m *state.Machine, cmds ...[]byte) {
	t.Helper()
	_, err := graphtest.ApplyCommands(m, 1, cmds...)
	graphtest.Must(t, err)
	if !m.PublishUnwritten(0) {
		t.Fatal("the entry must be written")
	}
}

// noteCounts is what a feed page shows of a note.
type noteCounts struct {
	likes   uint64
	metrics [noteMetrics]counter.Counter
	keyed   int64 // the counter whose key is the note's ID; only its row is cached
}

func readNote(v *view.View, note uint64) (c noteCounts, err error) {
	c.likes, err = v.Count(graphtest.LikesOfNote(note))
	for i := 0; i < noteMetrics && err == nil; i++ {
		if ref := metricOfNote(note, graph.Metric(i+1)); !v.Schema.MetricDropped(ref.Vertex.Type, ref.Metric) {
			c.metrics[i], err = v.Counter(&ref)
		}
	}
	if err != nil {
		return c, err
	}

	keyed, err := v.Counter(&graph.CounterRef{Key: fmt.Sprint(note)})
	c.keyed = keyed.Value
	return c, err
}

func checkNote(t *testing.T, v *view.View, note uint64, want noteCounts) {
	t.Helper()
	if got, err := readNote(v, note); got != want || err != nil {
		t.Errorf("position %d: note %d has %+v, %v; want %+v", v.Position, note, got, err, want)
	}
}

// countsModel holds the likes and the metrics of notes.
type countsModel struct {
	likes edgeModel
	notes map[uint64]noteCounts
}

// randomChange applies a change of a note to the model, and returns its command.
func (cm *countsModel) randomChange(rng *rand.Rand, note uint64, metrics int) []byte {
	c := cm.notes[note]
	defer func() { cm.notes[note] = c }()

	if rng.Intn(5) == 0 {
		c.keyed++
		ref := graph.CounterRef{Key: fmt.Sprint(note)}
		return graphtest.EditCommand("", graph.CounterEdit{Counter: ref, Kind: counter.Add, Value: 1})
	}

	if rng.Intn(2) == 0 {
		// Some notes have only one user, so their lists often become empty before they are stored.
		mu := graph.Mutation{Op: graph.OpAdd, Type: 1, Src: uint64(rng.Intn(int(1 + note%3*5))), Dst: note}
		if rng.Intn(3) == 0 {
			mu.Op = graph.OpDelete
		}

		before := len(cm.likes)
		cm.likes.apply(mu)
		c.likes += uint64(len(cm.likes) - before)
		return graphtest.MutateCommand(mu)
	}

	// The packed counts hold neither negative values nor expiry times, and keep large values apart.
	field := rng.Intn(metrics)
	edit := graph.CounterEdit{Counter: metricOfNote(note, graph.Metric(field+1))}
	edit.Value = [...]int64{0, 1, 1, 1, -2, 1 << 21, 1 << 40}[rng.Intn(7)]
	metric := &c.metrics[field]
	switch rng.Intn(10) {
	case 0:
		edit.Kind = counter.Remove
		*metric = counter.Counter{}
	case 1, 2:
		edit.Kind = counter.Put
		edit.ExpireAt = [...]int64{0, 0, 1e15}[rng.Intn(3)]
		*metric = counter.Counter{Exists: true, Value: edit.Value, ExpireAt: edit.ExpireAt}
	default:
		edit.Kind = counter.Add
		metric.Exists = true
		metric.Value += edit.Value
	}
	return graphtest.EditCommand("", edit)
}

// withoutShares returns the default schema after the last metric of notes has been dropped.
func withoutShares(t *testing.T) *graph.Schema {
	file, err := graph.ParseSchema([]byte(`
vertices:
  - {name: user, metrics: [{name: likes_received, derived: {sum: like, over: published}}]}
  - {name: note, metrics: [{name: views}, {name: replies}]}
  - {name: comment}
edges:
  - {name: like, from: user, to: [note, comment], inverse: liked_by}
  - {name: published, from: user, to: note, inverse: published_by}
`))
	graphtest.Must(t, err)
	s, err := graph.DefaultSchema().Successor(file)
	graphtest.Must(t, err)
	return s
}

// Readers of old and new views fill the packed counts while the state machine changes them, and increments read them.
// Each view must show its own counts. The replica must also store the same as one whose counts nobody reads.
func TestPackedCountsMatchModel(t *testing.T) {
	// The slot has room for almost no note, for some of them, and for all.
	for _, cacheBytes := range []int{16 << 10, 24 << 20, 1 << 30} {
		seed := rand.Int63()
		t.Run(fmt.Sprint(cacheBytes), func(t *testing.T) {
			t.Logf("seed %d", seed)
			runCountsModel(t, rand.New(rand.NewSource(seed)), cacheBytes)
		})
	}
}

func runCountsModel(t *testing.T, rng *rand.Rand, cacheBytes int) {
	m, unread := openWithCache(t, cacheBytes), openWithCache(t, 0)
	model := countsModel{likes: edgeModel{}, notes: map[uint64]noteCounts{}}
	notes, metrics := notesOfOneSlot(300), noteMetrics
	pick := func() uint64 { return notes[rng.Intn(1+rng.Intn(len(notes)))] }

	written := pick()
	var readers sync.WaitGroup
	var held []func() // the reads of views that have become old
	steps := testscale.LowerForShort(4000, 1500)
	for step := 1; step <= steps && !t.Failed(); step++ {
		var cmds [][]byte
		if step == steps/2 { // Rows keep the dropped field until the purge reaches them.
			cmds = append(cmds, codec.EncodeInit(withoutShares(t), 1))
			metrics--
			for note, c := range model.notes {
				c.metrics[metrics] = counter.Counter{}
				model.notes[note] = c
			}
		}
		if step > steps*3/4 && m.Views().Peek().Purge != nil {
			graphtest.Commit(t, m)
			cmds = append(cmds, nextPurgeStep(t, m))
		}

		if rng.Intn(2) == 0 {
			written = pick()
		}
		for range 1 + rng.Intn(3) {
			cmds = append(cmds, model.randomChange(rng, []uint64{written, pick()}[rng.Intn(2)], metrics))
		}

		want := graphtest.MustApply(t, unread, 1, cmds...)
		got, err := graphtest.ApplyCommands(m, 1, cmds...)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("step %d: results = %+v, %v; want %+v", step, got, err, want)
		}

		switch n := rng.Intn(100); {
		case n == 0: // The cache starts over, as it does after a snapshot or a bulk load.
			graphtest.Commit(t, m)
			m.Views().Invalidate()
			graphtest.Must(t, m.RenewView())
		case n < 10 || !m.PublishUnwritten(0):
			graphtest.Commit(t, m)
		}

		v, err := m.Views().Acquire()
		graphtest.Must(t, err)
		checkNote(t, v, written, model.notes[written])

		counts, page := maps.Clone(model.notes), []uint64{written, pick(), pick()}
		held = append(held, func() {
			defer v.Release()
			for _, note := range page {
				checkNote(t, v, note, counts[note])
			}
		})
		for len(held) > rng.Intn(8) {
			readers.Go(held[0])
			held = held[1:]
		}
	}

	for _, read := range held {
		read()
	}
	readers.Wait()

	graphtest.Commit(t, m)
	if got, want := computeChecksum(t, m), computeChecksum(t, unread); got.Hash != want.Hash {
		t.Errorf("the replica whose counts were read has checksum %x, and the other has %x", got.Hash, want.Hash)
	}
}

func TestCachedCountNeedsNothingButTheCache(t *testing.T) {
	if invariants.Slow {
		t.Skip("the assertions read what the cache saves")
	}

	m := openWithCache(t, 1<<30)
	const note = 8
	checkNote(t, m.Views().Peek(), note, noteCounts{})

	// The first like is added blindly, and the unlike opens the list.
	applyUnwritten(t, m, likeNote(1, note), likeNote(2, note), likeNote(3, note), viewNote(note))
	applyUnwritten(t, m, graphtest.MutateCommand(graph.Mutation{Op: graph.OpDelete, Type: 1, Src: 1, Dst: note}))
	keyed := graph.CounterEdit{Counter: graph.CounterRef{Key: fmt.Sprint(note)}, Kind: counter.Add, Value: 3}
	applyUnwritten(t, m, viewNote(note), graphtest.EditCommand("", keyed))

	// A reader that searched the unwritten changes under their locks would now miss them. One that read the store
	// would panic.
	v := m.Views().Peek()
	snapshot := v.Snapshot
	defer func() { v.Snapshot = snapshot }()
	v.Snapshot, v.Overlay, v.Unwritten = nil, nil, nil

	views := counter.Counter{Exists: true, Value: 2}
	checkNote(t, v, note, noteCounts{likes: 2, metrics: [noteMetrics]counter.Counter{views}, keyed: 3})
}

func TestIncrementReadsThePackedCounts(t *testing.T) {
	store, notes := kvtest.NewMem(graph.Merger()), notesOfOneSlot(20)
	m := graphtest.OpenInitialized(t, store, 0, 1)
	for _, note := range notes {
		graphtest.MustApply(t, m, 1, viewNote(note))
	}

	// The last row has a field that the schema lacks.
	undeclared := metricOfNote(notes[len(notes)-1], 40)
	_, err := m.Counters().ApplyDerived(codec.CounterRowRef(&undeclared), 5)
	graphtest.Must(t, err)
	graphtest.Commit(t, m)
	m.Close()

	m, err = state.Open(state.Config{Store: store, Lists: edgelist.DefaultOptions()}, pagecache.New(1<<30))
	graphtest.Must(t, err)
	defer m.Close()

	// The first miss scans the slot, so the rows of the other notes are not cached.
	viewed := noteCounts{metrics: [noteMetrics]counter.Counter{{Exists: true, Value: 1}}}
	for _, note := range notes {
		checkNote(t, m.Views().Peek(), note, viewed)
	}

	before := m.Views().ApplyReads.Load()
	for _, note := range notes {
		graphtest.MustApply(t, m, 1, viewNote(note))
	}
	if reads := m.Views().ApplyReads.Load() - before; reads != 1 && !invariants.Slow {
		t.Errorf("the increments read %d rows from the store, want only the one with an uncached field", reads)
	}

	viewed.metrics[0].Value++
	for _, note := range notes {
		checkNote(t, m.Views().Peek(), note, viewed)
	}
	if c, err := m.Views().Peek().Counter(&undeclared); c.Value != 5 || err != nil {
		t.Errorf("the increment has changed another field of its row to %+v, %v", c, err)
	}
}

// A replica continues with its unwritten changes if it cannot install a snapshot.
func TestCountsSurviveAFailedReplacement(t *testing.T) {
	m, notes := openWithCache(t, 1<<30), notesOfOneSlot(3)
	applyUnwritten(t, m, likeNote(1, notes[1]), viewNote(notes[1]))
	m.BeforeReplace()

	_, err := graphtest.ApplyCommands(m, 1, likeNote(1, notes[2]+1))
	graphtest.Must(t, err)
	if !m.PublishUnwritten(0) {
		graphtest.Commit(t, m)
	}

	// The first read scans the slot.
	checkNote(t, m.Views().Peek(), notes[0], noteCounts{})
	viewed := [noteMetrics]counter.Counter{{Exists: true, Value: 1}}
	checkNote(t, m.Views().Peek(), notes[1], noteCounts{likes: 1, metrics: viewed})
}
