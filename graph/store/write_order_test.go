package store_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/shard"
)

// A large write becomes several commands. If one overtook a rejected one, a retry would reverse their order.
func TestCommandsAfterRejectedCommandAreNotProposed(t *testing.T) {
	node := &storetest.Node{T: t, Dir: t.TempDir(), InMemory: true, Limits: shard.Limits{QueueBytes: 800 << 10}}
	node.Config = store.Config{Shards: 1, Timeline: storetest.Timeline, PageKey: graphtest.PageKey}
	node.Open()
	t.Cleanup(node.Close)
	ms := make([]graph.Mutation, 1100) // two full commands, of which only one fits in the queue, and a small one
	for i := range ms {
		ms[i] = graph.Mutation{
			Op: graph.OpAdd, Type: node.EdgeType("like"), Src: 1, Dst: uint64(i + 1), Time: 1,
			Props: bytes.Repeat([]byte("p"), 1000),
		}
	}
	var wait func() []graph.MutationResult
	// No entry is applied during the callback, so the first command stays in the queue.
	graphtest.Must(t, node.Store.Replicas.Get(0).Group().Flush(func() {
		wait = node.Store.StartMutate(t.Context(), ms)
	}))
	results := wait()
	graphtest.Must(t, results[0].Err)
	for _, i := range []int{600, len(ms) - 1} {
		if r := results[i]; r.Outcome != graph.Failed || !errors.Is(r.Err, shard.ErrBusy) {
			t.Errorf("mutation %d: got outcome %v and error %v, want Failed and ErrBusy", i, r.Outcome, r.Err)
		}
	}
}
