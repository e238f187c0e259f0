package conformance

import (
	"context"
	"sync/atomic"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/dictionary"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

const hintingNodes = 3

// A hintingCluster has shards of equal size, whose leaders are consecutive nodes.
type hintingCluster struct {
	shards, firstLeader atomic.Uint32
	forwarded           atomic.Int64 // writes that arrived at another node than their leader
}

type hintingNode struct {
	pb.UnimplementedGraphServer
	pb.UnimplementedCountersServer
	cluster *hintingCluster
	index   uint32
}

var stringIDs = dictionary.New(dictionary.Config{}, nil, nil)

// slotOf returns the slot of a vertex and the seed of its type, which has the number t. Only tags have string IDs.
func slotOf(t graph.VertexType, v *pb.Vertex) (slot uint32, seed uint64) {
	if v.Type == "tag" {
		return uint32(stringIDs.StringID(t, v.Id).Slot()), uint64(t)
	}
	return uint32(graph.SlotOf(graph.Vertex{Type: t, ID: pb.IntID(v.Id)})), t.HashSeed()
}

func (n hintingNode) hint(kind string, src *pb.Vertex) *pb.WriteHint {
	// Each kind of write in the test gets another source type, and therefore another seed.
	slot, seed := slotOf(graph.VertexType(len(kind)), src)
	size := graph.NumSlots / n.cluster.shards.Load()
	shard := slot / size
	if (n.cluster.firstLeader.Load()+shard)%hintingNodes != n.index {
		n.cluster.forwarded.Add(1)
		return nil
	}
	if size == graph.NumSlots {
		return &pb.WriteHint{LastSlot: size - 1}
	}
	first := shard * size
	return &pb.WriteHint{FirstSlot: first, LastSlot: first + size - 1, Seed: seed, StringIds: src.Type == "tag"}
}

func (n hintingNode) AddEdge(_ context.Context, req *pb.AddEdgeRequest) (*pb.AddEdgeResponse, error) {
	return &pb.AddEdgeResponse{Hint: n.hint(req.Edge.Type, req.Edge.Src)}, nil
}

func (n hintingNode) ToggleEdge(_ context.Context, req *pb.ToggleEdgeRequest) (*pb.ToggleEdgeResponse, error) {
	return &pb.ToggleEdgeResponse{Hint: n.hint(req.Edge.Type, req.Edge.Src)}, nil
}

func (n hintingNode) DeleteEdge(_ context.Context, req *pb.DeleteEdgeRequest) (*pb.DeleteEdgeResponse, error) {
	return &pb.DeleteEdgeResponse{Hint: n.hint(req.Type, req.Src)}, nil
}

func (n hintingNode) IncrBy(_ context.Context, req *pb.IncrByRequest) (*pb.IncrByResponse, error) {
	v := req.Increment.Counter.Vertex
	return &pb.IncrByResponse{Hint: n.hint("counter of "+v.Type, v)}, nil
}

// A client sends each edge write and increment to the leader of its shard, also after shards have split and leaders
// have moved.
func testWriteHints(sc *scenario) {
	sc.each(func(a actor) {
		cluster := &hintingCluster{}
		var addrs []string
		for i := range uint32(hintingNodes) {
			addrs = append(addrs, serveFakeNode(a, hintingNode{cluster: cluster, index: i}))
		}
		a = a.connectTo(addrs...)
		ops, edgeTypes := []string{"add", "toggle", "delete"}, []string{"like", "follow"}
		var writes uint64
		for _, layout := range []struct{ shards, firstLeader uint32 }{{1, 0}, {4, 0}, {4, 1}} {
			cluster.shards.Store(layout.shards)
			cluster.firstLeader.Store(layout.firstLeader)
			a.eventually("no write has to be forwarded", func() bool {
				for i := range 48 {
					writes++
					src := "user:" + pb.FormatID(graph.Mix64(writes)) // The IDs use all 64 bits.
					a.call(request{Op: ops[i%len(ops)], Src: src, Type: edgeTypes[i%len(edgeTypes)], Dst: "note:1"})

					tag := "tag:é" + pb.FormatID(writes)
					a.call(request{Op: ops[i%len(ops)], Src: tag, Type: "related", Dst: "note:1"})
					a.call(request{Op: "incr", Vertex: []string{src, tag}[i%2], Metric: "views", Delta: "1"})
				}
				return cluster.forwarded.Swap(0) == 0
			})
		}
	})
}
