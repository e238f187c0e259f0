package cache

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
)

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
		switch {
		case reqs[i].Key.Kind == KindNewestEdges:
			var edges []Edge
			for p := range min(l.edges, MaxNewestEdges) {
				edges = append(edges, Edge{Time: 1, Neighbor: uint64(2*p) << l.idShift})
			}
			got[i] = newestEdges(l.edges, edges[0], edges...)
		case l.bitmaps:
			got[i] = bitmapOf()
		}
		got[i].At = reqs[i].Min
		got[i].Origin = FromRedis
	}
	return nil
}

func (l *listStorage) Lookup(
	_ context.Context, ro graph.ReadOptions, qs []graph.Lookup, _ graph.Window, _ []graph.LookupResult,
) (*graph.Token, error) {
	l.requests[0] += graph.CountRows(qs)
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
		reader := NewReader(l, l, NewLogFollower(nil, time.Hour, 0))
		_, err := hasNeighbor(t, reader, graph.ReadOptions{MaxStaleness: limit}, 1)
		if err != nil || l.opts.MaxStaleness != limit {
			t.Errorf("storage got the limit %v and the read got error %v; want %v", l.opts.MaxStaleness, err, limit)
		}
	}
}

// An overflowed token may have lost the position of any slot, so the cache cannot honor it.
func TestOverflowedTokenBypassesCache(t *testing.T) {
	l, follower := &listStorage{edges: 5, requests: map[Kind]int{}}, NewLogFollower(nil, time.Hour, 0)
	follower.publishSlot(0, follower.Now(), 1, 0)
	_, err := hasNeighbor(t, NewReader(l, l, follower),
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
		l, follower := &listStorage{edges: 5, requests: map[Kind]int{}}, NewLogFollower(nil, time.Hour, 0)
		follower.publishSlot(0, follower.Now(), 1, 0)
		got, err := hasNeighbor(t, NewReader(l, l, follower), graph.ReadOptions{Token: &c.token}, 2)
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
	follower := NewLogFollower(nil, time.Hour, 0)
	follower.publishSlot(0, follower.Now(), 1, 0)
	_, err := hasNeighbor(t, NewReader(l, l, follower), graph.ReadOptions{}, 5)
	if err != nil || l.requests[0] != 1 {
		t.Errorf("got %d storage reads, error %v; want 1, nil", l.requests[0], err)
	}
}

// partialSource loads only the entries of vertices with odd IDs and then returns an error.
type partialSource struct{ *listStorage }

func (s partialSource) Load(ctx context.Context, reqs []Request, got []Entry) error {
	for i := range reqs {
		if reqs[i].Key.Vertex.ID%2 == 1 {
			_ = s.listStorage.Load(ctx, reqs[i:i+1], got[i:i+1])
		}
	}
	return errors.New("storage is slow")
}

func TestReadUsesPartialLoad(t *testing.T) {
	l := &listStorage{edges: 5, requests: map[Kind]int{}}
	follower := NewLogFollower(nil, time.Hour, 0)
	follower.publishSlot(0, follower.Now(), 1, 0)
	var qs []graph.Lookup
	for id := range uint64(10) {
		qs = append(qs, graph.Lookup{
			Kind: graph.LookupExists, List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: id}}, Neighbor: 2,
		})
	}
	results := make([]graph.LookupResult, len(qs))
	r := NewReader(l, NewSingleFlight(partialSource{l}), follower)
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
			follower := NewLogFollower(nil, time.Hour, 0)
			r := NewReader(l, l, follower)
			follower.publishSlot(0, follower.Now(), 1, 0)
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
		follower := NewLogFollower(nil, time.Hour, 0)
		follower.publishSlot(0, follower.Now(), 1, 0)
		r := NewReader(l, l, follower)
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
	top, now := NewTopK(16), time.Now()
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
	top, now := NewTopK(4096), time.Now()
	top.now = func() time.Time { return now }

	// The first second sets the sampling interval. Each second has another hot key, at the end of each page.
	for hot := range uint64(2) {
		now = now.Add(topHalfLife)
		top.samples = 0
		for i := range uint64(20_000) {
			top.touch([]Request{
				{Key: CountsKey(1, graph.Vertex{Type: 2, ID: i % 500})},
				{Key: CountsKey(1, graph.Vertex{Type: 1, ID: hot})},
			})
		}
	}

	keys := top.Top(3)
	if keys[0].Key.Vertex.ID != 1 || keys[0].Count < 15_000 || keys[0].Count > 25_000 || keys[2].Count > 400 {
		t.Errorf("got %v, want vertex 1 with about 20,000 reads, and only one other hot key", keys)
	}
	if top.samples > 2*samplesPerHalfLife {
		t.Errorf("recorded %d reads in a second, want about %d", top.samples, samplesPerHalfLife)
	}
}

// No entry holds periods. A request for one would name a list that does not exist.
func TestWindowsOfMetricsLoadNoEntries(t *testing.T) {
	l, follower := &listStorage{edges: 5, requests: map[Kind]int{}}, NewLogFollower(nil, time.Hour, 0)
	follower.publishSlot(0, follower.Now(), 1, 0)
	qs := []graph.Lookup{{Kind: graph.LookupPeriods, Metric: 1}, {Kind: graph.LookupSeries, Metric: 1}}

	_, err := NewReader(l, l, follower).Lookup(
		t.Context(), graph.ReadOptions{}, qs, graph.AllTime(), make([]graph.LookupResult, len(qs)))
	if err != nil || l.requests[0] != len(qs) || len(l.requests) != 1 {
		t.Errorf("got requests %v and error %v, want only storage reads", l.requests, err)
	}
}
