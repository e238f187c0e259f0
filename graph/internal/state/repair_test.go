package state_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// If an inverse edge disagrees with its forward edge, the next record for that edge repairs it. The
// shard reports the mismatch and keeps running.
func TestMismatchedInverseEdgeIsRepaired(t *testing.T) {
	src, dst := graphtest.CrossShardPair()
	props, err := graph.EncodeProps(map[string]string{"k": strings.Repeat("v", edgelist.MaxTailProps)})
	graphtest.Must(t, err)
	add, del := graph.Mutation{
		Op: graph.OpAdd, Type: 1, Src: src, Dst: dst, Time: 5,
	}, graph.Mutation{Op: graph.OpDelete, Type: 1, Src: src, Dst: dst}
	// Adding an edge with large properties always reads the inverse list, so the mismatch is detected.
	update := graph.Mutation{Op: graph.OpUpdate, Type: 1, Src: src, Dst: dst, Time: 9, Props: props}
	in := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In}
	for name, c := range map[string]struct {
		before      []graph.Mutation // applied to both shards first
		loseInverse bool             // true drops the inverse list; false drops the forward list
		next        graph.Mutation
		want        string
	}{
		"update with missing inverse": {[]graph.Mutation{add}, true, update, "[9]"},
		"delete with missing inverse": {[]graph.Mutation{add}, true, del, "[]"},
		"add with orphaned inverse":   {[]graph.Mutation{add}, false, withOp(update, graph.OpAdd), "[9]"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestCluster(t, 2)
			for _, mu := range c.before {
				s.apply(s.machines[0], true, graphtest.MutateCommand(mu))
			}
			s.receiveAll(0, 1)
			lost := in
			if !c.loseInverse {
				lost = graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: src}, Type: 1, Dir: graph.Out}
			}
			b := s.store.NewBatch()
			graphtest.Must(t, b.Delete(codec.AppendHeadKey(nil, lost)))
			graphtest.Must(t, b.Commit(kv.NoSync))
			graphtest.Must(t, b.Close())
			var mismatches []string
			for id := range uint32(2) {
				s.restart(id)
				s.machines[id].Config().OnMismatch = func(err error) { mismatches = append(mismatches, err.Error()) }
			}
			s.apply(s.machines[0], true, graphtest.MutateCommand(c.next))
			s.receiveAll(0, 1)
			v, err := s.machines[1].Views().Acquire()
			graphtest.Must(t, err)
			defer v.Release()
			list, err := v.List(in)
			graphtest.Must(t, err)
			times := []int64{}
			graphtest.Must(t, view.ForEachEdge(context.Background(), list,
				func(e *edgelist.Edge) error { times = append(times, e.Time); return nil }))
			if got := fmt.Sprint(times); got != c.want {
				t.Errorf("edge times in the inverse list = %s, want %s", got, c.want)
			}
			if len(mismatches) != 1 || !strings.Contains(mismatches[0], fmt.Sprint("edge to neighbor ", src)) {
				t.Errorf("reported errors = %q, want one inverse list mismatch", mismatches)
			}
		})
	}
}

func withOp(mu graph.Mutation, op graph.Op) graph.Mutation {
	mu.Op = op
	return mu
}

// Adjustments are deduplicated by ID.
func TestAdjustmentsAreIdempotent(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 1)
	defer m.Close()
	author := graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 9}, Metric: 1}
	a := codec.Adjustment{ID: "repair:1", Counter: author, Delta: 3}
	other := codec.Adjustment{ID: "repair:2", Counter: author, Delta: -1}
	graphtest.MustApply(t, m, 1, a.Encode(), a.Encode(), other.Encode())
	graphtest.MustApply(t, m, 2, a.Encode())
	got, err := m.Counters().Get(codec.CounterRowRef(&author), 2)
	graphtest.Must(t, err)
	if got.Value != 2 {
		t.Errorf("counter = %d, want 2", got.Value)
	}
	totals := codec.Adjustment{ID: "repair:1", Type: 1, TotalDeltas: [4]int64{5, 0, 1, 0}}
	graphtest.MustApply(t, m, 3, totals.Encode(), totals.Encode())
	if got := m.Applied().Totals.Of(1).Edges; got != [4]uint64{5, 0, 1, 0} {
		t.Errorf("totals = %v, want [5 0 1 0]", got)
	}
}

// duplicateAddDeliveries returns two deliveries that add the same edge, as if the source shard had
// lost the edge between them.
func duplicateAddDeliveries(l graph.ListKey, src uint64) (ds []codec.Delivery) {
	for i, rec := range []codec.Record{{Position: 5, Time: 7}, {Position: 6, Time: 9}} {
		rec.Kind, rec.List, rec.Neighbor = codec.RecAdd, l, src
		w := codec.RowWriter{}
		w.Add(&rec)
		ds = append(ds, codec.Delivery{
			From: 0, SchemaVersion: 1, After: graph.Position(uint64(i) * 5), Rows: [][]byte{w.Buf},
		})
	}
	return ds
}

// Two adds of the same inverse edge in one batch must not make the write fail.
func TestDuplicateAddInOneBatch(t *testing.T) {
	src, dst := graphtest.CrossShardPair()
	m := graphtest.NewMachine(t, 1, 2)
	defer m.Close()
	for i, d := range duplicateAddDeliveries(graph.ListKey{
		Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In,
	}, src) {
		_, err := graphtest.ApplyCommands(m, int64(i+2), d.Encode())
		graphtest.Must(t, err)
	}
	graphtest.Commit(t, m)
}

// Only a replica whose readers have cached the list detects a duplicate add. It must still reach the
// same state as a replica that adds the edge blindly.
func TestReplicasAgreeAfterMismatch(t *testing.T) {
	src, dst := graphtest.CrossShardPair()
	list := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In}
	var checksums []check.Checksum
	for _, warm := range []bool{true, false} {
		m := graphtest.NewMachine(t, 1, 2)
		defer m.Close()
		for i, d := range duplicateAddDeliveries(list, src) {
			if !warm {
				m.Views().Invalidate()
			}
			graphtest.MustApply(t, m, int64(i+2), d.Encode())
			if warm {
				graphtest.Commit(t, m)
				_, err := m.Views().Peek().List(list)
				graphtest.Must(t, err)
			}
		}
		if got := m.Views().Mismatches.Load() > 0; got != warm {
			t.Errorf("warm cache = %v, mismatch detected = %v; want them to be equal", warm, got)
		}
		checksums = append(checksums, computeChecksum(t, m))
	}
	if checksums[0].Hash != checksums[1].Hash {
		t.Error("replica checksums differ")
	}
}

// A list that is cached only because a write has read it is not worth keeping in the cache.
func TestAddIsBlindUnlessReadersUseTheList(t *testing.T) {
	src, dst := graphtest.CrossShardPair()
	list := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In}
	for _, read := range []bool{false, true} {
		m := graphtest.NewMachine(t, 1, 2)
		defer m.Close()
		_, err := m.CountList(list)
		graphtest.Must(t, err)
		graphtest.Commit(t, m)
		if read {
			_, err := m.Views().Peek().List(list)
			graphtest.Must(t, err)
		}
		_, err = graphtest.ApplyCommands(m, 2, duplicateAddDeliveries(list, src)[0].Encode())
		graphtest.Must(t, err)
		if blind := m.HasBlindAdds(list); blind == read {
			t.Errorf("read = %v, blind add = %v; want them to differ", read, blind)
		}
	}
}

// A corrupt hidden inverse list must not stop a shard that has only one replica.
func TestCorruptHiddenInverseListIsTolerated(t *testing.T) {
	_, dst := graphtest.CrossShardPair()
	in := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In}
	m := graphtest.NewMachine(t, 1, 2)
	m.Close()
	cfg := *m.Config()
	cfg.OnCorrupt = func(error) bool { return false } // There is no other replica.
	m, err := state.Open(cfg, pagecache.New(1<<20))
	graphtest.Must(t, err)
	defer m.Close()
	after := graph.Position(0)
	deliver := func(recs ...codec.Record) {
		w := codec.RowWriter{}
		for i := range recs {
			w.Add(&recs[i])
		}
		d := codec.Delivery{From: 0, SchemaVersion: 1, After: after, Rows: [][]byte{w.Buf}}
		after = w.Position
		graphtest.MustApply(t, m, int64(after+2), d.Encode())
	}
	var recs []codec.Record
	for i := range uint64(600) { // These are enough edges to make the list a tree.
		r := codec.Record{
			Kind: codec.RecAdd, List: in, Neighbor: i + 1, Time: int64(i + 1), Position: graph.Position(2*i + 1),
		}
		h := r
		h.Kind, h.Position, h.Bits = codec.RecHide, r.Position+1, byte(codec.HiddenBySource)
		recs = append(recs, r, h)
	}
	deliver(recs...)
	b := m.Config().Store.NewBatch()
	it, err := m.Config().Store.NewIter(codec.ListSpan(in.WithDir(graph.HiddenIn)))
	graphtest.Must(t, err)
	for ok := it.First(); ok; ok = it.Next() {
		if p := it.Key()[codec.HeadSize:]; len(p) > 0 && edgelist.Order(p[0]) == edgelist.ByTime {
			graphtest.Must(t, b.Delete(it.Key()))
		}
	}
	graphtest.Must(t, errors.Join(it.Close(), b.Commit(kv.NoSync), b.Close()))
	m.Views().Invalidate()
	deliver(codec.Record{Kind: codec.RecDeleteHidden, List: in, Neighbor: 1, Time: 1, Position: after + 1})
}
