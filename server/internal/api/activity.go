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
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/backend"
)

// activityService implements liana.v1.Activity by merging the responses of all nodes.
type activityService struct {
	pb.UnimplementedActivityServer
	local *localActivity
}

// gather sends req to this node and then to the other nodes. It returns this node's response and
// passes each of the others to merge. If this node returns an error, gather skips the other nodes,
// because the request is probably invalid.
func gather[Req, R any](
	ctx context.Context, s *activityService, req Req, local func(*localActivity, context.Context, Req) (R, error),
	remote func(pb.ActivityClient, context.Context, Req, ...grpc.CallOption) (R, error), merge func(node string, r R),
) (own R, unreachable []string, err error) {
	if own, err = local(s.local, ctx, req); err != nil {
		return own, nil, err
	}
	call := func(ctx context.Context, c pb.ActivityClient) (R, error) { return remote(c, ctx, req) }
	return own, backend.FanOut(ctx, s.otherNodes(), call, merge), nil
}

func (s *activityService) otherNodes() map[string]pb.ActivityClient {
	return s.local.deps.Load().otherNodes()
}

func (s *activityService) GetActivity(
	ctx context.Context, req *pb.GetActivityRequest,
) (*pb.GetActivityResponse, error) {
	since := time.Now().Add(-time.Duration(cmp.Or(req.GetMinutes(), defaultMinutes)) * time.Minute)
	responded := map[string]bool{}
	out, unreachable, err := gather(ctx, s, req, (*localActivity).GetActivity, pb.ActivityClient.GetActivity,
		func(node string, r *pb.GetActivityResponse) {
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

	slices.SortFunc(out.Nodes, func(a, b *pb.NodeActivity) int { return cmp.Compare(a.GetNode(), b.GetNode()) })
	return out, nil
}

func (s *activityService) ListHotVertices(
	ctx context.Context, req *pb.ListHotVerticesRequest,
) (*pb.ListHotVerticesResponse, error) {
	now := time.Now()
	out, unreachable, err := gather(ctx, s, req, (*localActivity).ListHotVertices, pb.ActivityClient.ListHotVertices,
		func(node string, r *pb.ListHotVerticesResponse) {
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
	ctx context.Context, req *pb.ListFinishedJobsRequest,
) (*pb.ListFinishedJobsResponse, error) {
	var reported []*pb.FinishedJob
	_, unreachable, err := gather(ctx, s, req, (*localActivity).ListFinishedJobs, pb.ActivityClient.ListFinishedJobs,
		func(_ string, r *pb.ListFinishedJobsResponse) { reported = append(reported, r.GetJobs()...) })
	if err != nil {
		return nil, err
	}
	return &pb.ListFinishedJobsResponse{
		Jobs:             s.local.mergeJobs(reported),
		UnreachableNodes: unreachable,
	}, nil
}

func (s *activityService) ListLongest(
	ctx context.Context, req *pb.ListLongestRequest,
) (*pb.ListLongestResponse, error) {
	type key struct {
		vertexType   string
		id           string
		edgeType     string
		neighborType string
		direction    pb.Direction
	}

	var lists []*pb.LongList
	own, unreachable, err := gather(ctx, s, req, (*localActivity).ListLongest, pb.ActivityClient.ListLongest,
		func(_ string, r *pb.ListLongestResponse) { lists = append(lists, r.GetLists()...) })
	if err != nil {
		return nil, err
	}

	longest := map[key]*pb.LongList{} // Several replicas report the same list.
	for _, l := range append(lists, own.GetLists()...) {
		k := key{l.GetVertex().GetType(), l.GetVertex().GetId(), l.GetType(), l.GetNeighborType(), l.GetDirection()}
		if have := longest[k]; have == nil || have.GetCount() < l.GetCount() {
			longest[k] = l
		}
	}

	out := &pb.ListLongestResponse{UnreachableNodes: unreachable}
	out.Lists = slices.SortedFunc(maps.Values(longest), func(a, b *pb.LongList) int {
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
	ctx context.Context, req *pb.GetListShapeRequest,
) (*pb.GetListShapeResponse, error) {
	out, err := s.local.GetListShape(ctx, req)
	if !errors.Is(err, kv.ErrNotLeader) {
		return out, err
	}
	backend.FanOut(ctx, s.otherNodes(),
		func(ctx context.Context, c pb.ActivityClient) (*pb.GetListShapeResponse, error) {
			return c.GetListShape(ctx, req)
		}, func(_ string, r *pb.GetListShapeResponse) { out = r })
	if out != nil {
		return out, nil
	}
	return nil, err
}
