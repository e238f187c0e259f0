package cache

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/graph"
)

func TestNeighborSetMatchesLinearSearch(t *testing.T) {
	for _, neighbors := range [][]uint64{nil, {0}, {7}, {0, 1, math.MaxUint64 - 1, 1 << 63, 1<<53 + 1}} {
		w := &NewestEdges{Total: uint64(len(neighbors))}
		for i, p := range neighbors {
			w.Edges = append(w.Edges, Edge{Time: int64(i), Neighbor: p})
		}
		for i := uint64(8); len(neighbors) > 1 && i < 1000; i++ {
			w.Edges, w.Total = append(w.Edges, Edge{Time: int64(i), Neighbor: i << (i % 50)}), w.Total+1
		}
		probes := []uint64{
			0, 1, 2, 7, 1 << 53, 1<<53 + 1, 1 << 63, 1<<63 + 1, math.MaxUint64, math.MaxUint64 - 1, 9 << 9, 9 << 10,
		}
		read := func() (found []bool) {
			for _, p := range probes {
				f, known := w.has(p)
				if !known {
					t.Errorf("complete cached list of %d edges returned unknown for neighbor %d", len(w.Edges), p)
				}
				found = append(found, f)
			}
			return found
		}
		first := read()
		if built := w.neighbors.Load() != nil; built != (len(w.Edges) >= minSetEdges) {
			t.Fatalf("%d edges: neighbor set built = %t", len(w.Edges), built)
		} else if !built {
			w.neighbors.Store(newNeighborSet(w.Edges))
		}
		for i, f := range read() {
			if f != first[i] {
				t.Errorf("%d edges, neighbor %d: set returned %v, linear search returned %v",
					len(w.Edges), probes[i], f, first[i])
			}
		}
		w.Total++
		if _, known := w.has(3); known {
			t.Error("partial cached list reported a neighbor as definitely absent")
		}
	}
}

func TestKeyIndexDeduplicates(t *testing.T) {
	var x keyIndex
	r := rand.New(rand.NewPCG(1, 1))
	for _, n := range []int{1, 2, 300, 7} {
		x.reset(n)
		var reqs []Request
		indexes := map[Key]int{}
		for range n {
			l := graph.ListKey{
				Vertex: graph.Vertex{Type: graph.VertexType(r.IntN(2)), ID: r.Uint64N(4)},
				Type:   graph.EdgeType(r.IntN(2)), Dir: graph.Direction(r.IntN(2)),
			}
			k := []Key{
				CountsKey(graph.Slot(r.IntN(2)), l.Vertex), NewestEdgesKey(1, l),
				BitmapKey(1, l, r.Uint64N(3)*BitmapNeighbors),
			}[r.IntN(3)]
			index, known := x.findOrAdd(reqs, &k)
			want, exists := indexes[k]
			if !exists {
				want = len(reqs)
			}
			if known != exists || index != want {
				t.Fatalf("findOrAdd(%v) = %d, %v with %d requests; want known = %v", k, index, known, len(reqs), exists)
			}
			if !known {
				indexes[k] = index
				reqs = append(reqs, Request{Key: k})
			}
		}
	}
}

// listStorage serves one list and counts requests by entry kind. Kind 0 counts direct queries.
type listStorage struct {
	edges    int
	bitmaps  bool
	idShift  int // spreads the neighbor IDs
	requests map[Kind]int
	opts     graph.ReadOptions // of the last Lookup call
}

func (l *listStorage) Load(_ context.Context, reqs []Request, got []Entry) error {
	for i := range reqs {
		l.requests[reqs[i].Key.Kind]++
		got[i].At = reqs[i].Min
		switch {
		case reqs[i].Key.Kind == KindNewestEdges:
			w := &NewestEdges{Total: uint64(l.edges)}
			for p := range min(l.edges, MaxNewestEdges) {
				w.Edges = append(w.Edges, Edge{Time: 1, Neighbor: uint64(2*p) << l.idShift})
			}
			w.Cutoff = w.Edges[0]
			got[i].NewestEdges = w
		case l.bitmaps:
			got[i].Bitmap = &Bitmap{Bits: make([]byte, BitmapBytes)}
		}
	}
	return nil
}

func (l *listStorage) Lookup(
	_ context.Context, ro graph.ReadOptions, qs []graph.Lookup, _ graph.Window, _ []graph.LookupResult,
) (*graph.Token, error) {
	l.requests[0] += len(qs)
	l.opts = ro
	return &graph.Token{}, nil
}

func (*listStorage) SlotOf(graph.Vertex) graph.Slot { return 0 }

// hasNeighbor looks up a neighbor in the list of vertex 0.
func hasNeighbor(t *testing.T, r *Reader, ro graph.ReadOptions, neighbor uint64) (*graph.Token, error) {
	qs := []graph.Lookup{{Kind: graph.LookupExists, Neighbor: neighbor}}
	return r.Lookup(t.Context(), ro, qs, graph.AllTime(), make([]graph.LookupResult, 1))
}

// A cache miss must pass the staleness limit to storage, because it decides if a leaderless follower may respond.
func TestFallbackKeepsMaxStaleness(t *testing.T) {
	l := &listStorage{requests: map[Kind]int{}}
	for _, limit := range []time.Duration{time.Hour, 0} {
		_, err := hasNeighbor(t, NewReader(l, l, NewPoller(time.Hour)), graph.ReadOptions{MaxStaleness: limit}, 1)
		if err != nil || l.opts.MaxStaleness != limit {
			t.Errorf("storage got the limit %v and the read got error %v; want %v", l.opts.MaxStaleness, err, limit)
		}
	}
}

// An overflowed token may have lost the position of any slot, so the cache cannot honor it.
func TestOverflowedTokenBypassesCache(t *testing.T) {
	l, poller := &listStorage{edges: 5, requests: map[Kind]int{}}, NewPoller(time.Hour)
	poller.record(0, time.Now(), 1, 0)
	_, err := hasNeighbor(t, NewReader(l, l, poller),
		graph.ReadOptions{Token: &graph.Token{Overflow: true}}, 2)
	if err != nil || l.requests[0] != 1 || l.requests[KindNewestEdges] != 0 {
		t.Errorf("got requests %v and error %v, want only a storage read", l.requests, err)
	}
}

func TestTokenMinPosition(t *testing.T) {
	for _, c := range []struct {
		token graph.Token
		want  graph.Position // position of the entry that serves the read, or 0 if storage serves it
	}{
		{graph.Token{Seen: []graph.SlotPosition{{Slot: 3, Position: 9}, {Slot: 0, Position: 4}}}, 4},
		{graph.Token{Seen: []graph.SlotPosition{{Slot: 3, Position: 9}}}, 1},
		{graph.Token{Pending: []graph.PendingInverse{{Src: 1, Position: 5, Dst: 9}}}, 1},
		{graph.Token{Pending: []graph.PendingInverse{{Src: 1, Position: 5, Dst: 0}}}, 0},
	} {
		l, poller := &listStorage{edges: 5, requests: map[Kind]int{}}, NewPoller(time.Hour)
		poller.record(0, time.Now(), 1, 0)
		got, err := hasNeighbor(t, NewReader(l, l, poller), graph.ReadOptions{Token: &c.token}, 2)
		if err != nil || got.Position(0) != c.want {
			t.Errorf("token %+v: got %+v, %v; want position %d", c.token, got, err, c.want)
		}
	}
}

func (l *listStorage) Poll(_ context.Context, slots []graph.Slot, emit PollFunc) error {
	for _, s := range slots {
		emit(s, 1, 0)
	}
	return nil
}

// leaderlessStorage serves queries but cannot load entries.
type leaderlessStorage struct{ *listStorage }

func (leaderlessStorage) Load(context.Context, []Request, []Entry) error {
	return errors.New("no leader")
}

// Followers can serve queries while a shard has no leader to load entries from.
func TestReadFallsBackWhenLoadFails(t *testing.T) {
	l := leaderlessStorage{&listStorage{requests: map[Kind]int{}}}
	poller := NewPoller(time.Hour)
	poller.record(0, time.Now(), 1, 0)
	_, err := hasNeighbor(t, NewReader(l, l, poller), graph.ReadOptions{}, 5)
	if err != nil || l.requests[0] != 1 {
		t.Errorf("got %d storage reads, error %v; want 1, nil", l.requests[0], err)
	}
}

// partialSource loads only the entries of vertices with odd IDs and then returns an error.
type partialSource struct{ *listStorage }

func (h partialSource) Load(ctx context.Context, reqs []Request, got []Entry) error {
	for i := range reqs {
		if reqs[i].Key.Vertex.ID%2 == 1 {
			_ = h.listStorage.Load(ctx, reqs[i:i+1], got[i:i+1])
		}
	}
	return errors.New("storage is slow")
}

func TestReadUsesPartialLoad(t *testing.T) {
	l := &listStorage{edges: 5, requests: map[Kind]int{}}
	poller := NewPoller(time.Hour)
	poller.record(0, time.Now(), 1, 0)
	var qs []graph.Lookup
	for id := range uint64(10) {
		qs = append(qs, graph.Lookup{
			Kind: graph.LookupExists, List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: id}}, Neighbor: 2,
		})
	}
	results := make([]graph.LookupResult, len(qs))
	r := NewReader(l, NewSingleFlight(partialSource{l}), poller)
	_, err := r.Lookup(t.Context(), graph.ReadOptions{}, qs, graph.AllTime(), results)
	if err != nil || l.requests[0] != 5 || !results[1].Found {
		t.Errorf("got %d storage reads, error %v; want 5, nil", l.requests[0], err)
	}
}

// For long lists with dense IDs the reader tries the bitmap first. It retries a missing bitmap only
// occasionally.
func TestLongListsPreferBitmaps(t *testing.T) {
	for name, c := range map[string]struct {
		edges   int
		bitmaps bool
		want    map[Kind]int
	}{
		"short":  {minLongListEdges - 1, true, map[Kind]int{KindNewestEdges: 1000}},
		"long":   {minLongListEdges, true, map[Kind]int{KindNewestEdges: 1, KindBitmap: 999}},
		"longer": {MaxNewestEdges + 1, true, map[Kind]int{KindNewestEdges: 1, KindBitmap: 1000}},
		"long and sparse": {
			minLongListEdges, false, map[Kind]int{KindNewestEdges: 1000, KindBitmap: 1000 / bitmapRetryInterval},
		},
		"longer and sparse": {
			MaxNewestEdges + 1, false, map[Kind]int{KindNewestEdges: 1000, KindBitmap: 1000, 0: 1000},
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := &listStorage{edges: c.edges, bitmaps: c.bitmaps, requests: map[Kind]int{}}
			poller := NewPoller(time.Hour)
			r := NewReader(l, l, poller)
			poller.record(0, time.Now(), 1, 0)
			for range 1000 {
				if _, err := hasNeighbor(t, r, graph.ReadOptions{}, 5); err != nil {
					t.Fatal(err)
				}
			}
			for _, k := range []Kind{0, KindNewestEdges, KindBitmap} {
				if got := l.requests[k]; got < c.want[k] || got > c.want[k]+c.want[k]/50+1 {
					t.Errorf("kind %d: got %d requests, want %d", k, got, c.want[k])
				}
			}
		})
	}
}

func TestBitmapsAreRequestedByDensity(t *testing.T) {
	for idShift, want := range map[int]int{0: 10, 5: 10, 8: 0, 50: 0} {
		l := &listStorage{edges: MaxNewestEdges + 1, bitmaps: true, idShift: idShift, requests: map[Kind]int{}}
		poller := NewPoller(time.Hour)
		poller.record(0, time.Now(), 1, 0)
		r := NewReader(l, l, poller)
		for range 10 {
			if _, err := hasNeighbor(t, r, graph.ReadOptions{}, 5); err != nil {
				t.Fatal(err)
			}
		}
		if got := l.requests[KindBitmap]; got != want {
			t.Errorf("IDs that are %d apart: got %d bitmap requests, want %d", 2<<idShift, got, want)
		}
	}
}

func TestHotSetAgesWithReadsNotTime(t *testing.T) {
	top, now := NewTopK(16, 1), time.Now()
	top.now = func() time.Time { return now }
	for _, step := range []struct{ id, reads, hottest uint64 }{{1, 10_000, 1}, {2, 10, 1}, {2, 3000, 2}} {
		for range step.reads {
			top.touchKey(CountsKey(1, graph.Vertex{Type: 1, ID: step.id}))
		}
		now = now.Add(time.Hour)
		recent, set := top.Top(1), top.HotSet(1)
		if len(recent) != 0 || len(set) != 1 || set[0].Key.Vertex.ID != step.hottest {
			t.Errorf("an hour after %+v: recent keys = %v, hot set = %v", step, recent, set)
		}
	}
}

func TestSampledTouchesFindHotKeys(t *testing.T) {
	top, now := NewTopK(100, 400), time.Now()
	top.now = func() time.Time { return now }
	for i := range uint64(20_000) {
		top.touchKey(CountsKey(1, graph.Vertex{Type: 1, ID: 1}))
		top.touchKey(CountsKey(1, graph.Vertex{Type: 2, ID: i % 500}))
	}
	if !top.isHot(CountsKey(1, graph.Vertex{Type: 1, ID: 1})) || top.isHot(CountsKey(1, graph.Vertex{Type: 2, ID: 7})) {
		t.Error("want the key with 20,000 reads to be hot and the key with 40 reads to be cold")
	}
	if n := top.Top(1)[0].Count; n < 15_000 || n > 25_000 {
		t.Errorf("count = %d, want about 20,000", n)
	}
}

// hangingSource blocks until the context is done.
type hangingSource struct{}

func (hangingSource) Load(ctx context.Context, _ []Request, _ []Entry) error {
	<-ctx.Done()
	return ctx.Err()
}

// A load times out early enough to fall back to storage, even if it is shared with another caller.
func TestLoadLeavesTimeForFallback(t *testing.T) {
	const wait = 500 * time.Millisecond
	for _, maxBytes := range []uint64{0, 1 << 20} {
		synctest.Test(t, func(t *testing.T) {
			h := NewMemoryTier(hangingSource{}, NewTopK(16, 1), 1, maxBytes, wait)
			var wg sync.WaitGroup
			for i := range 20 {
				timeout, want := time.Minute, wait
				if i%2 > 0 {
					timeout, want = 100*time.Millisecond, 50*time.Millisecond
				}
				wg.Go(func() {
					time.Sleep(time.Duration(i) * 7 * time.Millisecond)
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					defer cancel()
					start := time.Now()
					err := h.Load(ctx, make([]Request, 1), make([]Entry, 1))
					if err == nil || time.Since(start) != want {
						t.Errorf("with timeout %v, Load took %v and returned %v", timeout, time.Since(start), err)
					}
				})
			}
			wg.Wait()
		})
	}
}
