package store

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/proto/clocktest"
)

// Both destination shards of a batch split before they receive its inverse edges. Their streams are
// acknowledged, but the edges have moved to the streams of the new shards.
func TestWriteFollowsEveryReroutedStream(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		s := OpenWithoutRaft(t, 3, graphtest.Transport(func(to uint32, _ []byte) codec.DeliverResult {
			if to < 3 {
				return codec.DeliverResult{Cursor: 9}
			}
			return codec.DeliverResult{Rejected: "the child is not ready"}
		}))
		after := graph.InitialOwners(5)
		s.Replicas.Get(0).Views.SetRoutes(after)
		o := s.Replicas.Get(0).Outbox
		o.Start(nil)
		w := &mutateCall{writer: s.Writer, schema: s.meta.Schema(), results: make([]graph.MutationResult, 2)}
		def, _ := w.schema.EdgeTypeByID(1)
		for parent, child := range map[uint32]uint32{1: 3, 2: 4} {
			o.Reroute(&codec.Stream{Remote: parent, Last: 9, Reach: 9}, 2)
			o.Reroute(&codec.Stream{Remote: child, Last: 9, Reach: 9}, 2)
			synctest.Wait()
			dst := uint64(1)
			for after.OfSlot(graph.SlotOf(def.InverseList(dst).Vertex)).Shard != child {
				dst++
			}
			w.mutations = append(w.mutations, graph.Mutation{Type: 1, Dst: dst})
			w.inverses = append(w.inverses, inverseEdge{to: parent, pos: 9})
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		w.awaitInverses(ctx)
		for i, r := range w.results {
			if r.Outcome != graph.InversePending {
				t.Errorf("mutation %d was acknowledged without its inverse edge", i)
			}
		}
	})
}
