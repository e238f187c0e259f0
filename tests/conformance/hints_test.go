package conformance

import (
	"context"
	"sync/atomic"

	"github.com/lianadb/liana/graph"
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
	cluster *hintingCluster
	index   uint32
}

func (n hintingNode) hint(edgeType string, src *pb.Vertex) *pb.WriteHint {
	// Each edge type of the test gets another source type, and therefore another seed.
	v := graph.Vertex{Type: graph.VertexType(len(edgeType)), ID: pb.IntID(src.Id)}
	size := graph.NumSlots / n.cluster.shards.Load()
	shard := uint32(graph.SlotOf(v)) / size
	if (n.cluster.firstLeader.Load()+shard)%hintingNodes != n.index {
		n.cluster.forwarded.Add(1)
		return nil
	}
	if size == graph.NumSlots {
		return &pb.WriteHint{LastSlot: size - 1}
	}
	return &pb.WriteHint{FirstSlot: shard * size, LastSlot: (shard+1)*size - 1, Seed: v.Type.HashSeed()}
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

// A client sends each edge write to the leader of its shard, also after shards have split and leaders have moved.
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
				}
				return cluster.forwarded.Swap(0) == 0
			})
		}
	})
}
