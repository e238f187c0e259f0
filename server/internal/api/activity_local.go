package api

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/activity"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

type activityInspector interface {
	// TakeHotKeys returns the keys that this node has accessed frequently since the previous call.
	TakeHotKeys() []graph.HotKeyLoad
	// TakeFinishedJobs returns the jobs that have finished on this node since the previous call.
	TakeFinishedJobs() []graph.FinishedJob
	// LongestLists returns the n longest edge lists among those accessed since the node started.
	LongestLists(n int) []graph.ListCount
	// ListShape describes how an edge list is divided into storage pages. It returns kv.ErrNotLeader
	// if this node has no replica of the list's shard.
	ListShape(ctx context.Context, l graph.ListKey) (edgelist.Shape, error)
}

// Defaults and limits of request fields.
const (
	defaultMinutes    = 15
	maxMinutes        = 60
	defaultHotMinutes = 60
	defaultLongest    = 20
	maxLongest        = 100
)

// localActivity implements liana.tools.v1.Activity for this node only.
type localActivity struct {
	toolsv1.UnimplementedActivityServer
	// deps is atomic because requests from other nodes can arrive while Services.Attach is setting it.
	deps atomic.Pointer[activityDeps]

	peers activity.Peers
	jobs  activity.FinishedJobs

	copyMu sync.Mutex
	copied map[string]time.Time // when Services.CopyPeerActivity last copied each node's history
}

type activityDeps struct {
	ids      idCodec
	local    activityInspector
	recorder *activity.Recorder
	node     Node
	peers    func() map[string]toolsv1.ActivityClient // may be nil
	now      func() time.Time                         // returns the cluster time
}

// otherNodes returns clients for the other nodes by node ID. a may be nil.
func (a *activityDeps) otherNodes() map[string]toolsv1.ActivityClient {
	if a == nil || a.peers == nil {
		return nil
	}
	return a.peers()
}

func (la *localActivity) attached() (*activityDeps, error) {
	if a := la.deps.Load(); a != nil {
		return a, nil
	}
	return nil, rpcerr.ErrNotReady
}

// mergeJobs adds finished jobs to those that this node knows, and returns all of them. It requires Attach.
func (la *localActivity) mergeJobs(jobs []*toolsv1.FinishedJob) []*toolsv1.FinishedJob {
	return la.jobs.Merge(la.deps.Load().now(), jobs)
}

func (la *localActivity) GetActivity(
	_ context.Context, req *toolsv1.GetActivityRequest,
) (*toolsv1.GetActivityResponse, error) {
	n, err := decodeLimit("minutes", req.GetMinutes(), defaultMinutes, maxMinutes)
	if err != nil {
		return nil, err
	}
	a, err := la.attached()
	if err != nil {
		return nil, err
	}
	node := a.node.Usage()
	node.Points, node.Methods = a.recorder.Points(n*int(time.Minute/activity.SampleInterval)), a.recorder.Methods()
	return &toolsv1.GetActivityResponse{Nodes: []*toolsv1.NodeActivity{node}}, nil
}

func (la *localActivity) ListHotVertices(
	_ context.Context, req *toolsv1.ListHotVerticesRequest,
) (*toolsv1.ListHotVerticesResponse, error) {
	n, err := decodeLimit("minutes", req.GetMinutes(), defaultHotMinutes, activity.MaxMinutes)
	if err != nil {
		return nil, err
	}
	a, err := la.attached()
	if err != nil {
		return nil, err
	}
	return &toolsv1.ListHotVerticesResponse{HotVertices: a.recorder.HotVertices(time.Now(), n)}, nil
}

func (la *localActivity) ListLongest(
	ctx context.Context, req *toolsv1.ListLongestRequest,
) (*toolsv1.ListLongestResponse, error) {
	n, err := decodeLimit("limit", req.GetLimit(), defaultLongest, maxLongest)
	if err != nil {
		return nil, err
	}
	a, err := la.attached()
	if err != nil {
		return nil, err
	}

	out := &toolsv1.ListLongestResponse{}
	enc := a.ids.encoder(a.ids.codec(), n)
	for _, l := range a.local.LongestLists(n) {
		def, ok := enc.EdgeTypeByID(l.List.Type)
		if !ok {
			continue // This node has not received the new schema yet.
		}
		out.Lists = append(out.Lists, &toolsv1.LongList{
			Vertex:       enc.vertex(l.List.Vertex),
			Type:         def.Name,
			Direction:    encodeDirection(l.List.Dir),
			NeighborType: enc.VariantLabel(l.List),
			Count:        l.Count,
		})
	}
	return out, enc.flush(ctx)
}

func encodeDirection(d graph.Direction) pb.Direction {
	if d == graph.In {
		return pb.Direction_IN
	}
	return pb.Direction_OUT
}

func (la *localActivity) GetListShape(
	ctx context.Context, req *toolsv1.GetListShapeRequest,
) (*toolsv1.GetListShapeResponse, error) {
	a, err := la.attached()
	if err != nil {
		return nil, err
	}

	var l edgeList
	_, err = a.ids.read(ctx, graph.ReadOptions{}, func(sc schemaCodec) (err error) {
		l, err = decodeList(sc, req)
		return err
	})
	if err != nil {
		return nil, err
	}

	out := new(toolsv1.GetListShapeResponse)
	for _, def := range l.variants {
		shape, err := a.local.ListShape(ctx, graph.ListKey{Vertex: l.Vertex, Type: def.ID, Dir: l.Dir})
		if err != nil {
			return nil, err
		}
		addShape(out, shape)
	}

	out.Pages = max(out.Pages, 1) // An empty list counts as its head page.
	return out, nil
}

// addShape adds the page layout statistics of one edge list to the response.
func addShape(out *toolsv1.GetListShapeResponse, shape edgelist.Shape) {
	if shape.Count == 0 {
		return
	}
	out.Count += shape.Count
	out.PropertyBytes += shape.PropBytes
	out.Pages += uint64(shape.Pages())
	if !shape.Tree {
		return
	}
	if out.Trees == nil {
		out.Trees = []*toolsv1.TreeShape{{Order: "id"}, {Order: "time"}}
	}
	for i, sum := range out.Trees {
		sum.Height = max(sum.Height, uint32(shape.Trees[i].Height))
		sum.Leaves += uint64(shape.Trees[i].Leaves)
		sum.Branches += uint64(shape.Trees[i].Branches)
	}
}
