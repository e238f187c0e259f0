package edgefilter

import (
	"math/rand/v2"
	"runtime"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/proto/clocktest"
)

// shard adds edges to the lists of one slot as a state machine does, and keeps a model of them.
type shard struct {
	*testing.T
	*Set
	store kv.Store
	rng   *rand.Rand
	lists []graph.ListKey
	edges map[graph.ListKey]map[uint64]bool
	// unwritten holds the new edges of each list. opened tells which of the lists an add has read.
	unwritten map[graph.ListKey][]edgelist.Edge
	opened    map[graph.ListKey]bool
}

const testSlot = 7

func newShard(t *testing.T, cacheBytes int) *shard {
	s := &shard{
		T: t, store: kvtest.NewMem(graph.Merger()), rng: rand.New(rand.NewPCG(1, 2)),
		edges: map[graph.ListKey]map[uint64]bool{}, unwritten: map[graph.ListKey][]edgelist.Edge{},
		opened: map[graph.ListKey]bool{},
	}
	for id := uint64(0); len(s.lists) < 200; id++ {
		if v := (graph.Vertex{Type: graph.VertexType(1 + id%2), ID: id}); graph.SlotOf(v) == testSlot {
			l := graph.ListKey{Vertex: v, Type: 1, Dir: graph.Out}
			s.lists, s.edges[l] = append(s.lists, l), map[uint64]bool{}
		}
	}
	s.Set = New(new(Pool), s.store, pagecache.New(cacheBytes))
	s.SetSlots(&graph.ShardDescriptor{First: testSlot, Last: testSlot})
	return s
}

func (s *shard) must(err error) {
	if err != nil {
		s.Fatal(err)
	}
}

func (s *shard) add(l graph.ListKey, neighbor uint64) {
	if s.opened[l] || !s.AddIfAbsent(&l, neighbor) {
		s.opened[l] = true
	} else if s.edges[l][neighbor] {
		s.Fatalf("the filter lacks the edge from %v to %d", l, neighbor)
	}
	if !s.edges[l][neighbor] {
		s.edges[l][neighbor], s.unwritten[l] = true, append(s.unwritten[l], edgelist.Edge{Neighbor: neighbor})
	}
}

func (s *shard) addRandom(n int) {
	for range n {
		s.add(s.lists[s.rng.IntN(len(s.lists))], s.rng.Uint64N(400))
	}
}

type batchSink struct {
	kv.Batch
	list graph.ListKey
}

func (b batchSink) key(id edgelist.PageID) []byte   { return codec.AppendPageKey(nil, b.list, id) }
func (b batchSink) Remove(id edgelist.PageID) error { return b.Delete(b.key(id)) }

func (b batchSink) Put(id edgelist.PageID, _ *edgelist.Page, value []byte) error {
	return b.Set(b.key(id), value)
}

func (b batchSink) Merge(id edgelist.PageID, _ *edgelist.Page, operand []byte) error {
	return b.Batch.Merge(b.key(id), operand)
}

func (s *shard) write() {
	b := s.store.NewBatch()
	defer b.Close()
	for l, edges := range s.unwritten {
		w, err := new(edgelist.Scratch).OpenWriter(&codec.UncachedSource{Key: l, Rows: s.store}, nil)
		s.must(err)
		for _, e := range edges {
			_, err := w.Insert(e)
			s.must(err)
		}
		s.must(w.Flush(batchSink{b, l}))
		if s.opened[l] {
			s.ListWritten(&l, &w.List)
		}
	}
	runtime.Gosched() // A scan may run between ListWritten and the commit.
	s.must(b.Commit(kv.NoSync))
	clear(s.unwritten)
	clear(s.opened)
	edges := 0
	for _, neighbors := range s.edges {
		edges += len(neighbors)
	}
	s.Build(uint64(edges))
}

// settle adds edges until the filter needs no further rebuild.
func (s *shard) settle() {
	for range 10 {
		s.addRandom(10)
		s.write()
		time.Sleep(time.Second)
	}
}

// check fails if the filter lacks a stored edge, and returns its rate of false positives.
func (s *shard) check() float64 {
	const probes = 50
	positives := 0
	for l, neighbors := range s.edges {
		for neighbor := range neighbors {
			if s.Lacks(&l, neighbor) {
				s.Fatalf("the filter lacks the edge from %v to %d", l, neighbor)
			}
		}
		for i := range uint64(probes) {
			if !s.Lacks(&l, 1000+i) {
				positives++
			}
		}
	}
	return float64(positives) / float64(probes*len(s.edges))
}

func TestFilterGrowsWithinItsShare(t *testing.T) {
	testscale.SkipRace(t, "the rates of false positives need a large sample")
	const edges = 24_000 // distinct ones among 28,500 adds
	for _, c := range []struct {
		bitsPerEdge int
		maxRate     float64
	}{{100, 0.04}, {4, 0.25}, {2, 0.5}} {
		clocktest.Run(t, func(t *testing.T) {
			s := newShard(t, edges*c.bitsPerEdge/8*5/2)
			for range 95 { // Scans overlap with these writes.
				s.addRandom(300)
				s.write()
			}
			for _, when := range []string{"growing", "a reset"} {
				s.settle()
				if rate := s.check(); rate > c.maxRate {
					t.Errorf("%d bits per edge after %s: %.3f false positives, want at most %v",
						c.bitsPerEdge, when, rate, c.maxRate)
				}
				if s.cache.Borrow(s.cache.Lendable()) {
					t.Error("the filter has borrowed no memory")
				}
				s.Reset()
			}
			s.Close()
			if !s.cache.Borrow(s.cache.Lendable()) || s.pool.slots.Load() != 0 {
				t.Error("Close did not give back all memory and slots")
			}
		})
	}
}

// Both the edges that are added during a scan and those that are stored before it must reach the filter.
func TestEdgesAddedDuringRebuild(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		s := newShard(t, 1<<20)
		s.settle()
		s.addRandom(3000) // This overfills the filter.
		s.pool.scanning.Lock()
		s.write()
		s.addRandom(500)
		s.pool.scanning.Unlock()
		time.Sleep(time.Second) // The scan misses the unwritten edges.
		s.write()
		if rate := s.check(); rate > 0.1 {
			t.Errorf("%.3f false positives after the rebuild", rate)
		}
	})
}

func TestTreesAndCorruptListsAreAlwaysRead(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		s := newShard(t, 1<<20)
		tree, other := s.lists[0], s.lists[1]
		s.settle()
		s.opened[tree] = true
		for neighbor := range uint64(600) {
			s.add(tree, neighbor)
		}
		for _, when := range []string{"written", "scanned"} {
			s.settle()
			if s.Lacks(&tree, 1000) || !s.Lacks(&other, 1000) {
				t.Errorf("after the tree was %s, the filter treats it like a single page, or is missing", when)
			}
			s.Reset()
		}
		corrupt, b := other, s.store.NewBatch()
		defer b.Close()
		corrupt.Type++
		s.must(b.Set(codec.AppendHeadKey(nil, corrupt), []byte{1}))
		s.must(b.Commit(kv.NoSync))
		s.settle()
		if s.Lacks(&corrupt, 1000) {
			t.Error("a filter is in use although its scan failed")
		}
	})
}
