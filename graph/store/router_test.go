package store_test

import (
	"errors"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
)

func TestDestroyedReplicaIsNotLeader(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	g := w.Store
	replicaID, err := w.Raft.ReplicaOf(0)
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Replicas.DestroyReplica(0, replicaID); err != nil {
		t.Fatal(err)
	}
	_, err = g.Replicas.Lookup(0)
	if !errors.Is(err, kv.ErrNotLeader) {
		t.Fatalf("%v", err)
	}
}

// A replica that has not heard of its leader for longer than the bound answers nothing
// at the cheapest level, whoever asks it: routers ask whom they can reach.
func TestAReplicaThatIsTooOldRefusesCheapReads(t *testing.T) {
	g := store.OpenWithoutRaft(t, 1, nil)
	m := g.Replicas.Get(0).Machine
	graphtest.MustApply(t, m, 1, graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 2, Time: 3}))
	var exists [1]bool
	if _, err := g.HasEdges(t.Context(), graph.ReadOptions{}, 1, []uint64{1}, []uint64{2}, exists[:]); !errors.Is(err, kv.ErrNotLeader) {
		t.Errorf("answered %v, %v", exists, err)
	}
	if _, err := g.HasEdges(t.Context(), graph.ReadOptions{Level: graph.AtLeastAsFresh}, 1, []uint64{1}, []uint64{2}, exists[:]); err != nil || !exists[0] {
		t.Errorf("with a token: %v, %v", exists, err)
	}
}

// A read may have found its replica just before that was closed, as when it is moved away:
// another has the data.
func TestAReadOfAReplicaThatIsClosedIsMadeElsewhere(t *testing.T) {
	g := store.OpenWithoutRaft(t, 1, nil)
	m := g.Replicas.Get(0).Machine
	graphtest.MustApply(t, m, 1, graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 2, Time: 3}))
	m.Close()
	var exists [1]bool
	if _, err := g.HasEdges(t.Context(), graph.ReadOptions{Level: graph.AtLeastAsFresh}, 1, []uint64{1}, []uint64{2}, exists[:]); !graph.CanRetryRead(err) {
		t.Errorf("answered %v, %v", exists, err)
	}
}

// RULES 8: a replica is sent the state of another while it is read: its rows vanish from the view.
// What was not found in it is no answer.
func TestRule8_AReadDuringAnInstallIsMadeElsewhere(t *testing.T) {
	w := storetest.NewNode(t, false, func(c *store.Config) { c.Shards = 1 })
	w.Add(1, 1, 2, 1)
	graphtest.Must(t, w.State.Flush())
	m := w.Store.Replicas.Get(0).Machine
	r, err := w.Store.NewReadTxn(graph.ReadOptions{Level: graph.AtLeastAsFresh}, "")
	graphtest.Must(t, err)
	defer r.Close()
	_, err = store.SlotView(r, t.Context(), graph.SlotOf(graph.Vertex{Type: 1, ID: 1}))
	graphtest.Must(t, err)
	m.BeforeReplace()
	next, err := w.State.Replace(m.Parts())
	graphtest.Must(t, err)
	graphtest.Must(t, next.Commit(nil))
	def, _ := w.Store.Meta().Schema().EdgeTypeByID(1)
	is := make([]bool, 1)
	_, err = store.HasEdges(r, t.Context(), def, []uint64{1}, []uint64{2}, is)
	if !graph.CanRetryRead(err) {
		t.Errorf("answered %v, %v", is, err)
	}
	err = store.ReadFills(r, t.Context(), []graph.FillRequest{{Kind: graph.FillNewest, List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1}, Edges: 10}}, make([]graph.Fill, 1))
	if !graph.CanRetryRead(err) {
		t.Errorf("a cache was answered: %v", err)
	}
}

// Nor are changes told past those that vanished: caches would take them for applied.
func TestRule8_ChangesDuringAnInstallAreReadAnew(t *testing.T) {
	w := storetest.NewNode(t, false, func(c *store.Config) { c.Shards, c.Retention = 1, graph.Retention{Entries: 1000} })
	w.Add(1, 1, 2, 1)
	b, err := w.Store.ChangeBounds(0)
	graphtest.Must(t, err)
	told := 0
	through, err := w.Store.ReadChanges(t.Context(), 0, b.Floor, 100, func(*graph.Change) {
		told++
		w.Store.Replicas.Get(0).Machine.BeforeReplace()
	})
	if told == 0 || through != b.Floor || !graph.CanRetryRead(err) {
		t.Errorf("%d changes, told up to %d: %v", told, through, err)
	}
}
