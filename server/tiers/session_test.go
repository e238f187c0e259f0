package tiers

import (
	"cmp"
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
)

// stalestTier is a cache tier that serves an entry for as long as the protocol allows.
type stalestTier struct {
	next    cache.Source
	entries map[cache.Key]cache.Entry
}

func (s stalestTier) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	for i, req := range reqs {
		if e, ok := s.entries[req.Key]; ok && e.At >= req.Min {
			got[i] = e
		} else if err := s.next.Load(ctx, reqs[i:i+1], got[i:i+1]); err != nil {
			return err
		}
		s.entries[req.Key] = got[i]
	}
	return nil
}

// cachedSession is a user who alternates between two nodes. The caches of the nodes never expire, so
// only the token can make a write visible.
type cachedSession struct {
	*testing.T
	readers [2]*Reader
	polls   [2]func()
	calls   int
	token   *graph.Token
	liked   [150]bool
	views   [150]int64
}

func newCachedSession(t *testing.T) *cachedSession {
	s, pair := &cachedSession{T: t}, storetest.NewPair(t)
	for i, router := range pair.Routers {
		storage := NewStorage(router)
		follower := cache.NewLogFollower(storage, time.Hour, 1<<20)
		s.readers[i] = NewReader(router,
			cache.NewReader(storage, stalestTier{storage, map[cache.Key]cache.Entry{}}, follower))
		s.polls[i] = func() { must(t, follower.PollOnce(t.Context())) }
	}
	for range 4 { // Fill both caches.
		s.checkFeed()
		s.poll()
	}
	return s
}

func (s *cachedSession) poll() {
	for _, poll := range s.polls {
		poll()
	}
}

func (s *cachedSession) call(write bool, do func(*Reader, graph.ReadOptions) (*graph.Token, error)) {
	s.calls++
	r := s.readers[s.calls%2]
	result, err := do(r, graph.ReadOptions{Token: s.token})
	must(s.T, err)
	if s.token == nil && !write {
		return
	}
	session := cmp.Or(s.token, &graph.Token{})
	r.ExtendToken(s.Context(), session, result, write)
	s.token, err = graph.ParseToken(session.Encode())
	must(s.T, err)
}

func viewsOf(note int) graph.CounterRef {
	return graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: uint64(note)}, Metric: 1}
}

func (s *cachedSession) toggle(wait graph.Wait, notes ...int) {
	ms := make([]graph.Mutation, len(notes))
	for i, note := range notes {
		ms[i] = graph.Mutation{Op: graph.OpDelete, Type: 1, Dst: uint64(note)}
		if s.liked[note] = !s.liked[note]; s.liked[note] {
			ms[i].Op = graph.OpAdd
		}
	}
	s.call(true, func(r *Reader, _ graph.ReadOptions) (*graph.Token, error) {
		_, token, err := r.Mutate(s.Context(), ms, wait)
		return token, err
	})
}

func (s *cachedSession) view(note int) {
	s.views[note]++
	s.call(true, func(r *Reader, _ graph.ReadOptions) (*graph.Token, error) {
		_, token, err := storetest.IncrBy(s.Context(), r,
			[]graph.CounterEdit{{Counter: viewsOf(note), Kind: counter.Add, Value: 1}}, "")
		return token, err
	})
}

func (s *cachedSession) checkFeed() {
	s.Helper()
	n := len(s.liked)
	notes, lists, refs := make([]uint64, n), make([]graph.ListKey, n), make([]graph.CounterRef, n)
	for i := range n {
		notes[i] = uint64(i)
		lists[i] = graph.ListKey{Vertex: viewsOf(i).Vertex, Type: 1, Dir: graph.In}
		refs[i] = viewsOf(i)
	}
	liked, counts := make([]bool, n), make([]uint64, n)
	var views []graph.CounterValue
	s.call(false, func(r *Reader, ro graph.ReadOptions) (*graph.Token, error) {
		return storetest.HasEdges(s.Context(), r, ro, 1, []uint64{0}, notes, liked)
	})
	s.call(false, func(r *Reader, ro graph.ReadOptions) (*graph.Token, error) {
		return storetest.CountEdges(s.Context(), r, ro, lists, graph.AllTime(), counts)
	})
	s.call(false, func(r *Reader, ro graph.ReadOptions) (token *graph.Token, err error) {
		views, token, err = storetest.GetCounters(s.Context(), r, ro, refs)
		return token, err
	})
	for i := range n {
		if liked[i] != s.liked[i] || (counts[i] == 1) != s.liked[i] || views[i].Value != s.views[i] {
			s.Fatalf("call %d, note %d: got liked=%t, %d likes and %d views; want liked=%t and %d views",
				s.calls, i, liked[i], counts[i], views[i].Value, s.liked[i], s.views[i])
		}
	}
}

func TestLikeRemainsVisibleAfterViewCount(t *testing.T) {
	s := newCachedSession(t)
	s.toggle(graph.WaitBoth, 7)
	s.view(7)
	s.checkFeed()

	// Without the token of the like, the cache returns the old state.
	s.toggle(graph.WaitBoth, 8)
	s.token = nil
	s.view(8)
	liked := make([]bool, 1)
	_, err := storetest.HasEdges(t.Context(), s.readers[0], graph.ReadOptions{Token: s.token}, 1, []uint64{0},
		[]uint64{8}, liked)
	if err != nil || liked[0] {
		t.Errorf("with only the token of the view count: got %v, %v; want a stale result", liked, err)
	}
}

func TestLongSessionReturnsToCache(t *testing.T) {
	s, rng := newCachedSession(t), rand.New(rand.NewPCG(1, 2))
	misses := func() (n uint64) {
		for _, r := range s.readers {
			n += r.cache.Stats().StorageReads.Load() + r.cache.Stats().Linearizable.Load()
		}
		return n
	}
	for round := range 8 {
		wait := []graph.Wait{graph.WaitBoth, graph.WaitForward}[round%2]
		for range 50 {
			s.toggle(wait, rng.IntN(len(s.liked)))
			s.view(rng.IntN(len(s.liked)))
		}
		if round%4 >= 2 { // This batch overflows the token.
			s.toggle(wait, rng.Perm(len(s.liked))...)
		}
		if wait == graph.WaitBoth { // A cookie may store only the tokens of writes.
			poll.Until(t, "a write returns a compact token", func() bool {
				s.toggle(wait, rng.Perm(len(s.liked))[:10+round*10]...)
				return !s.token.Overflow && len(s.token.Pending) == 0
			})
		}
		s.checkFeed()
		poll.Until(t, "the cache serves the whole feed", func() bool {
			s.poll()
			before := misses()
			s.checkFeed()
			s.checkFeed()
			return misses() == before
		})
	}
}

func TestReadResolvesPendingInverseWithoutAnotherRequest(t *testing.T) {
	pair := storetest.NewPair(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // Any further request fails.
	pending := []graph.PendingInverse{{Src: 1, Position: 5, Dst: 7}}
	seen := []graph.SlotPosition{{Slot: 7, Position: 9}}
	for _, test := range []struct {
		name     string
		result   graph.Token
		resolved bool
	}{
		{"read the slot", graph.Token{Seen: seen}, true},
		{"read another slot", graph.Token{Seen: []graph.SlotPosition{{Slot: 8, Position: 9}}}, false},
		{"repeated the request's token", graph.Token{Seen: seen, Pending: pending}, false},
		{"overflowed", graph.Token{Seen: seen, Overflow: true}, false},
	} {
		session := graph.Token{Undelivered: true, Pending: []graph.PendingInverse{pending[0]}}
		pair.Routers[0].ExtendToken(ctx, &session, &test.result, false)
		resolved := len(session.Pending) == 0
		wrongPosition := resolved && session.Position(7) != 9
		if resolved != test.resolved || wrongPosition {
			t.Errorf("%s: got %+v, want resolved=%t", test.name, session, test.resolved)
		}
	}
}

func TestOnlySmallReadsOfNewChangesModifyTheToken(t *testing.T) {
	pair := storetest.NewPair(t)
	for _, test := range []struct {
		slots    int
		position graph.Position
		want     bool
	}{{1, 5, false}, {1, 6, true}, {16, 6, true}, {17, 6, false}} {
		session := graph.Token{Seen: []graph.SlotPosition{{Slot: 0, Position: 5}}}
		result, before := graph.Token{Seen: []graph.SlotPosition{{Slot: 0, Position: test.position}}}, session.Encode()
		for slot := 1; slot < test.slots; slot++ {
			result.Observe(graph.Slot(slot), 0)
		}
		got := pair.Routers[0].ExtendToken(t.Context(), &session, &result, false)
		if got != test.want || got != (session.Encode() != before) {
			t.Errorf("%+v: got %t and %+v", test, got, session)
		}
	}
}
