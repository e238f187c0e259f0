package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/shard"
)

// A large write becomes several commands. If one overtook a rejected one, a retry would reverse their order.
func TestCommandsAfterRejectedCommandAreNotProposed(t *testing.T) {
	node := &storetest.Node{T: t, Dir: t.TempDir(), InMemory: true, Limits: shard.Limits{QueueBytes: 800 << 10}}
	node.Config = store.Config{Shards: 1, PageKey: graphtest.PageKey}
	node.Open()
	t.Cleanup(node.Close)
	ms := make([]graph.Mutation, 1100) // two full commands and a small one
	for i := range ms {
		ms[i] = graph.Mutation{
			Op: graph.OpAdd, Type: node.EdgeType("like"), Src: 1, Dst: uint64(i + 1), Time: 1,
			Props: bytes.Repeat([]byte("p"), 1000),
		}
	}
	group := node.Store.Replicas.Get(0).Group()
	wait := node.Store.StartMutate(t.Context(), ms)
	poll.Until(t, "the first command", func() bool { return node.Has(ms[0].Type, 1, 1) })
	var results []graph.MutationResult
	// No entry is applied during the callback, so another write leaves room only for the small command.
	graphtest.Must(t, group.Flush(func() {
		_, err := group.ProposeAsync(graphtest.MutateCommand(ms[:500]...), shard.System)
		graphtest.Must(t, err)
		results = wait()
	}))
	graphtest.Must(t, results[0].Err)
	for _, i := range []int{600, len(ms) - 1} {
		if r := results[i]; r.Outcome != graph.Failed || !errors.Is(r.Err, shard.ErrBusy) {
			t.Errorf("mutation %d: got outcome %v and error %v, want Failed and ErrBusy", i, r.Outcome, r.Err)
		}
	}
}

// Together, the writes need several times the work budget of a log entry. None has an ID that would hide a repetition.
func TestPostponedWritesApplyOnceAndInOrder(t *testing.T) {
	schema, err := graph.ParseSchema(
		[]byte("{vertices: [{name: user}], edges: [{name: tag, from: user, to: user, labels: many}]}"))
	graphtest.Must(t, err)
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Schema, c.Shards = schema, 1 })
	var labels []string
	for i := range graph.MaxLabels {
		labels = append(labels, fmt.Sprintf("%x", i))
	}
	ms := make([]graph.Mutation, 3001)
	for i := range ms {
		ms[i] = graph.Mutation{Op: graph.OpDelete, Type: node.EdgeType("tag"), Src: 1, Dst: 2}
		if i%2 == 0 {
			ms[i].Op = graph.OpAdd
			ms[i].Props = edgelist.Attributes{Labels: labels}.Encode()
		}
	}
	const writers, increments = 8, graph.MaxBatch
	ref := graph.CounterRef{Key: "k"}
	var wg sync.WaitGroup
	// The commands pile up during the callback, and then share entries.
	graphtest.Must(t, node.Store.Replicas.Get(0).Group().Flush(func() {
		for range writers {
			edits := make([]graph.CounterEdit, increments)
			for i := range edits {
				edits[i] = graph.CounterEdit{Counter: ref, Kind: counter.Add, Value: 1}
			}
			wait := node.Store.StartCommand(t.Context(), 0, graphtest.EditCommand("", edits...))
			wg.Go(func() {
				if err := wait(); err != nil {
					t.Error(err)
				}
			})
		}
	}))
	for i, r := range node.Mutate(ms...) {
		if r.Outcome != graph.Changed || r.Created != (i%2 == 0) {
			t.Errorf("mutation %d returned %+v", i, r)
			break
		}
	}
	wg.Wait()
	if got := node.Counter(ref); got != writers*increments {
		t.Errorf("the counter is %d, want %d", got, writers*increments)
	}
	node.Check()
}
