package state_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
)

// A replica that is sent the state of another goes on with its jobs: marks, places and
// backfills are as they are there, and what it had before is gone.
func TestAStateTransferTakesJobsAlong(t *testing.T) {
	s := newLots(t, 1)
	m := s.machines[0]
	for note := uint64(1); note <= 9; note++ {
		s.put(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: 1, Dst: note, Time: 1}, true)
		s.put(graph.Mutation{Op: graph.OpAdd, Type: 2, Src: 2, Dst: note, Time: 1}, true)
	}
	next := *graphtest.WithFavorites(t)
	next.Version = 3
	s.apply(m, true, codec.EncodeInit(77, &next, 1))
	s.step(m, true, 3, 100)
	s.ask(graph.VertexHide, graph.Vertex{Type: 1, ID: 2}, true)
	s.stepJob(m, 0, 4, true)
	s.ask(graph.VertexDelete, graph.Vertex{Type: 2, ID: 5}, true)

	to, err := state.Open(state.Config{Store: kv.NewMem(graph.Merger()), Lists: edgelist.DefaultOptions()}, pagecache.New(1<<20))
	graphtest.Must(t, err)
	defer to.Close()
	_, err = graphtest.ApplyCommands(to, 0, codec.EncodeInit(77, graph.DefaultSchema(), 1))
	graphtest.Must(t, err)
	_, err = graphtest.ApplyCommands(to, 1, codec.MarkCommand{Op: graph.VertexHide, Vertex: graph.Vertex{Type: 1, ID: 99}}.Encode())
	graphtest.Must(t, err)
	graphtest.Commit(t, to)
	replaceStore(t, to.Config().Store, s.store)
	graphtest.Must(t, to.Restore())
	graphtest.Must(t, to.RenewView())
	if !maps.Equal(to.Marks(), m.Marks()) || len(to.Applied().Jobs) != 2 || !slices.Equal(to.Applied().Backfills, m.Applied().Backfills) || len(to.Applied().Backfills) != 1 {
		t.Fatalf("marks %+v, backfills %+v; want %+v, %+v", to.Marks(), to.Applied().Backfills, m.Marks(), m.Applied().Backfills)
	}
	s.machines[0] = to
	m.Close()
	s.store = to.Config().Store
	for s.step(to, true, 3, 100) {
	}
	s.finish()
	for _, c := range []struct {
		l    graph.ListKey
		want uint64
	}{
		{graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 2}, Type: 2, Dir: graph.Out}, 0}, {graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 2}, Type: 2, Dir: graph.HiddenOut}, 8}, {graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 4, Dir: graph.Out}, 8}, {graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: 5}, Type: 4, Dir: graph.In}, 0},
	} {
		if got := s.count(c.l); got != c.want {
			t.Errorf("list %v: %d edges, want %d", c.l, got, c.want)
		}
	}
	if got := s.value(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 1}, Metric: 2}); got != 0 {
		t.Errorf("%d favourites of notes whose only fan is hidden", got)
	}
}

// replaceStore makes a store hold what another does.
func replaceStore(t *testing.T, to, from kv.Store) {
	t.Helper()
	b := to.NewBatch()
	defer b.Close()
	graphtest.Must(t, b.DeleteRange(kv.Span{Lower: []byte{0}, Upper: []byte{0xff, 0xff, 0xff}}))
	it, err := from.NewIter(kv.Span{})
	graphtest.Must(t, err)
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.Value()
		graphtest.Must(t, err)
		graphtest.Must(t, b.Set(it.Key(), v))
	}
	graphtest.Must(t, it.Error())
	graphtest.Must(t, b.Commit(kv.NoSync))
}
