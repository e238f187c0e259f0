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
	"github.com/lianadb/liana/server/internal/activity"
	"github.com/lianadb/liana/server/internal/backend"
)

// activityService implements liana.v1.Activity by merging the responses of all nodes.
type activityService struct {
	pb.UnimplementedActivityServer
	peers func() map[string]pb.ActivityClient // may be nil
	local *localActivity
}

// gather sends req to this node and then to the other nodes, and passes each response to merge. If this
// node returns an error, gather skips the other nodes, because the request is probably invalid.
func gather[Req, R any](
	ctx context.Context, s *activityService, req Req, local func(*localActivity, context.Context, Req) (R, error),
	remote func(pb.ActivityClient, context.Context, Req, ...grpc.CallOption) (R, error), merge func(R),
) (unreachable []string, err error) {
	r, err := local(s.local, ctx, req)
	if err != nil {
		return nil, err
	}
	merge(r)
	return backend.FanOut(ctx, s.otherNodes(),
		func(ctx context.Context, c pb.ActivityClient) (R, error) { return remote(c, ctx, req) },
		func(_ string, r R) { merge(r) }), nil
}

func (s *activityService) otherNodes() map[string]pb.ActivityClient {
	if s.peers != nil {
		return s.peers()
	}
	return nil
}

func (s *activityService) GetActivity(ctx context.Context, req *pb.GetActivityRequest) (*pb.GetActivityResponse, error) {
	out := &pb.GetActivityResponse{}
	var err error
	out.UnreachableNodes, err = gather(ctx, s, req, (*localActivity).GetActivity, pb.ActivityClient.GetActivity,
		func(r *pb.GetActivityResponse) { out.Nodes = append(out.Nodes, r.GetNodes()...) })
	slices.SortFunc(out.Nodes, func(a, b *pb.NodeActivity) int { return cmp.Compare(a.GetNode(), b.GetNode()) })
	return out, err
}

func (s *activityService) GetHeatMap(ctx context.Context, req *pb.GetHeatMapRequest) (*pb.GetHeatMapResponse, error) {
	var out *pb.GetHeatMapResponse
	unreachable, err := gather(ctx, s, req, (*localActivity).GetHeatMap, pb.ActivityClient.GetHeatMap,
		func(r *pb.GetHeatMapResponse) {
			if out == nil {
				out = activity.NewHeatMap(time.Unix(60*(r.GetFirst()+int64(r.GetMinutes())-1), 0), int(r.GetMinutes()))
			}
			activity.MergeHeatMap(out, r)
		})
	if err != nil {
		return nil, err
	}
	out.UnreachableNodes = unreachable
	return out, nil
}

func (s *activityService) ListLongest(ctx context.Context, req *pb.ListLongestRequest) (*pb.ListLongestResponse, error) {
	type key struct {
		vertexType string
		id         string
		edgeType   string
		peerType   string
		direction  pb.Direction
	}
	longest := map[key]*pb.LongList{} // Several replicas report the same list.
	unreachable, err := gather(ctx, s, req, (*localActivity).ListLongest, pb.ActivityClient.ListLongest,
		func(r *pb.ListLongestResponse) {
			for _, l := range r.GetLists() {
				k := key{l.GetVertex().GetType(), l.GetVertex().GetId(), l.GetType(), l.GetPeerType(), l.GetDirection()}
				if have := longest[k]; have == nil || have.GetCount() < l.GetCount() {
					longest[k] = l
				}
			}
		})
	if err != nil {
		return nil, err
	}
	out := &pb.ListLongestResponse{UnreachableNodes: unreachable}
	out.Lists = slices.SortedFunc(maps.Values(longest), func(a, b *pb.LongList) int {
		return cmp.Or(cmp.Compare(b.GetCount(), a.GetCount()), cmp.Compare(a.GetVertex().GetId(), b.GetVertex().GetId()),
			cmp.Compare(a.GetType(), b.GetType()), cmp.Compare(a.GetDirection(), b.GetDirection()),
			cmp.Compare(a.GetPeerType(), b.GetPeerType()))
	})
	out.Lists = out.Lists[:min(len(out.Lists), int(cmp.Or(req.GetLimit(), defaultLongest)))]
	return out, nil
}

// GetListShape describes how an edge list is divided into storage pages. It queries the other nodes
// if this node has no replica of the list's shard.
func (s *activityService) GetListShape(ctx context.Context, req *pb.GetListShapeRequest) (*pb.GetListShapeResponse, error) {
	out, err := s.local.GetListShape(ctx, req)
	if !errors.Is(err, kv.ErrNotLeader) {
		return out, err
	}
	backend.FanOut(ctx, s.otherNodes(), func(ctx context.Context, c pb.ActivityClient) (*pb.GetListShapeResponse, error) {
		return c.GetListShape(ctx, req)
	}, func(_ string, r *pb.GetListShapeResponse) { out = r })
	if out != nil {
		return out, nil
	}
	return nil, err
}
