package state_test

import (
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/expiry"
)

// meteredStore counts the work of a state machine. It ignores snapshots, which only readers use.
type meteredStore struct {
	kv.Store
	steps        int // calls of Next and SeekGE
	writtenBytes int
}

type meteredIterator struct {
	kv.Iterator
	store *meteredStore
}

type meteredBatch struct {
	kv.Batch
	store *meteredStore
}

func (s *meteredStore) NewIter(span kv.Span) (kv.Iterator, error) {
	it, err := s.Store.NewIter(span)
	return meteredIterator{it, s}, err
}

func (s *meteredStore) NewBatch() kv.Batch { return meteredBatch{s.Store.NewBatch(), s} }

func (it meteredIterator) Next() bool {
	it.store.steps++
	return it.Iterator.Next()
}

func (it meteredIterator) SeekGE(key []byte) bool {
	it.store.steps++
	return it.Iterator.SeekGE(key)
}

func (b meteredBatch) Set(key, value []byte) error {
	b.store.writtenBytes += len(key) + len(value)
	return b.Batch.Set(key, value)
}

// meter restarts shard 0 on a meteredStore.
func (tc *testCluster) meter() *meteredStore {
	store := &meteredStore{Store: tc.store}
	tc.store = store
	tc.restart(0)
	tc.store = store.Store
	store.steps = 0
	return store
}

func (s *meteredStore) wantSteps(t *testing.T, limit int) {
	t.Helper()
	if s.steps > limit {
		t.Fatalf("the state machine visited %d rows, want at most %d", s.steps, limit)
	}
}

func TestAbortOfLoadVisitsFewRowsPerEntry(t *testing.T) {
	const stepRows = 20
	s := newTestCluster(t, 1)
	for i := range uint64(100) {
		s.mutate(graph.Mutation{Op: graph.OpAdd, Type: 2, Src: i, Dst: i, Time: 1}, false)
	}
	s.loadLikes(300) // Three slots have a tree and 100 expiry entries each.
	s.loadStep(codec.UploadOpAbort, graph.UploadPart{})
	first := s.nextDiscard(0, stepRows).Encode()
	for s.machines[0].Applied().Load.Phase < graph.UploadAborted {
		store := s.meter()
		step := s.nextDiscard(0, stepRows).Encode()
		s.apply(s.machines[0], true, step, step, first)
		store.wantSteps(t, stepRows)
	}
	s.loadStep(codec.UploadOpRelease, graph.UploadPart{})
	s.verify()

	// A late step must not delete the edges that were added since.
	s.mutate(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 1, Time: 1}, true)
	s.apply(s.machines[0], true, first)
	s.verify()
}

func TestExpiryDoesNotVisitEdgesOfRunningLoad(t *testing.T) {
	const loaded = 300
	s := newTestCluster(t, 1)
	s.wantOutcome(graph.Changed, graph.Mutation{Op: graph.OpAdd, Type: 2, Time: 1, Props: expiring(3 * expiryStep)})
	s.loadLikes(loaded)
	s.clockOffset = 3 * expiryStep
	store := s.meter()
	s.sweep()
	store.wantSteps(t, 1)
	s.wantCounts("queue entries", []int{len(s.queuedEdges())}, loaded)
}

// A backlog of one type must not starve the others.
func TestOldestEdgeOfAnyTypeExpiresFirst(t *testing.T) {
	s := newTestCluster(t, 1)
	s.mutateFully(s.machines[0], graph.Changed, generate(300, func(note uint64) graph.Mutation {
		return expiringLike(1, note, 2*expiryStep)
	})...)
	s.wantOutcome(graph.Changed, graph.Mutation{Op: graph.OpAdd, Type: 2, Time: 1, Props: expiring(expiryStep)})
	s.restart(0)
	s.clockOffset = 2 * expiryStep
	s.apply(s.machines[0], true, []byte{codec.CmdExpire})
	byType := make([]int, 2)
	for _, x := range s.queuedEdges() {
		byType[x.List.Type-1]++
	}
	s.wantCounts("remaining edges by type", byType, 45, 0)
}

// The prefix of the queue of type 255 ends in 0xff.
func TestQueuesOfAdjacentTypesAreSeparate(t *testing.T) {
	s := newTestCluster(t, 1)
	own := s.machines[0].Applied().Descriptor
	for _, typ := range []graph.EdgeType{254, 255, 256} {
		entry := codec.EdgeExpiry{Time: 1, List: graph.ListKey{Type: typ}}
		graphtest.Must(t, s.store.Ingest([]kv.Row{{Key: entry.Key()}}))
	}
	types, err := codec.ExpiringTypes(s.store, own)
	graphtest.Must(t, err)
	var removed []int
	for _, typ := range types {
		q, err := expiry.Open(codec.EdgeExpiryKeys(own, typ), s.store, func(uint16, int64, []byte) error { return nil })
		graphtest.Must(t, err)
		n, err := q.Sweep(1, 10)
		graphtest.Must(t, err)
		removed = append(removed, n)
	}
	s.wantCounts("entries by type", removed, 1, 1, 1)
}

func TestClearingListVisitsNoPages(t *testing.T) {
	s := newTestCluster(t, 1)
	s.smallPages = true
	store := s.meter()
	m, list := s.machines[0], graphtest.LikesOfNote(1)
	var edges []graph.EdgeName
	for user := range uint64(100) {
		s.mutate(expiringLike(user, 1, expiryStep), true) // An add with attributes caches the pages.
		edges = append(edges, graph.EdgeName{Type: 1, Src: 99 - user, Dst: 1})
	}
	store.steps = 0
	s.apply(m, true, codec.EncodeClearList(list))
	store.wantSteps(t, 0)

	// The repair has the opposite order, so it reuses the numbers of cached pages for other edges.
	for i := range edges {
		cached, err := s.view(list).List(list)
		graphtest.Must(t, err)
		for j, e := range edges {
			if _, found, err := cached.Get(e.Src); err != nil || found != (j < i) {
				t.Fatalf("after %d repairs, Get(%d) = %v, %v", i, e.Src, found, err)
			}
		}
		s.apply(m, true, codec.EncodeRepairInverse(edges[i:i+1]))
	}
	s.verify()
}

// Back pressure limits the undelivered records of a stream, and thereby the cost of a split to its sender.
func TestRedirectVisitsOnlyUndeliveredRows(t *testing.T) {
	const delivered, undelivered = 100, 5
	s := newTestCluster(t, 2)
	user, _ := graphtest.CrossShardPair()
	addLikes := func(first, n int) {
		for i := range n {
			note := graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, first+i)
			s.mutate(s.like(graph.OpAdd, user, note), true)
		}
	}
	addLikes(1, delivered)
	s.drain()
	s.apply(s.machines[0], true, trimCommand(1, s.machines[0].Stream(1).Last))
	addLikes(1+delivered, undelivered)
	s.split(1, 2, graphtest.ThreeQuarterSlot)
	store := s.meter()
	s.updateOwners(0)
	store.wantSteps(t, undelivered)
	s.drain()
	s.verify()
}

func TestWriteDoesNotRewriteOtherFanOuts(t *testing.T) {
	const notes = 300
	s := newTestCluster(t, 1)
	s.stepOwners = 1
	published := s.edgeType("published")
	for note := range uint64(notes) {
		for user, typ := range []graph.EdgeType{published, published, 1} {
			s.mutate(graph.Mutation{Op: graph.OpAdd, Type: typ, Src: uint64(user), Dst: note, Time: 1}, false)
		}
	}
	store := s.meter()
	s.mutate(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 9, Dst: 0, Time: 1}, true)
	if store.writtenBytes > 500 {
		t.Errorf("one like wrote %d bytes", store.writtenBytes)
	}
	s.split(0, 1, graphtest.HalfSlot)
	pending := len(s.machines[0].Applied().FanOuts) + len(s.machines[1].Applied().FanOuts)
	s.wantCounts("fan-outs after a split", []int{pending}, notes)
	s.verify()
}
