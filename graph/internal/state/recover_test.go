package state_test

import (
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv/kvtest"
)

// A skip command takes effect only in a recovered shard. It must start at the current cursor and
// move it forward.
func TestSkipRequiresRecovery(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 2)
	defer m.Close()
	k := codec.Skip{From: 1, Cursor: 0, To: 9}
	res, err := graphtest.ApplyCommands(m, 1, k.Encode())
	graphtest.Must(t, err)
	if got := res[0].(codec.DeliverResult).Cursor; got != 0 {
		t.Errorf("cursor before recovery = %d, want 0", got)
	}
	res, err = graphtest.ApplyCommands(m, 2, codec.EncodeRecover(0), k.Encode(), k.Encode())
	graphtest.Must(t, err)
	if got := res[2].(codec.DeliverResult).Cursor; got != 9 {
		t.Errorf("cursor after recovery = %d, want 9", got)
	}
	res, err = graphtest.ApplyCommands(m, 3, codec.Skip{From: 1, Cursor: 0, To: 20}.Encode(),
		codec.Skip{From: 1, Cursor: 9, To: 4}.Encode())
	graphtest.Must(t, err)
	if got := res[1].(codec.DeliverResult).Cursor; got != 9 {
		t.Errorf("cursor after stale skips = %d, want 9", got)
	}
}

// Jobs must finish even if a recovered shard has lost records that a receiver has already applied.
func TestJobsFinishAfterRecovery(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.CrossShardPair()
	s.mutateEdge(s.like(graph.OpAdd, x, n), true)
	s.drain()
	in := s.machines[1].Stream(0)
	s.machines[1].SetCursor(0, in.Cursor+5) // Simulate five records that the sender has lost.
	s.acked[[2]uint32{0, 1}] = in.Cursor
	s.apply(s.machines[0], true, codec.EncodeRecover(0))
	localNote := graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 1)
	s.mutateEdge(s.like(graph.OpAdd, x, localNote), true)
	s.markVertex(graph.VertexHide, graph.Vertex{Type: 2, ID: localNote}, true)
	s.repairAll(nil)
	s.finishJobs()
}

// The log of the surviving replica may end before the init command.
func TestRecoverUninitializedShard(t *testing.T) {
	m, err := state.Open(state.Config{Store: kvtest.NewMem(graph.Merger()), Lists: edgelist.DefaultOptions()},
		pagecache.New(1<<20))
	graphtest.Must(t, err)
	defer m.Close()
	_, err = graphtest.ApplyCommands(m, 1, codec.EncodeRecover(0),
		codec.EncodeSetOwners([]graph.ShardDescriptor{{Last: graph.NumSlots - 1}}))
	graphtest.Must(t, err)
	_, err = graphtest.ApplyCommands(m, 2, codec.EncodeInit(graph.DefaultSchema(), 1))
	graphtest.Must(t, err)
	if !m.Owns(0) {
		t.Error("shard does not own slot 0 after recovery and init")
	}
}
