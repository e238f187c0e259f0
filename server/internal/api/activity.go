package api

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/kv"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/backend"
)

// activityService implements liana.tools.v1.Activity by merging the responses of all nodes.
type activityService struct {
	toolsv1.UnimplementedActivityServer
	local *localActivity
}

// gather sends req to this node and then to the other nodes. It returns this node's response and
// passes each of the others to merge. If this node returns an error, gather skips the other nodes,
// because the request is probably invalid.
func gather[Req, R any](
	ctx context.Context, s *activityService, req Req, local func(*localActivity, context.Context, Req) (R, error),
	remote func(toolsv1.ActivityClient, context.Context, Req, ...grpc.CallOption) (R, error),
	merge func(node string, r R),
) (own R, unreachable []string, err error) {
	if own, err = local(s.local, ctx, req); err != nil {
		return own, nil, err
	}
	call := func(ctx context.Context, c toolsv1.ActivityClient) (R, error) { return remote(c, ctx, req) }
	return own, backend.FanOut(ctx, s.otherNodes(), call, merge), nil
}

func (s *activityService) otherNodes() map[string]toolsv1.ActivityClient {
	return s.local.deps.Load().otherNodes()
}

func (s *activityService) GetActivity(
	ctx context.Context, req *toolsv1.GetActivityRequest,
) (*toolsv1.GetActivityResponse, error) {
	since := time.Now().Add(-time.Duration(cmp.Or(req.GetMinutes(), defaultMinutes)) * time.Minute)
	responded := map[string]bool{}
	out, unreachable, err := gather(ctx, s, req, (*localActivity).GetActivity, toolsv1.ActivityClient.GetActivity,
		func(node string, r *toolsv1.GetActivityResponse) {
			responded[node] = true
			for _, n := range r.GetNodes() {
				s.local.peers.UpdateActivity(time.Now(), node, n)
			}
		})
	if err != nil {
		return nil, err
	}
	out.UnreachableNodes = unreachable

	reports := s.local.peers.Activity(since)
	for _, node := range slices.Sorted(maps.Keys(reports)) {
		if responded[node] {
			out.Nodes = append(out.Nodes, reports[node])
		} else {
			out.LastKnown = append(out.LastKnown, reports[node])
		}
	}

	slices.SortFunc(out.Nodes, func(a, b *toolsv1.NodeActivity) int { return cmp.Compare(a.GetNode(), b.GetNode()) })
	return out, nil
}

func (s *activityService) ListHotVertices(
	ctx context.Context, req *toolsv1.ListHotVerticesRequest,
) (*toolsv1.ListHotVerticesResponse, error) {
	now := time.Now()
	out, unreachable, err := gather(ctx, s, req,
		(*localActivity).ListHotVertices, toolsv1.ActivityClient.ListHotVertices,
		func(node string, r *toolsv1.ListHotVerticesResponse) {
			s.local.peers.UpdateHotVertices(now, node, r.GetHotVertices())
		})
	if err != nil {
		return nil, err
	}

	minutes := int(cmp.Or(req.GetMinutes(), defaultHotMinutes))
	out.HotVertices = s.local.peers.AddHotVertices(now, minutes, out.GetHotVertices())
	out.UnreachableNodes = unreachable
	return out, nil
}

func (s *activityService) ListFinishedJobs(
	ctx context.Context, req *toolsv1.ListFinishedJobsRequest,
) (*toolsv1.ListFinishedJobsResponse, error) {
	var reported []*toolsv1.FinishedJob
	_, unreachable, err := gather(ctx, s, req,
		(*localActivity).ListFinishedJobs, toolsv1.ActivityClient.ListFinishedJobs,
		func(_ string, r *toolsv1.ListFinishedJobsResponse) { reported = append(reported, r.GetJobs()...) })
	if err != nil {
		return nil, err
	}
	return &toolsv1.ListFinishedJobsResponse{
		Jobs:             s.local.mergeJobs(reported),
		UnreachableNodes: unreachable,
	}, nil
}

func (s *activityService) ListLongest(
	ctx context.Context, req *toolsv1.ListLongestRequest,
) (*toolsv1.ListLongestResponse, error) {
	type key struct {
		vertexType   string
		id           string
		edgeType     string
		neighborType string
		direction    pb.Direction
	}

	var lists []*toolsv1.LongList
	own, unreachable, err := gather(ctx, s, req, (*localActivity).ListLongest, toolsv1.ActivityClient.ListLongest,
		func(_ string, r *toolsv1.ListLongestResponse) { lists = append(lists, r.GetLists()...) })
	if err != nil {
		return nil, err
	}

	longest := map[key]*toolsv1.LongList{} // Several replicas report the same list.
	for _, l := range append(lists, own.GetLists()...) {
		k := key{l.GetVertex().GetType(), l.GetVertex().GetId(), l.GetType(), l.GetNeighborType(), l.GetDirection()}
		if have := longest[k]; have == nil || have.GetCount() < l.GetCount() {
			longest[k] = l
		}
	}

	out := &toolsv1.ListLongestResponse{UnreachableNodes: unreachable}
	out.Lists = slices.SortedFunc(maps.Values(longest), func(a, b *toolsv1.LongList) int {
		return cmp.Or(cmp.Compare(b.GetCount(), a.GetCount()),
			cmp.Compare(a.GetVertex().GetId(), b.GetVertex().GetId()),
			cmp.Compare(a.GetType(), b.GetType()), cmp.Compare(a.GetDirection(), b.GetDirection()),
			cmp.Compare(a.GetNeighborType(), b.GetNeighborType()))
	})
	out.Lists = out.Lists[:min(len(out.Lists), int(cmp.Or(req.GetLimit(), defaultLongest)))]
	return out, nil
}

// GetListShape describes how an edge list is divided into storage pages. It queries the other nodes
// if this node has no replica of the list's shard.
func (s *activityService) GetListShape(
	ctx context.Context, req *toolsv1.GetListShapeRequest,
) (*toolsv1.GetListShapeResponse, error) {
	out, err := s.local.GetListShape(ctx, req)
	if !errors.Is(err, kv.ErrNotLeader) {
		return out, err
	}
	backend.FanOut(ctx, s.otherNodes(),
		func(ctx context.Context, c toolsv1.ActivityClient) (*toolsv1.GetListShapeResponse, error) {
			return c.GetListShape(ctx, req)
		}, func(_ string, r *toolsv1.GetListShapeResponse) { out = r })
	if out != nil {
		return out, nil
	}
	return nil, err
}
