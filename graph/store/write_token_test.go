package store_test

import (
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/storetest"
)

// A write's token must have the exact position of the destination's slot, even if another node leads it and
// the first delivery fails. A pending entry would cost a round trip, and a higher position would miss the cache.
func TestWriteLearnsThePositionOfItsInverseEdge(t *testing.T) {
	pair := storetest.NewPair(t)
	meta := pair.Nodes[0].Store.Meta()
	def, _ := meta.Schema().EdgeTypeByID(1)
	hasStream := map[uint32]bool{}
	for dst := uint64(1); dst <= 40; dst++ {
		pair.Fail.Store(new(func() error { pair.Fail.Store(nil); return graph.ErrUnreachable }))
		m := graph.Mutation{Op: graph.OpAdd, Type: 1, Src: pair.UserOn(0), Dst: dst, Single: true, ReturnCount: true}
		results, _, err := pair.Nodes[0].Store.Mutate(t.Context(), []graph.Mutation{m}, graph.WaitBoth)
		graphtest.Must(t, err)
		r, slot := results[0], graph.SlotOf(def.InverseList(dst).Vertex)
		graphtest.Must(t, r.Err)
		shard := meta.ShardOf(slot)
		want := pair.Nodes[shard%2].Store.Replicas.LastChange(shard, slot)
		if got := r.Token.Position(slot); got != want || want == 0 || len(r.Token.Pending) > 0 {
			t.Errorf("note %d: position %d and pending %v, want position %d", dst, got, r.Token.Pending, want)
		}
		// The first write to a shard on another node has no stream yet on which to request the count.
		wantCount := shard%2 == 0 || hasStream[shard]
		hasStream[shard] = true
		if wantCount != (r.Count != nil) {
			t.Errorf("note %d on shard %d: unexpected count %v", dst, shard, r.Count)
		} else if wantCount && *r.Count != 1 {
			t.Errorf("note %d on shard %d: got the count %d, want 1", dst, shard, *r.Count)
		}
	}
}
