package state_test

import (
	"encoding/binary"
	"maps"
	"reflect"
	"slices"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
)

// A replica that installs a snapshot discards its own jobs and resumes the jobs and backfills in
// the snapshot.
func TestSnapshotTransfersJobs(t *testing.T) {
	s := newJobCluster(t, 1)
	m := s.machines[0]
	for note := uint64(1); note <= 9; note++ {
		s.mutateEdge(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: 1, Dst: note, Time: 1}, true)
		s.mutateEdge(graph.Mutation{Op: graph.OpAdd, Type: 2, Src: 2, Dst: note, Time: 1}, true)
	}
	next := *graphtest.WithFavorites(t)
	next.Version = 3
	s.apply(m, true, codec.EncodeInit(&next, 1))
	s.stepBackfill(m, true, 3, 100)
	s.markVertex(graph.VertexHide, graph.Vertex{Type: 1, ID: 2}, true)
	s.stepJob(m, 0, 4, true)
	s.markVertex(graph.VertexDelete, graph.Vertex{Type: 2, ID: 5}, true)

	to, err := state.Open(state.Config{Store: kvtest.NewMem(graph.Merger()), Lists: edgelist.DefaultOptions()},
		pagecache.New(1<<20))
	graphtest.Must(t, err)
	defer to.Close()
	_, err = graphtest.ApplyCommands(to, 0, codec.EncodeInit(graph.DefaultSchema(), 1))
	graphtest.Must(t, err)
	_, err = graphtest.ApplyCommands(to, 1,
		codec.EncodeMarks(codec.MarkCommand{Op: graph.VertexHide, Vertex: graph.Vertex{Type: 1, ID: 99}}))
	graphtest.Must(t, err)
	graphtest.Commit(t, to)
	replaceStore(t, to.Config().Store, s.store)
	graphtest.Must(t, to.Restore())
	graphtest.Must(t, to.RenewView())
	if !maps.Equal(to.Marks(), m.Marks()) || len(to.Applied().Jobs) != 2 ||
		!slices.Equal(to.Applied().Backfills, m.Applied().Backfills) || len(to.Applied().Backfills) != 1 {
		t.Fatalf("got marks %+v and backfills %+v, want %+v and %+v",
			to.Marks(), to.Applied().Backfills, m.Marks(), m.Applied().Backfills)
	}
	s.machines[0] = to
	m.Close()
	s.store = to.Config().Store
	for s.stepBackfill(to, true, 3, 100) {
	}
	s.finishJobs()
	for _, c := range []struct {
		l    graph.ListKey
		want uint64
	}{
		{graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 2}, Type: 2, Dir: graph.Out}, 0},
		{graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 2}, Type: 2, Dir: graph.HiddenOut}, 8},
		{graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 4, Dir: graph.Out}, 8},
		{graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: 5}, Type: 4, Dir: graph.In}, 0},
	} {
		if got := s.countEdges(c.l); got != c.want {
			t.Errorf("list %v has %d edges, want %d", c.l, got, c.want)
		}
	}
	if got := s.counterValue(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 1}, Metric: 2}); got != 0 {
		t.Errorf("favorites_received = %d, want 0 because all favorites are from a hidden user", got)
	}
}

// replaceStore replaces all rows of one store with the rows of another.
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

// A new replica does not know its slots yet. It must accept all spans of an incoming snapshot,
// including the vertex data.
func TestNewReplicaAcceptsWholeSnapshot(t *testing.T) {
	full := graphtest.NewMachine(t, 1, 2)
	defer full.Close()
	fresh, err := state.Open(state.Config{ID: 1, Store: kvtest.NewMem(graph.Merger())}, pagecache.New(1<<20))
	graphtest.Must(t, err)
	defer fresh.Close()
	if got, err := fresh.PartsToReplace(full.Parts()); err != nil || !reflect.DeepEqual(got, full.Parts()) {
		t.Errorf("PartsToReplace = %x, %v; want %x", got, err, full.Parts())
	}
}

// A snapshot must not overwrite the rows of another replica on the same node. This could happen if
// the child's snapshot arrives before the local parent has applied the split, or if a pre-split
// snapshot of the parent arrives when the child already exists.
func TestSnapshotOverlappingAnotherReplicaIsRejected(t *testing.T) {
	s := newTestCluster(t, 1)
	s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 1),
		graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 1)), true)
	old := s.machines[0].Parts()
	s.split(0, 1, graphtest.HalfSlot)
	parent, child := s.machines[0], s.machines[1]
	whole := graph.ShardDescriptor{First: 0, Last: graph.NumSlots - 1, Shard: 0}
	withReplicas := func(m *state.Machine, others ...graph.ShardDescriptor) *state.Machine {
		m.Config().OtherReplicas = func(uint32) []graph.ShardDescriptor { return others }
		return m
	}
	if got, err := withReplicas(child, whole).PartsToReplace(child.Parts()); err == nil {
		t.Errorf("child's snapshot replaces %v, want an error because the local parent has not split", got)
	}
	if got, err := withReplicas(parent, *child.Applied().Descriptor).PartsToReplace(old); err == nil {
		t.Errorf("pre-split snapshot replaces %v, want an error because it overlaps the child", got)
	}
	got, err := withReplicas(parent, *child.Applied().Descriptor).PartsToReplace(parent.Parts())
	graphtest.Must(t, err)
	if first, end, _ := slotsOf(got.Data); first != 0 || end != int(graphtest.HalfSlot) {
		t.Errorf("parent's snapshot replaces slots [%d, %d), want the lower half", first, end)
	}
	// If the parent replica has not applied the split, the snapshot replaces all its slots but a local child's.
	lagging := graphtest.OpenInitialized(t, newTestCluster(t, 1).store, 0, 1)
	defer lagging.Close()
	for _, tc := range []struct {
		others []graph.ShardDescriptor
		end    int
	}{{nil, graph.NumSlots}, {[]graph.ShardDescriptor{*child.Applied().Descriptor}, int(graphtest.HalfSlot)}} {
		got, err = withReplicas(lagging, tc.others...).PartsToReplace(parent.Parts())
		graphtest.Must(t, err)
		if first, end, _ := slotsOf(got.Data); first != 0 || end != tc.end {
			t.Errorf("with other replicas %v: snapshot replaces slots %d to %d, want 0 to %d",
				tc.others, first, end-1, tc.end-1)
		}
	}
}

// slotsOf returns the half-open slot range of a data span.
func slotsOf(s kv.Span) (first, end int, ok bool) {
	return int(binary.BigEndian.Uint16(s.Lower)), int(binary.BigEndian.Uint16(s.Upper)), len(s.Lower) == 2
}
