package router_test

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/proto/callmux"
	"github.com/lianadb/liana/proto/clocktest"
)

const invalidNote = 1 << 40

// fakeReplica answers each lookup with the vertex ID as its value and the replica's position as its time.
type fakeReplica struct {
	router.Service
	position, delay          atomic.Int64
	tooStale, down           atomic.Bool
	requests, items, largest atomic.Int64
}

func (f *fakeReplica) serve(ctx context.Context, ro graph.ReadOptions, items int) (graph.Position, error) {
	f.requests.Add(1)
	f.items.Add(int64(items))
	f.largest.Store(max(f.largest.Load(), int64(items)))
	position := graph.Position(f.position.Load())
	if f.down.Load() {
		return 0, graph.ErrUnreachable
	}
	if f.tooStale.Load() && ro.Level == graph.MinimizeLatency && ro.MaxStaleness == 0 {
		return 0, kv.ErrNotLeader
	}
	return position, wait.Sleep(ctx, time.Duration(f.delay.Load()))
}

func (f *fakeReplica) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, _ graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	qs = graph.SplitRows(qs)
	position, err := f.serve(ctx, ro, len(qs))
	if err != nil {
		return nil, err
	}
	for i, q := range qs {
		if q.List.Vertex.ID == invalidNote {
			return nil, graph.ErrInvalid
		}
		if ro.Token != nil && ro.Token.Position(q.Slot()) > position {
			return nil, graph.ErrNotFresh
		}
		results[i] = graph.LookupResult{Value: int64(q.List.Vertex.ID), Time: int64(position), Found: ro.Token != nil}
	}
	return &graph.Token{}, nil
}

func (f *fakeReplica) LookupVersioned(
	ctx context.Context, qs []graph.Lookup, slots []graph.Slot,
	results []graph.LookupResult, versions []graph.ReadVersion,
) error {
	_, err := f.Lookup(ctx, graph.ReadOptions{}, qs, graph.AllTime(), results)
	for i := range slots {
		versions[i] = graph.ReadVersion{Applied: graph.Position(results[0].Time), Changed: 3}
	}
	return err
}

func (f *fakeReplica) ReadFills(ctx context.Context, reqs []graph.FillRequest, fills []graph.Fill) error {
	position, err := f.serve(ctx, graph.ReadOptions{}, len(reqs))
	for i, q := range reqs {
		if err == nil && q.MinPosition > position {
			return graph.ErrNotFresh
		}
		fills[i] = graph.Fill{Present: true, Position: position, Total: q.List.Vertex.ID}
	}
	return err
}

func (*fakeReplica) LastChanges(
	context.Context, graph.ReadOptions, uint32, []graph.Slot, []graph.Position,
) (graph.ShardHead, error) {
	return graph.ShardHead{}, nil
}

// fakeShard is a router and the replicas of its only shard. They start at position 10 and answer in 1 ms.
type fakeShard struct {
	*router.Router
	t       *testing.T
	nodes   map[string]*fakeReplica
	zones   map[string]string
	regions fakeRegions
}

// fakeStore has a replica unless that is too stale, which it is at first.
type fakeStore struct {
	*fakeReplica
	embeddedGateway
	leader *fakeReplica
}

// embeddedGateway gives the methods of fakeReplica precedence in a fakeStore.
type embeddedGateway struct{ gateway }

func (s fakeStore) CanServeStale(uint32) bool { return !s.tooStale.Load() }

func (s fakeStore) LeaderOf(uint32) string {
	if s.leader.down.Load() {
		return ""
	}
	return "leader"
}

func withFakeShard(t *testing.T, test func(*testing.T, *fakeShard)) {
	clocktest.Run(t, func(t *testing.T) {
		s := &fakeShard{t: t, nodes: map[string]*fakeReplica{}, zones: map[string]string{}}
		for _, id := range []string{"self", "leader", "a", "b", "copy"} {
			s.nodes[id] = new(fakeReplica)
			s.nodes[id].position.Store(10)
		}
		s.setDelay(time.Millisecond)
		s.nodes["self"].tooStale.Store(true)
		g := gateway{meta: graph.NewMetadata(graph.InitialOwners(1), nil, time.Now)}
		s.Router = router.New(router.Config{
			Local: fakeStore{s.nodes["self"], embeddedGateway{g}, s.nodes["leader"]}, Self: "self",
			Replicas:     func(uint32) []string { return []string{"leader", "a", "b"} },
			ReadReplicas: func(uint32) []string { return []string{"copy"} },
			Zone:         func(node string) string { return s.zones[node] },
			Regions:      &s.regions,
			Service:      func(node string) (router.Service, error) { return s.nodes[node], nil },
		})
		defer time.Sleep(time.Minute) // Let the abandoned requests end.
		test(t, s)
	})
}

func (s *fakeShard) setDelay(d time.Duration) {
	for _, n := range s.nodes {
		n.delay.Store(int64(d))
	}
}

// prefer puts one node into the router's zone.
func (s *fakeShard) prefer(node string) *fakeReplica {
	s.zones["self"], s.zones[node] = "near", "near"
	return s.nodes[node]
}

// wantRequests checks and resets the number of requests to each node.
func (s *fakeShard) wantRequests(want map[string]int64) {
	s.t.Helper()
	got := map[string]int64{}
	for id, node := range s.nodes {
		if n := node.requests.Swap(0); n > 0 {
			got[id] = n
		}
	}
	if !maps.Equal(got, want) {
		s.t.Errorf("got requests %v, want %v", got, want)
	}
}

type fakeRead struct {
	results []graph.LookupResult
	token   *graph.Token
	took    time.Duration
	err     error
}

func (s *fakeShard) tryRead(ctx context.Context, token *graph.Token, w graph.Window, notes ...uint64) (r fakeRead) {
	var qs []graph.Lookup
	for _, id := range notes {
		qs = append(qs, graph.Lookup{Kind: graph.LookupCount, List: graphtest.LikesOfNote(id)})
	}
	start := time.Now()
	r.results = make([]graph.LookupResult, len(qs))
	r.token, r.err = s.Lookup(ctx, graph.ReadOptions{Token: token}, qs, w, r.results)
	r.took = time.Since(start)
	return r
}

func (s *fakeShard) read(token *graph.Token, notes ...uint64) fakeRead {
	r := s.tryRead(s.t.Context(), token, graph.AllTime(), notes...)
	for i, id := range notes {
		if r.err != nil || r.results[i].Value != int64(id) {
			s.t.Errorf("note %d: got %+v, %v", id, r.results[i], r.err)
		}
	}
	return r
}

// inOrder runs n calls concurrently. Each starts when the previous one is waiting.
func inOrder(n uint64, call func(i uint64)) {
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { call(i) })
		synctest.Wait()
	}
	wg.Wait()
}

func noteSlot(id uint64) graph.Slot { return graph.SlotOf(graphtest.LikesOfNote(id).Vertex) }

func tokenAt(note uint64, position graph.Position) *graph.Token {
	return &graph.Token{Seen: []graph.SlotPosition{{Slot: noteSlot(note), Position: position}}}
}

// batchedAndAlone returns a time window that allows batching and one that does not.
func batchedAndAlone() []graph.Window { return []graph.Window{graph.AllTime(), {Since: 1, Until: 2}} }

func TestRemoteReadsAreSpreadOverFollowers(t *testing.T) {
	withFakeShard(t, func(t *testing.T, s *fakeShard) {
		for range 600 {
			if took := s.read(nil, 1).took; took != time.Millisecond {
				t.Fatalf("a lone read took %v, want one round trip", took)
			}
		}
		s.wantRequests(map[string]int64{"a": 200, "b": 200, "copy": 200})
		if node := s.NodeForWrite(0); node != "leader" {
			t.Errorf("writes go to %s", node)
		}
		s.prefer("b")
		for range 600 {
			s.read(nil, 1)
		}
		s.wantRequests(map[string]int64{"b": 600})
	})
}

func TestConcurrentLookupsAreBatched(t *testing.T) {
	withFakeShard(t, func(t *testing.T, s *fakeShard) {
		a := s.prefer("a")
		inOrder(50, func(i uint64) {
			position := a.position.Add(1)
			r := s.read(nil, i)
			if r.results[0].Time < position {
				t.Errorf("read %d got data from before it began", i)
			}
			if want := tokenAt(i, 3); r.token.Encode() != want.Encode() {
				t.Errorf("read %d: got the token %+v, want %+v", i, r.token, want)
			}
		})
		s.wantRequests(map[string]int64{"a": 2})
		if got := s.ReadStats(); got != (graph.ReadStats{Merged: 48}) {
			t.Errorf("got %+v, want only 48 merged reads", got)
		}

		inOrder(50, func(i uint64) {
			notes := make([]uint64, 100)
			for j := range notes {
				notes[j] = 100*i + uint64(j)
			}
			s.read(nil, notes...)
		})
		const rowBytes = 10 // an ID and its slot
		if n := a.largest.Load(); n*rowBytes > callmux.MaxRequestBytes {
			t.Errorf("a request had %d rows, which is too large to be multiplexed", n)
		}
	})
}

func TestOnlyLookupsBehindTokenGoToLeader(t *testing.T) {
	for _, node := range []string{"a", "self"} {
		withFakeShard(t, func(t *testing.T, s *fakeShard) {
			s.prefer(node).tooStale.Store(false)
			leader := s.nodes["leader"]
			leader.position.Store(11)
			leader.delay.Store(int64(3 * time.Millisecond)) // All calls reach it during its first request.
			inOrder(20, func(i uint64) {
				required := graph.Position(10 + i%2)
				r := s.read(tokenAt(i, required), i, 100)
				if r.results[0].Time != int64(required) || r.results[1].Time != 10 {
					t.Errorf("%s, token at %d: got %+v", node, required, r.results)
				}
			})
			if leader.items.Load() != 10 || leader.requests.Load() > 2 {
				t.Errorf("%s: the leader got %d lookups in %d requests, want 10 in at most 2",
					node, leader.items.Load(), leader.requests.Load())
			}
		})
	}
}

func TestReplicaGetsTokensThatVersionsCannotSatisfy(t *testing.T) {
	withFakeShard(t, func(t *testing.T, s *fakeShard) {
		floor := &graph.Token{}
		floor.RaiseFloor(0, graph.NumSlots-1, 11)
		for _, token := range []*graph.Token{
			floor,
			{Overflow: true},
			{Pending: []graph.PendingInverse{{Src: 1, Position: 1, Dst: noteSlot(1)}}},
		} {
			if sawToken := s.read(token, 1).results[0].Found; !sawToken {
				t.Errorf("no replica has checked %+v", token)
			}
		}
	})
}

func TestFailedCallDoesNotFailItsNeighbors(t *testing.T) {
	withFakeShard(t, func(t *testing.T, s *fakeShard) {
		hurried, cancel := context.WithTimeout(t.Context(), 1500*time.Microsecond)
		defer cancel()
		inOrder(5, func(i uint64) {
			switch i {
			case 1:
				if r := s.tryRead(hurried, nil, graph.AllTime(), i); !errors.Is(r.err, context.DeadlineExceeded) {
					t.Errorf("got %v, want DeadlineExceeded", r.err)
				}
			case 3:
				r := s.tryRead(t.Context(), nil, graph.AllTime(), invalidNote)
				if !errors.Is(r.err, graph.ErrInvalid) {
					t.Errorf("got %v, want ErrInvalid", r.err)
				}
			default:
				s.read(nil, i)
			}
		})
	})
}

func TestStaleFollowerDoesNotServeSessions(t *testing.T) {
	for _, w := range batchedAndAlone() {
		withFakeShard(t, func(t *testing.T, s *fakeShard) {
			a := s.prefer("a")
			a.tooStale.Store(true)
			a.position.Store(5)
			for range 10 {
				if r := s.tryRead(t.Context(), tokenAt(1, 5), w, 1); r.err != nil || r.results[0].Time != 10 {
					t.Errorf("got %+v, want a result at position 10", r)
				}
			}
			if n := a.requests.Load(); n != 1 {
				t.Errorf("the stale follower got %d requests, want 1", n)
			}
		})
	}
}

// A read replica without a leader refuses the first attempts, but it is the last copy. A token does not make its
// age acceptable.
func TestOnlyMaxStalenessUsesReadReplicaWithoutVoters(t *testing.T) {
	for _, w := range batchedAndAlone() {
		withFakeShard(t, func(t *testing.T, s *fakeShard) {
			for _, voter := range []string{"leader", "a", "b"} {
				s.nodes[voter].down.Store(true)
			}
			s.nodes["copy"].tooStale.Store(true)
			s.nodes["copy"].position.Store(7)

			if r := s.tryRead(t.Context(), tokenAt(1, 5), w, 1); r.err == nil {
				t.Errorf("with only a token: got %+v, want an error", r)
			}

			opts := graph.ReadOptions{Token: tokenAt(1, 5), MaxStaleness: time.Minute}
			qs := []graph.Lookup{{Kind: graph.LookupCount, List: graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: 1}}}}
			results := make([]graph.LookupResult, 1)
			if _, err := s.Lookup(t.Context(), opts, qs, w, results); err != nil || results[0].Time != 7 {
				t.Errorf("with a staleness limit: got %+v, %v, want a result at position 7", results, err)
			}
		})
	}
}

func TestSlowLinkHasSeveralRequestsInFlight(t *testing.T) {
	withFakeShard(t, func(t *testing.T, s *fakeShard) {
		s.prefer("a")
		s.setDelay(80 * time.Millisecond)
		for range 30 {
			s.read(nil, 1)
		}
		before := s.ReadStats()
		inOrder(200, func(i uint64) {
			time.Sleep(time.Duration(i) * time.Millisecond)
			if took := s.read(nil, i).took; took > 90*time.Millisecond {
				t.Errorf("read %d took %v, want at most 90 ms", i, took)
			}
		})
		if after := s.ReadStats(); after.Hedged != before.Hedged || after.Merged < 170 {
			t.Errorf("got %+v and then %+v, want most reads merged and no more hedges", before, after)
		}
	})
}

func TestSlowReadIsHedged(t *testing.T) {
	for _, w := range batchedAndAlone() {
		withFakeShard(t, func(t *testing.T, s *fakeShard) {
			a := s.prefer("a")
			a.delay.Store(int64(time.Second))
			for range 100 {
				if r := s.tryRead(t.Context(), nil, w, 1); r.err != nil || r.took > 15*time.Millisecond {
					t.Fatalf("got %+v, want a result within 15 ms", r)
				}
			}
			if got := s.ReadStats(); got != (graph.ReadStats{Hedged: 1, HedgesWon: 1}) {
				t.Errorf("got %+v, want one successful hedge", got)
			}
			time.Sleep(5 * time.Second)
			s.read(nil, 1)
			if n := a.requests.Load(); n != 2 {
				t.Errorf("the slow node got %d requests, want one before the pause and one after it", n)
			}
		})
	}
}

func TestHedgeHonorsToken(t *testing.T) {
	for _, w := range batchedAndAlone() {
		limits := map[string]time.Duration{"a": 15 * time.Millisecond, "leader": 501 * time.Millisecond}
		for slow, limit := range limits {
			withFakeShard(t, func(t *testing.T, s *fakeShard) {
				s.prefer("a")
				s.nodes["leader"].position.Store(11)
				s.nodes[slow].delay.Store(int64(500 * time.Millisecond))
				r := s.tryRead(t.Context(), tokenAt(1, 11), w, 1)
				if r.err != nil || r.results[0].Time != 11 || r.took > limit || s.ReadStats().Hedged != 1 {
					t.Errorf("%s is slow: got %+v and %+v, want position 11 within %v", slow, r, s.ReadStats(), limit)
				}
			})
		}
	}
}

func TestHedgesDoNotFeedOverload(t *testing.T) {
	for _, w := range batchedAndAlone() {
		withFakeShard(t, func(t *testing.T, s *fakeShard) {
			s.setDelay(time.Hour)
			inOrder(250, func(i uint64) {
				time.Sleep(time.Duration(i) * 10 * time.Millisecond) // Each read is a batch of its own.
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				s.tryRead(ctx, nil, w, i)
			})
			if got := s.ReadStats(); got.Hedged != 200 || got.HedgesDenied != 50 {
				t.Errorf("got %+v, want a burst of 200 hedges", got)
			}
		})
	}
}

func TestOnlyFillsBehindTheirPositionGoToLeader(t *testing.T) {
	withFakeShard(t, func(t *testing.T, s *fakeShard) {
		s.prefer("a")
		s.nodes["leader"].position.Store(11)
		inOrder(12, func(i uint64) { // Only the last fill needs the leader.
			reqs := []graph.FillRequest{{List: graphtest.LikesOfNote(i), MinPosition: graph.Position(i)}}
			fills := make([]graph.Fill, 1)
			err := s.ReadFills(t.Context(), reqs, fills)
			if err != nil || fills[0].Total != i || fills[0].Position < graph.Position(i) {
				t.Errorf("fill %d: got %+v, %v", i, fills[0], err)
			}
		})
		s.wantRequests(map[string]int64{"a": 12, "leader": 1})
	})
}
