package conformance

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/proto/callmux"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// An announcingNode serves one half of the slots or none, and counts the reads of other slots.
type announcingNode struct {
	pb.UnimplementedGraphServer
	mux       *callmux.Server
	half      atomic.Int32 // 0 or 1, or noHalf
	misrouted *atomic.Int64
}

const (
	noHalf    = -1
	halfSlots = graph.NumSlots / 2
	// routedType is the number of both vertex types.
	routedType = graph.VertexType(3)
)

func (n *announcingNode) serve(half int32) {
	a := &pb.Announcement{VertexTypes: []*pb.VertexTypeHash{
		{Name: "user", Seed: routedType.HashSeed()}, {Name: "tag", Seed: uint64(routedType), StringIds: true},
	}}
	if half != noHalf {
		a.Slots = []*pb.SlotRange{{First: uint32(half) * halfSlots, Last: uint32(half+1)*halfSlots - 1}}
	}
	n.half.Store(half)
	n.mux.Announce(a)
}

func (n *announcingNode) HasEdge(_ context.Context, req *pb.HasEdgeRequest) (*pb.HasEdgeResponse, error) {
	if slot, _ := slotOf(routedType, req.Src); int32(slot/halfSlots) != n.half.Load() {
		n.misrouted.Add(1)
	}
	return &pb.HasEdgeResponse{Exists: true}, nil
}

// The Go and Java clients send each read to a node that announces its slot, also after the slots have moved. The
// other clients ignore announcements.
func testReadRouting(sc *scenario) {
	sc.each(func(a actor) {
		var misrouted atomic.Int64
		var nodes []*announcingNode
		var addrs []string
		for range 4 {
			n := &announcingNode{misrouted: &misrouted}
			addr, mux := serveAnnouncingNode(a, n)
			n.mux = mux
			nodes, addrs = append(nodes, n), append(addrs, addr)
		}
		a = a.connectTo(addrs...)
		routes := a.driver.Name == "go" || strings.HasPrefix(a.driver.Name, "java")

		for _, halves := range [][]int32{{0, 0, 1, noHalf}, {noHalf, 1, 1, 0}, {0, 1, 0, 1}} {
			for i, n := range nodes {
				n.serve(halves[i])
			}
			a.eventually("each read goes to a replica", func() bool {
				for i := range 100 {
					src := fmt.Sprint([]string{"user:", "tag:é"}[i%2], i)
					a.want(request{Op: "has", Src: src, Type: "like", Dst: "note:1"}, response{Exists: true})
				}
				return misrouted.Swap(0) == 0 || !routes
			})
		}
	})
}
