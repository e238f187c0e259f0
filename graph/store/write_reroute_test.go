package store

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/state"
)

// Both destination shards of a batch split before they receive its inverse edges. Their streams are
// acknowledged, but the edges have moved to the streams of the new shards.
func TestWriteFollowsEveryReroutedStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := graphtest.NewMachine(t, 0, 3)
		defer m.Close()
		after := graph.InitialOwners(5)
		m.Views().SetRoutes(after)
		w := &write{g: follower(t, m), schema: graph.DefaultSchema(), waits: map[[2]uint32]uint64{}, results: make([]graph.MutationResult, 2)}
		o := startOutbox(t, w.g, func(to uint32) codec.DeliverResult {
			if to < 3 {
				return codec.DeliverResult{Cursor: 9}
			}
			return codec.DeliverResult{Rejected: "the child is not ready"}
		})
		def, _ := w.schema.EdgeTypeByID(1)
		for parent, child := range map[uint32]uint32{1: 3, 2: 4} {
			o.Reroute(&codec.Stream{Peer: parent, Last: 9, Reach: 9}, 2)
			o.Reroute(&codec.Stream{Peer: child, Last: 9, Reach: 9}, 2)
			synctest.Wait()
			dst := uint64(1)
			for after.OfSlot(graph.SlotOf(def.InverseList(dst).Vertex)).Shard != child {
				dst++
			}
			w.ms, w.from, w.to = append(w.ms, graph.Mutation{Type: 1, Dst: dst}), append(w.from, 0), append(w.to, parent)
			w.waits[[2]uint32{0, parent}] = 9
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

// follower is a node of replicas that do not lead: they are put together from machines
// that stand wherever a test left them.
func follower(t *testing.T, machines ...*state.Machine) *Store {
	t.Helper()
	g := &Store{cfg: Config{Shards: len(machines)}}
	for i, m := range machines {
		g.members[i].Store(&member{id: m.Views().Shard(), machine: m, views: m.Views(), outbox: outbox.New(m.Views(), nil)})
	}
	return g
}

// stubPeers responds to each delivery with the result for its destination shard.
type stubPeers func(to uint32) codec.DeliverResult

func (p stubPeers) Send(_ context.Context, to uint32, _ []byte) (outbox.Future, bool, error) {
	return outbox.Completed{Value: p(to)}, false, nil
}
func (stubPeers) ProposeLocal(uint32, []byte) error { return nil }
func (stubPeers) ObserveOwners(graph.Owners)        {}

// startOutbox starts the outbox of shard 0 with the given streams.
func startOutbox(t *testing.T, g *Store, p stubPeers, streams ...*codec.Stream) *outbox.Outbox {
	mb := g.members[0].Load()
	mb.outbox = outbox.New(mb.views, p)
	mb.outbox.Start(0, streams)
	t.Cleanup(mb.outbox.Stop)
	return mb.outbox
}
