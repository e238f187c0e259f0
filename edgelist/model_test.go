package edgelist

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// model is the reference implementation of an edge list.
type model map[uint64]Edge

func (m model) sorted(o Order, desc bool) []Edge {
	edges := make([]Edge, 0, len(m))
	for _, e := range m {
		edges = append(edges, e)
	}
	slices.SortFunc(edges, func(a, b Edge) int {
		return o.compare(o.key(a.Time, a.Neighbor), o.key(b.Time, b.Neighbor))
	})
	if desc {
		slices.Reverse(edges)
	}
	return edges
}

// query evaluates q with a full scan.
func (m model) query(q Query) []Edge {
	var out []Edge
	for _, e := range m.sorted(q.Order, q.Descending) {
		if q.From != nil {
			c := q.Order.compare(q.Order.key(e.Time, e.Neighbor), q.Order.key(q.From.Time, q.From.ID))
			if q.Descending {
				c = -c
			}
			if c <= 0 {
				continue
			}
		}
		if q.contains(e.Time) {
			out = append(out, e)
		}
	}
	return out[min(q.Skip, uint64(len(out))):]
}

func sameEdge(a, b Edge) bool {
	return a.Neighbor == b.Neighbor && a.Time == b.Time && bytes.Equal(a.Props, b.Props)
}

// collect returns up to limit edges that q selects.
func collect(t testing.TB, l *List, q Query, limit int) []Edge {
	t.Helper()
	var out []Edge
	it := l.Iter(q)
	for len(out) < limit && it.Next() {
		out = append(out, it.Edge())
	}
	if it.Err() != nil {
		t.Fatalf("%+v: %v", q, it.Err())
	}

	if l.NeedsFetch() {
		var edges []*Edge
		for i := range out {
			edges = append(edges, &out[i])
		}
		must(t, l.FetchProps(edges))
	}
	return out
}

func compareEdges(t testing.TB, what string, got, want []Edge) {
	t.Helper()
	if !slices.EqualFunc(got, want, sameEdge) {
		for i := range min(len(got), len(want)) {
			if !sameEdge(got[i], want[i]) {
				t.Fatalf("%s: edge %d is %.80v, want %.80v (of %d, want %d)",
					what, i, got[i], want[i], len(got), len(want))
			}
		}
		t.Fatalf("%s: %d edges, want %d", what, len(got), len(want))
	}
}

// edgeGenerator generates random edges, including boundary values.
type edgeGenerator struct {
	rng   *rand.Rand
	ids   func() uint64
	times func() int64
	props func() []byte
}

func newEdgeGenerator(rng *rand.Rand, size int) *edgeGenerator {
	w := &edgeGenerator{rng: rng}
	edgeIDs := []uint64{0, 1, math.MaxUint64, math.MaxUint64 - 1, 1 << 63, 1<<63 - 1}
	edgeTimes := []int64{math.MinInt64, math.MinInt64 + 1, -1, 0, 1, math.MaxInt64, math.MaxInt64 - 1}
	scale := []uint64{1, 3, 1 << 20, math.MaxUint64 / uint64(size+1)}[rng.IntN(4)]
	w.ids = func() uint64 {
		if rng.IntN(50) == 0 {
			return edgeIDs[rng.IntN(len(edgeIDs))]
		}
		return uint64(rng.IntN(size)) * scale
	}
	span := []int64{1, 5, 1000, 1 << 50, math.MaxInt64}[rng.IntN(5)]
	w.times = func() int64 {
		if rng.IntN(50) == 0 {
			return edgeTimes[rng.IntN(len(edgeTimes))]
		}
		return rng.Int64N(span) - span/2
	}
	kind := rng.IntN(4)
	w.props = func() []byte {
		switch {
		case kind == 0:
			return nil
		case kind == 1 && rng.IntN(20) > 0:
			return nil
		case kind == 2:
			return randBytes(rng, rng.IntN(20))
		}
		return randBytes(rng, rng.IntN(MaxProps+1))
	}
	return w
}

func randBytes(rng *rand.Rand, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return b
}

func (g *edgeGenerator) edge() Edge {
	return Edge{Neighbor: g.ids(), Time: g.times(), Props: g.props()}
}

// randomOptions returns small page limits, which produce deep trees.
func randomOptions(rng *rand.Rand) Options {
	opt := Options{
		SplitEntries: []int{4, 5, 8, 16, 50, 128}[rng.IntN(6)],
		MaxPageBytes: []int{5 << 10, 16 << 10}[rng.IntN(2)],
		MaxDeltas:    []int{1, 2, 8, 128}[rng.IntN(4)],
		MaxChildren:  []int{4, 5, 8, 64}[rng.IntN(4)],
	}
	if err := opt.Validate(); err != nil {
		panic(err)
	}
	return opt
}

// modelRun applies the same random operations to a list and to the model.
type modelRun struct {
	t             testing.TB
	gen           *edgeGenerator
	model         model
	store         *memStore
	opt           Options
	w             *Writer
	ver           uint64
	insertPercent int
	hasLabels     bool
	tailPercent   int // share of the new edges that go into the tail
}

func newModelRun(t testing.TB, seed uint64) *modelRun {
	rng := rand.New(rand.NewPCG(seed, 2))
	r := &modelRun{
		t: t, model: model{}, opt: randomOptions(rng),
		gen:   newEdgeGenerator(rng, []int{10, 100, 1500}[rng.IntN(3)]),
		store: newStore(seed, []int{0, 50, 100}[rng.IntN(3)]),
	}
	r.tailPercent = []int{0, 50, 100}[rng.IntN(3)]
	r.reopen()
	return r
}

func (r *modelRun) reopen() {
	w, err := new(Scratch).OpenWriter(r.store, &r.opt)
	if err != nil {
		r.t.Fatal(err)
	}
	r.w = w
}

func (r *modelRun) flush() {
	if r.w.TailIsFull() {
		must(r.t, r.w.MergeTail())
		must(r.t, r.w.Flush(r.store))
		return
	}
	must(r.t, r.w.Flush(r.store))
}

// insert adds e in a random one of the ways that are valid for it.
func (r *modelRun) insert(e Edge, existed bool) (bool, error) {
	if existed || r.store.rng.IntN(100) >= r.tailPercent {
		return r.w.Insert(e)
	}
	if !r.w.IsTree() || len(e.Props) > MaxTailProps || r.store.rng.IntN(10) > 0 {
		return r.w.InsertNew(e)
	}
	r.flush()
	operand, err := new(Scratch).AppendInsert(nil, r.ver, []Edge{e})
	must(r.t, err)
	must(r.t, r.store.Merge(PageID{}, nil, operand))
	r.reopen()
	return true, nil
}

// step makes one random change and compares the result with the model.
func (r *modelRun) step() {
	e := r.gen.edge()
	old, existed := r.model[e.Neighbor]
	var got Edge
	var ok bool
	var err error
	switch n := r.gen.rng.IntN(100); {
	case n < r.insertPercent:
		ok, err = r.insert(e, existed)
		if ok == existed {
			r.t.Fatalf("insert %d: %v, present %v", e.Neighbor, ok, existed)
		}
		if !existed {
			r.model[e.Neighbor] = e
		}
		got, ok = old, existed
	case n < 85:
		got, ok, err = r.w.Delete(e.Neighbor)
		delete(r.model, e.Neighbor)
	default:
		got, ok, err = r.w.Update(e)
		if existed {
			r.model[e.Neighbor] = e
		}
	}
	wrongEdge := existed && !sameEdge(got, old)
	if err != nil || ok != existed || wrongEdge {
		r.t.Fatalf("change of %d: %.80v %v %v, want %.80v %v", e.Neighbor, got, ok, err, old, existed)
	}
	r.ver++
	r.w.SetVersion(r.ver)
}

// checkReads compares the results of random queries with the model.
func (r *modelRun) checkReads(l *List) {
	r.t.Helper()
	rng := r.gen.rng
	wrongVersion := l.Count() > 0 && l.Version() != r.ver
	if l.Count() != uint64(len(r.model)) || wrongVersion {
		r.t.Fatalf("count %d version %d, want %d %d", l.Count(), l.Version(), len(r.model), r.ver)
	}
	if t := l.head.tree; t != nil {
		for o, root := range t.roots {
			r.checkSeparators(l, Order(o), root.num, root.height)
		}
	}
	for range 5 {
		id := r.gen.ids()
		want, existed := r.model[id]
		got, ok, err := l.Get(id)
		wrongEdge := existed && !sameEdge(got, want)
		if err != nil || ok != existed || wrongEdge {
			r.t.Fatalf("get %d: %.80v %v %v, want %.80v %v", id, got, ok, err, want, existed)
		}
		since, until := r.gen.times(), r.gen.times()
		n := uint64(len(r.model.query(Query{Order: ByTime, Since: since, Until: until})))
		if since == 0 && until == 0 {
			n = 0
		}
		if got, err := l.CountWindow(since, until); err != nil || got != n {
			r.t.Fatalf("window [%d,%d): %d %v, want %d", since, until, got, err, n)
		}
	}
	q := Query{Order: Order(rng.IntN(2)), Descending: rng.IntN(2) == 0}
	if rng.IntN(2) == 0 {
		q.From = &Key{Time: r.gen.times(), ID: r.gen.ids()}
	}
	if rng.IntN(2) == 0 {
		q.Skip = uint64(rng.IntN(len(r.model) + 2))
	}
	if rng.IntN(3) == 0 {
		q.Since, q.Until = r.gen.times(), r.gen.times()
	}
	compareEdges(r.t, fmt.Sprintf("%+v", q), collect(r.t, l, q, math.MaxInt), r.model.query(q))
	r.checkFinder(l)
	if r.hasLabels {
		label := r.gen.label()
		r.checkLabel(l, label, r.model.byLabel()[label])
		checkTopLabels(r.t, r.gen, []*List{l}, r.model)
	}
}

// checkFinder looks up neighbors with one Finder, first in random and then in ascending order.
func (r *modelRun) checkFinder(l *List) {
	r.t.Helper()
	neighbors := make([]uint64, 12)
	for i := range neighbors {
		neighbors[i] = r.gen.ids()
	}
	f := l.Finder()
	slices.Sort(neighbors[4:])
	for _, neighbor := range neighbors {
		want, existed := r.model[neighbor]
		got, ok, err := f.Time(neighbor)
		wrongTime := existed && got != want.Time
		if err != nil || ok != existed || wrongTime {
			r.t.Fatalf("find %d: %d %v %v, want %d %v", neighbor, got, ok, err, want.Time, existed)
		}
	}
}

func (r *modelRun) checkScans(l *List) {
	r.t.Helper()
	for _, o := range []Order{ByID, ByTime} {
		for _, desc := range []bool{false, true} {
			q := Query{Order: o, Descending: desc}
			compareEdges(r.t, fmt.Sprintf("%+v", q), collect(r.t, l, q, math.MaxInt), r.model.query(q))
		}
	}
}

// runHistory makes n changes in phases of growth and shrinkage.
func (r *modelRun) runHistory(n int) {
	rng := r.gen.rng
	for i := range n {
		if i%(n/6+1) == 0 {
			r.insertPercent = []int{80, 60, 40, 5}[rng.IntN(4)]
		}
		r.step()
		if rng.IntN(10) == 0 {
			r.checkReads(&r.w.List)
		}
		if rng.IntN(12) == 0 {
			r.flush()
			if rng.IntN(3) == 0 {
				r.opt.MaxDeltas = 1 + rng.IntN(20)
			}
			if rng.IntN(2) == 0 {
				r.reopen()
			}
		}
	}
	r.finish()
}

// finish flushes the list and verifies that the stored pages match the model.
func (r *modelRun) finish() {
	r.flush()
	l, err := Open(r.store)
	if err != nil {
		r.t.Fatal(err)
	}
	r.checkReads(l)
	r.checkScans(l)
	s := r.store.check(r.t)
	if s.Count != uint64(len(r.model)) {
		r.t.Fatalf("Check counted %d edges, want %d", s.Count, len(r.model))
	}
	if shape, err := l.Shape(); err != nil || shape.Pages() != s.Pages || shape.Trees != s.Trees {
		r.t.Fatalf("Shape = %+v, %v; but Check found %+v", shape, err, s)
	}
	for label, edges := range r.model.byLabel() {
		r.checkLabel(l, label, edges)
	}
	if s.MaxLeafEntries > r.opt.SplitEntries || s.MaxPageBytes > r.opt.MaxPageBytes ||
		s.MaxBranchEntries > r.opt.MaxChildren {
		r.t.Fatalf("pages exceed the limits %+v: %+v", r.opt, s)
	}
}

func TestRandomHistoriesAgreeWithTheModel(t *testing.T) {
	start := uint64(time.Now().UnixNano())
	for i := range testscale.LowerForShort[uint64](20, 2) {
		seed := start + i
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			newModelRun(t, seed).runHistory(800)
		})
	}
}

// checkSeparators verifies that the branches of a subtree hold only the keys of existing edges.
func (r *modelRun) checkSeparators(l *List, o Order, num uint32, height uint8) {
	if height == 0 {
		return
	}
	p, err := l.loadNode(o, num, height)
	if err != nil {
		r.t.Fatal(err)
	}
	var child row
	for c := p.first(); c.next(&child); {
		sep := child.key(o)
		if e, ok := r.model[sep.ID]; o.compare(sep, minKey()) != 0 && (!ok || o.key(e.Time, e.Neighbor) != sep) {
			r.t.Fatalf("%s tree: separator %v is not the key of an edge", o, sep)
		}
		r.checkSeparators(l, o, child.child, height-1)
	}
}
