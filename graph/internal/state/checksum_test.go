package state_test

import (
	"context"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv/counter"
)

// computeChecksum returns the checksum of m's current view.
func computeChecksum(t testing.TB, m *state.Machine) check.Checksum {
	t.Helper()
	v, err := m.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	sum, err := check.ComputeChecksum(context.Background(), v)
	graphtest.Must(t, err)
	return sum
}

func TestChecksumChangesWithContent(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 1)
	defer m.Close()
	seen := map[uint64]string{}
	expectNewChecksum := func(what string) {
		t.Helper()
		sum := computeChecksum(t, m)
		if old, ok := seen[sum.Hash]; ok {
			t.Errorf("checksum after %s equals the checksum after %s", what, old)
		}
		seen[sum.Hash] = what
	}
	edge := func(op graph.Op, time int64, props []byte) []byte {
		return graphtest.MutateCommand(graph.Mutation{Op: op, Type: 1, Src: 1, Dst: 2, Time: time, Props: props})
	}
	props, err := graph.EncodeProps(map[string]string{"k": "v"})
	graphtest.Must(t, err)
	expectNewChecksum("initialization")
	graphtest.MustApply(t, m, 1, edge(graph.OpAdd, 5, nil))
	expectNewChecksum("adding an edge")
	graphtest.MustApply(t, m, 2, edge(graph.OpUpdate, 6, nil))
	expectNewChecksum("updating the time")
	graphtest.MustApply(t, m, 3, edge(graph.OpUpdate, 6, props))
	expectNewChecksum("setting properties")
	graphtest.MustApply(t, m, 4, edge(graph.OpDelete, 0, nil))
	expectNewChecksum("deleting the edge")
	graphtest.MustApply(t, m, 5,
		graphtest.EditCommand("a", graph.CounterEdit{Counter: graph.CounterRef{Key: "k"}, Kind: counter.Add, Value: 1}))
	expectNewChecksum("incrementing a counter")
	graphtest.MustApply(t, m, 6,
		graphtest.EditCommand("b", graph.CounterEdit{Counter: graph.CounterRef{Key: "k"}, Kind: counter.Add, Value: 0}))
	expectNewChecksum("recording another request ID")
}

// A list has the same checksum in packed form and in tree form.
func TestChecksumIgnoresPageLayout(t *testing.T) {
	packed, tree := graphtest.NewMachine(t, 0, 1), graphtest.NewMachine(t, 0, 1)
	defer packed.Close()
	defer tree.Close()
	tree.Config().Lists.SplitEntries, tree.Config().Lists.MaxChildren, tree.Config().Lists.MaxDeltas = 6, 4, 3
	var checksums []check.Checksum
	for _, m := range []*state.Machine{packed, tree} {
		for i := range int64(200) {
			graphtest.MustApply(t, m, i+1,
				graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: uint64(i + 1), Dst: 2, Time: i}))
		}
		// Adds need not read the list, but an update does. That splits the list if it is too large.
		graphtest.MustApply(t, m, 201,
			graphtest.MutateCommand(graph.Mutation{Op: graph.OpUpdate, Type: 1, Src: 1, Dst: 2, Time: 500}))
		sum := computeChecksum(t, m)
		checksums = append(checksums, sum)
	}
	in := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: 2}, Type: 1, Dir: graph.In}
	v, err := tree.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	if list, err := v.List(in); err != nil || !list.IsTree() {
		t.Fatalf("list is not stored as a tree (error: %v)", err)
	}
	if checksums[0] != checksums[1] {
		t.Errorf("checksums differ: packed %x, tree %x", checksums[0].Hash, checksums[1].Hash)
	}
}
