package edgelist

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// watchPage returns a function that fails the test if p has changed since this call.
func (s *memStore) watchPage(t *testing.T, p *Page) func() {
	fingerprint := func() string {
		return fmt.Sprint(p.kind, p.weight, p.version, p.live, p.propBytes, p.deltas, p.props, p.buf, p.tree)
	}
	before := fingerprint()
	return func() {
		if now := fingerprint(); now != before {
			t.Fatalf("a published page changed:\n%s\n%s", before, now)
		}
	}
}

func TestPublishedPagesNeverChange(t *testing.T) {
	for seed := range uint64(6) {
		r := newModelRun(t, seed)
		var checks []func()
		for i := range 400 {
			r.insertPercent = 40 + i%40
			r.step()
			if i%7 == 0 {
				r.flush()
				for _, p := range r.store.cache {
					checks = append(checks, r.store.watchPage(t, p))
				}
			}
		}
		for _, check := range checks {
			check()
		}
	}
}

// An in-memory page with deltas must equal the result of folding its stored base and operands.
func TestDeltasFoldToTheSamePage(t *testing.T) {
	for seed := range uint64(20) {
		r := newModelRun(t, seed)
		for i := range 300 {
			r.insertPercent = 60
			r.step()
			if i%5 != 0 {
				continue
			}
			r.flush()
			for id, p := range r.store.cache {
				v, err := r.store.fold(r.store.pages[id])
				if err != nil {
					t.Fatal(err)
				}
				if p.tree != nil {
					continue
				}
				if want := appendPage(nil, p.weight, p.version, decodeRows(p)); string(v) != string(want) {
					t.Fatalf("seed %d, page %s: stored %x, in memory %x", seed, id, v, want)
				}
			}
		}
	}
}

func TestResultsAreIndependentOfOptions(t *testing.T) {
	const seed = 11
	var first []Edge
	for i := range uint64(8) {
		r := newModelRun(t, seed)
		r.opt = randomOptions(rand.New(rand.NewPCG(i, i)))
		if i == 7 {
			r.opt = DefaultOptions()
		}
		r.reopen()
		r.insertPercent = 70
		for n := range 800 {
			r.step()
			if n%(5+int(i)) == 0 {
				r.flush()
				// Changing the options leaves some pages over the new limits.
				if n%3 == 0 {
					r.opt = randomOptions(rand.New(rand.NewPCG(i, uint64(n))))
				}
				r.reopen()
			}
		}
		r.flush()
		r.store.check(t)
		l, err := Open(r.store)
		if err != nil {
			t.Fatal(err)
		}
		edges := slices.Concat(collect(t, l, Query{}, math.MaxInt),
			collect(t, l, Query{Order: ByTime, Descending: true, Skip: 3}, math.MaxInt))
		if i == 0 {
			first = edges
		}
		compareEdges(t, fmt.Sprint("options ", i), edges, first)
	}
}

// An edge that exists throughout a paginated scan must be returned exactly once, in every order and
// direction, even if many edges have the same time.
func TestPaginationDuringWritesReturnsEachEdgeOnce(t *testing.T) {
	for seed := range testscale.LowerForShort[uint64](24, 4) {
		rng := rand.New(rand.NewPCG(seed, 9))
		q := Query{Order: Order(seed % 2), Descending: seed/2%2 == 0}
		times := []int64{1, 3, 1 << 40}[rng.IntN(3)]
		store := newStore(seed, 50)
		opt := Options{SplitEntries: 16, MaxPageBytes: 5 << 10, MaxDeltas: 8, MaxChildren: 4}
		stableEdges := map[uint64]int{}
		change := func(n int, stable bool) {
			w, err := new(Scratch).OpenWriter(store, &opt)
			if err != nil {
				t.Fatal(err)
			}
			for range n {
				e := Edge{Neighbor: rng.Uint64N(2000), Time: rng.Int64N(times)}
				if _, ok := stableEdges[e.Neighbor]; ok {
					continue
				}
				if rng.IntN(2) == 0 && !stable {
					_, _, err = w.Delete(e.Neighbor)
				} else {
					_, err = w.Insert(e)
				}
				if stable {
					stableEdges[e.Neighbor] = 0
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			if err := w.Flush(store); err != nil {
				t.Fatal(err)
			}
		}
		change(300, true)
		change(300, false)
		pages := 0
		for ; ; pages++ {
			l, err := Open(store)
			if err != nil {
				t.Fatal(err)
			}
			page := collect(t, l, q, 7)
			for _, e := range page {
				if _, ok := stableEdges[e.Neighbor]; ok {
					stableEdges[e.Neighbor]++
				}
			}
			if len(page) == 0 {
				break
			}
			last := page[len(page)-1]
			q.From = &Key{Time: last.Time, ID: last.Neighbor}
			if rng.IntN(2) == 0 { // sometimes delete the edge that the cursor points to
				if _, ok := stableEdges[last.Neighbor]; !ok {
					w, _ := new(Scratch).OpenWriter(store, &opt)
					_, _, _ = w.Delete(last.Neighbor)
					if err := w.Flush(store); err != nil {
						t.Fatal(err)
					}
				}
			}
			change(20, false)
		}
		for id, n := range stableEdges {
			if n != 1 {
				t.Fatalf("seed %d: edge %d appeared %d times in %d pages", seed, id, n, pages)
			}
		}
	}
}

// growAndShrink inserts n edges with neighbors chosen by id, then deletes them all.
func growAndShrink(t *testing.T, n int, id func(i int) uint64) {
	store := newPageMap()
	const group = 500
	change := func(i int, do func(w *Writer, e Edge) (bool, error)) {
		w, err := new(Scratch).OpenWriter(store, nil)
		if err != nil {
			t.Fatal(err)
		}
		for j := i; j < min(i+group, n); j++ {
			ok, err := do(w, Edge{Neighbor: id(j), Time: arrivalTime(j)})
			if !ok || err != nil {
				t.Fatalf("edge %d: %v %v", j, ok, err)
			}
		}
		if err := w.Flush(store); err != nil {
			t.Fatal(err)
		}
	}
	pages := func() ([]PageID, error) { return slices.Collect(maps.Keys(store.pages)), nil }
	check := func(count int) Stats {
		s, err := Check(store, pages)
		if err != nil || s.Count != uint64(count) {
			t.Fatalf("%v: %+v, want %d edges", err, s, count)
		}
		return s
	}
	for i := 0; i < n; i += group {
		change(i, func(w *Writer, e Edge) (bool, error) { return w.Insert(e) })
		if i == n/2 {
			check(i + group)
		}
	}
	s := check(n)
	opt := DefaultOptions()
	if s.MaxPageBytes > opt.MaxPageBytes || s.MaxLeafEntries > opt.SplitEntries || s.Trees[ByID].Height > 2 {
		t.Errorf("page size or tree height exceeds its limit: %+v", s)
	}
	t.Logf("%d edges: %d pages, %.2f bytes per edge, heights %d and %d, by-time leaves %.0f%% full", n, s.Pages,
		float64(s.Bytes)/float64(n), s.Trees[ByID].Height, s.Trees[ByTime].Height,
		100*float64(n)/float64(s.Trees[ByTime].Leaves*opt.SplitEntries))
	for i := 0; i < n; i += group {
		change(i, func(w *Writer, e Edge) (bool, error) { _, ok, err := w.Delete(e.Neighbor); return ok, err })
		if i == n/2 {
			check(n - i - group)
		}
	}
	if s := check(0); s.Pages != 1 || len(store.pages) != 0 {
		t.Errorf("empty list: stats %+v, %d pages stored, want none", s, len(store.pages))
	}
}

func TestGrowthAndShrinking(t *testing.T) {
	n := testscale.RaiseForLong(10_000, 2_000_000)
	for name, id := range map[string]func(i int) uint64{
		"ascending":  func(i int) uint64 { return uint64(i) },
		"descending": func(i int) uint64 { return math.MaxUint64 - uint64(i) },
		"scattered":  func(i int) uint64 { return uint64(i) * 0x9E3779B97F4A7C15 },
	} {
		t.Run(name, func(t *testing.T) { growAndShrink(t, n, id) })
	}
}

// countingSource counts pages read.
type countingSource struct {
	Source
	loads int
}

func (c *countingSource) Page(id PageID) (*Page, error) {
	c.loads++
	return c.Source.Page(id)
}

// The number of pages that an operation reads is bounded by the height of the trees.
func TestCostIsLogarithmic(t *testing.T) {
	const n = 20_000
	opt := DefaultOptions()
	opt.SplitEntries, opt.MaxChildren = 32, 8
	m := benchList(t, n, 1000, &opt)
	stats, err := Check(m, nil)
	if err != nil {
		t.Fatal(err)
	}
	path := 1 + max(stats.Trees[ByID].Height, stats.Trees[ByTime].Height)
	if path > 6 {
		t.Fatalf("path from root to leaf has %d pages, want at most 6", path)
	}
	src := &countingSource{Source: m}
	cost := func(what string, maxLoads int, do func(l *List) error) {
		src.loads = 0
		l, err := Open(src)
		if err == nil {
			err = do(l)
		}
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		if src.loads > maxLoads {
			t.Errorf("%s read %d of %d pages, want at most %d", what, src.loads, stats.Pages, maxLoads)
		}
	}
	page := func(q Query) func(l *List) error {
		return func(l *List) error { collect(t, l, q, 20); return nil }
	}
	mid := &Key{Time: arrivalTime(n / 2), ID: scatteredID(n / 2)}
	cost("has", 1+path, func(l *List) error { _, err := l.Has(scatteredID(77)); return err })
	cost("count", 1, func(l *List) error { l.Count(); return nil })
	cost("window", 1+2*path, func(l *List) error {
		_, err := l.CountWindow(arrivalTime(5), arrivalTime(n-5))
		return err
	})
	for _, o := range []Order{ByID, ByTime} {
		for _, desc := range []bool{false, true} {
			// The 20 results may span two leaves.
			cost("first page", 1+2*path, page(Query{Order: o, Descending: desc}))
			cost("page from a key", 1+2*path, page(Query{Order: o, Descending: desc, From: mid}))
			cost("page at a rank", 1+3*path, page(Query{Order: o, Descending: desc, Skip: n / 2}))
		}
	}
	src.loads = 0
	w, err := new(Scratch).OpenWriter(src, &opt)
	if err == nil {
		_, err = w.Insert(Edge{Neighbor: scatteredID(n + 1), Time: arrivalTime(n / 3)})
	}
	if maxLoads := 1 + 2*path; err != nil || src.loads > maxLoads {
		t.Errorf("Insert read %d pages, want at most %d (error: %v)", src.loads, maxLoads, err)
	}
}

// Readers use flushed pages while the writer continues. The race detector and the edge counts catch
// any modification of a shared page.
func TestConcurrentReadersAndWriter(t *testing.T) {
	opt := Options{SplitEntries: 32, MaxPageBytes: 16 << 10, MaxDeltas: 16, MaxChildren: 8}
	store := newPageMap()
	var mu sync.Mutex // guards the map, not the pages
	snapshot := func() *List {
		mu.Lock()
		defer mu.Unlock()
		l, err := Open(mapSource(maps.Clone(store.pages)))
		if err != nil {
			t.Error(err)
		}
		return l
	}
	var wg sync.WaitGroup
	stop := make(chan struct{})
	for i := range 3 {
		wg.Go(func() {
			for n := i; ; n++ {
				select {
				case <-stop:
					return
				default:
				}
				l := snapshot()
				got := uint64(0)
				it := l.Iter(Query{Order: Order(n % 2), Descending: n%3 == 0})
				for it.Next() {
					got++
				}
				if it.Err() != nil || got != l.Count() {
					t.Errorf("got %d edges, want %d (error: %v)", got, l.Count(), it.Err())
					return
				}
			}
		})
	}
	w, err := new(Scratch).OpenWriter(mapSource{}, &opt)
	if err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for end := time.Now().Add(300 * time.Millisecond); time.Now().Before(end); {
		for range 20 {
			e := Edge{Neighbor: rng.Uint64N(800), Time: rng.Int64N(100), Props: randBytes(rng, rng.IntN(9))}
			if _, err := w.Insert(e); err != nil {
				t.Fatal(err)
			}
			if _, _, err := w.Delete(rng.Uint64N(800)); err != nil {
				t.Fatal(err)
			}
		}
		mu.Lock()
		err := w.Flush(store)
		mu.Unlock()
		if err != nil {
			t.Fatal(err)
		}
	}
	close(stop)
	wg.Wait()
}

// A merge operand that inserts an edge must apply to a single-page or absent list without a prior read.
func TestFoldBlindInsert(t *testing.T) {
	var puts, drops table
	puts.reset(kindPacked)
	puts.append(&row{id: 9, time: 5, props: []byte("p")})
	op := appendOperand(nil, kindPacked, 1, 77, &puts, &drops)
	for _, before := range []model{{}, {3: {Neighbor: 3, Time: 1}}, {9: {Neighbor: 9, Time: 1}}} {
		store := newStore(1, 0)
		w, _ := new(Scratch).OpenWriter(store, nil)
		for _, e := range before {
			if _, err := w.Insert(e); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.Flush(store); err != nil {
			t.Fatal(err)
		}
		c := store.pages[PageID{}]
		if c == nil {
			c = new(chain)
			store.pages[PageID{}] = c
		}
		c.operands = append(c.operands, op)
		want := maps.Clone(before)
		want[9] = Edge{Neighbor: 9, Time: 5, Props: []byte("p")}
		l, err := Open(store)
		if err != nil {
			t.Fatal(err)
		}
		if l.Count() != uint64(len(want)) || l.Version() != 77 {
			t.Fatalf("unexpected count %d or version %d", l.Count(), l.Version())
		}
		compareEdges(t, "folded", collect(t, l, Query{}, 10), want.sorted(ByID, false))
	}
}

var errDisk = errors.New("injected disk error")

// failingStore lets a given number of Page and Put calls succeed and fails the rest.
type failingStore struct {
	*pageMap
	left int
}

func (f *failingStore) maybeFail() error {
	if f.left--; f.left < 0 {
		return errDisk
	}
	return nil
}

func (f *failingStore) Page(id PageID) (*Page, error) {
	if err := f.maybeFail(); err != nil {
		return nil, err
	}
	return f.pageMap.Page(id)
}

func (f *failingStore) Put(id PageID, p *Page, value []byte) error {
	if err := f.maybeFail(); err != nil {
		return err
	}
	return f.pageMap.Put(id, p, value)
}

// The test injects an error into each Source and Sink call in turn.
func TestWriterErrorsAreSticky(t *testing.T) {
	opt := Options{SplitEntries: 8, MaxPageBytes: 16 << 10, MaxDeltas: 2, MaxChildren: 4}
	work := func(src *failingStore) (*Writer, error) {
		w, err := new(Scratch).OpenWriter(src, &opt)
		if err != nil {
			return nil, err
		}
		for i := range 30 {
			if _, err := w.Insert(Edge{Neighbor: scatteredID(1000 + i), Time: int64(i)}); err != nil {
				return w, err
			}
			if _, _, err := w.Delete(scatteredID(i)); err != nil {
				return w, err
			}
			if _, _, err := w.Update(Edge{Neighbor: scatteredID(50 + i), Time: 1}); err != nil {
				return w, err
			}
		}
		return w, w.Flush(src)
	}
	for n := 0; ; n++ {
		src := &failingStore{pageMap: benchList(t, 100, 10, &opt), left: n}
		w, err := work(src)
		if err == nil {
			if n < 100 {
				t.Fatalf("only %d calls were made", n)
			}
			return
		}
		if !errors.Is(err, errDisk) || errors.Is(err, ErrCorrupt) {
			t.Fatalf("call %d: %v", n, err)
		}
		if w == nil {
			continue
		}
		if again := w.Flush(src); !errors.Is(again, errDisk) {
			t.Fatalf("call %d: Flush after a failure: got %v, want the injected error", n, again)
		}
		if _, again := w.Insert(Edge{Neighbor: 1}); !errors.Is(again, errDisk) {
			t.Fatalf("call %d: Insert after a failure: got %v, want the injected error", n, again)
		}
	}
}

func TestPropsLimit(t *testing.T) {
	w, err := new(Scratch).OpenWriter(mapSource{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 { // The writer remains usable after ErrPropsTooLarge.
		if _, err := w.Insert(Edge{Neighbor: 1, Props: make([]byte, MaxProps+1)}); !errors.Is(err, ErrPropsTooLarge) {
			t.Fatal(err)
		}
	}
	if ok, err := w.Insert(Edge{Neighbor: 1, Props: make([]byte, MaxProps)}); !ok || err != nil {
		t.Fatal(ok, err)
	}
	if _, _, err := w.Update(Edge{Neighbor: 1, Props: make([]byte, MaxProps+1)}); !errors.Is(err, ErrPropsTooLarge) {
		t.Fatal(err)
	}
	if e, ok, err := w.Get(1); !ok || err != nil || len(e.Props) != MaxProps {
		t.Fatal(len(e.Props), ok, err)
	}
}

func TestOptionsValidate(t *testing.T) {
	if err := DefaultOptions().Validate(); err != nil {
		t.Fatal(err)
	}
	for i, change := range []func(o *Options){
		func(o *Options) { o.SplitEntries = 3 },
		func(o *Options) { o.SplitEntries = maxSplitEntries + 1 },
		func(o *Options) { o.SplitEntries = 2000 },
		func(o *Options) { o.MaxChildren = 3 },
		func(o *Options) { o.MaxChildren = 1000 },
		func(o *Options) { o.MaxDeltas = 0 },
		func(o *Options) { o.MaxPageBytes = 1000 },
		func(o *Options) { o.MaxPageBytes = maxPageBytes + 1 },
	} {
		o := DefaultOptions()
		change(&o)
		if o.Validate() == nil {
			t.Errorf("case %d: Validate accepted %+v", i, o)
		}
	}
}

// An empty list has no head, even if it has a version.
func TestEmptyHeads(t *testing.T) {
	store := newStore(1, 0)
	w, err := new(Scratch).OpenWriter(store, nil)
	if err != nil {
		t.Fatal(err)
	}
	flush := func(heads int) {
		t.Helper()
		if err := w.Flush(store); err != nil || len(store.pages) != heads {
			t.Fatalf("%d pages stored, want %d: %v", len(store.pages), heads, err)
		}
	}
	change := func() {
		t.Helper()
		if ok, err := w.Insert(Edge{Neighbor: 1}); !ok || err != nil {
			t.Fatal(ok, err)
		}
	}
	remove := func() {
		t.Helper()
		if _, ok, err := w.Delete(1); !ok || err != nil {
			t.Fatal(ok, err)
		}
	}
	flush(0)
	change()
	remove()
	flush(0)
	change()
	flush(1)
	remove()
	flush(0)
	change()
	flush(1)
	remove()
	w.SetVersion(3)
	flush(0)
	if l, err := Open(store); err != nil || l.Version() != 0 || l.Count() != 0 {
		t.Fatal(l, err)
	}
}

// Readers must see the same list whether or not it has been flushed.
func TestPublishedEmptyListHasNoVersion(t *testing.T) {
	w, err := new(Scratch).OpenWriter(newStore(1, 0), nil)
	if err != nil {
		t.Fatal(err)
	}
	_, insertErr := w.Insert(Edge{Neighbor: 1})
	_, _, deleteErr := w.Delete(1)
	w.SetVersion(8)
	var head *Page
	err = errors.Join(insertErr, deleteErr, w.Publish(func(_ PageID, p *Page) { head = p }))
	if err != nil || head.version != 0 {
		t.Errorf("published head %+v with error %v, want version 0", head, err)
	}
}
