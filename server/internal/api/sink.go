package api

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/backend"
	"github.com/lianadb/liana/server/internal/rpcerr"
	"github.com/lianadb/liana/server/sink"
)

// Sink publishes the changes of the shards that this node leads. See [sink.Sink].
type Sink interface {
	Destination() string
	Health() []health.Sink
	Resume(ctx context.Context, start sink.Start, all bool) []sink.ResumeResult
}

// resumeTimeout is how long a node waits for its destination to store a resume request. It is
// shorter than the default timeout of the CLI, so that the user sees the result of each shard.
const resumeTimeout = 7 * time.Second

// sinkService implements liana.v1.Sink by merging the responses of all nodes.
type sinkService struct {
	pb.UnimplementedSinkServer
	local  *localSink
	peers  func() map[string]pb.SinkClient // may be nil
	owners func() graph.Owners
}

// gatherShards calls all nodes, and returns the destination's name and one result per shard. After
// a leader change, several nodes may report on a shard. Result a then replaces b if better(a, b).
func gatherShards[R interface{ GetShard() uint32 }](
	ctx context.Context, s *sinkService, timeout time.Duration,
	call func(context.Context, pb.SinkClient) (string, []R, error), better func(a, b R) bool,
	missing func(shard uint32) R,
) (destination string, results []R, err error) {
	nodes := map[string]pb.SinkClient{"": localSinkClient{s.local}}
	if s.peers != nil {
		maps.Copy(nodes, s.peers())
	}

	type response struct {
		destination string
		results     []R
	}
	byShard := map[uint32]R{}
	unreachable := backend.FanOutWithin(ctx, timeout, nodes,
		func(ctx context.Context, c pb.SinkClient) (r response, err error) {
			r.destination, r.results, err = call(ctx, c)
			return r, err
		}, func(_ string, r response) {
			destination = max(destination, r.destination)
			for _, result := range r.results {
				if old, ok := byShard[result.GetShard()]; !ok || better(result, old) {
					byShard[result.GetShard()] = result
				}
			}
		})

	if destination == "" && len(unreachable) == 0 {
		return "", nil, backend.ErrSinkDisabled
	}

	for _, owner := range s.owners() {
		if _, ok := byShard[owner.Shard]; !ok {
			byShard[owner.Shard] = missing(owner.Shard)
		}
	}

	for _, shard := range slices.Sorted(maps.Keys(byShard)) {
		results = append(results, byShard[shard])
	}
	return destination, results, nil
}

const noPublisherText = "no node publishes the shard; it has no reachable leader, or its leader has no sink configured"

func (s *sinkService) GetSinkStatus(
	ctx context.Context, req *pb.GetSinkStatusRequest,
) (*pb.GetSinkStatusResponse, error) {
	destination, shards, err := gatherShards(ctx, s, backend.FanOutTimeout,
		func(ctx context.Context, c pb.SinkClient) (string, []*pb.SinkShardStatus, error) {
			resp, err := c.GetSinkStatus(ctx, req)
			return resp.GetDestination(), resp.GetShards(), err
		},
		func(a, b *pb.SinkShardStatus) bool { return a.GetLagSeconds() < b.GetLagSeconds() },
		func(shard uint32) *pb.SinkShardStatus {
			return &pb.SinkShardStatus{Shard: shard, State: "unknown", Message: noPublisherText}
		})
	if err != nil {
		return nil, err
	}
	return &pb.GetSinkStatusResponse{Destination: destination, Shards: shards}, nil
}

func (s *sinkService) ResumeSink(ctx context.Context, req *pb.ResumeSinkRequest) (*pb.ResumeSinkResponse, error) {
	destination, shards, err := gatherShards(ctx, s, resumeTimeout+time.Second,
		func(ctx context.Context, c pb.SinkClient) (string, []*pb.SinkResumeResult, error) {
			resp, err := c.ResumeSink(ctx, req)
			return resp.GetDestination(), resp.GetShards(), err
		},
		func(a, b *pb.SinkResumeResult) bool { return a.GetResumed() || b.GetError() != "" },
		func(shard uint32) *pb.SinkResumeResult {
			return &pb.SinkResumeResult{Shard: shard, Error: noPublisherText}
		})
	if err != nil {
		return nil, err
	}
	return &pb.ResumeSinkResponse{Destination: destination, Shards: shards}, nil
}

// localSink implements liana.v1.Sink for the shards that this node leads. A node without a sink
// returns empty responses.
type localSink struct {
	pb.UnimplementedSinkServer
	deps atomic.Pointer[sinkDeps] // nil if the node has no sink or is starting
}

type sinkDeps struct {
	Sink
	node string
}

func (l *localSink) GetSinkStatus(context.Context, *pb.GetSinkStatusRequest) (*pb.GetSinkStatusResponse, error) {
	s := l.deps.Load()
	out := &pb.GetSinkStatusResponse{}
	if s == nil {
		return out, nil
	}
	out.Destination = s.Destination()
	for _, h := range s.Health() {
		out.Shards = append(out.Shards, &pb.SinkShardStatus{
			Shard:      h.Shard,
			Node:       s.node,
			State:      string(h.State),
			LagSeconds: h.Lag.Seconds(),
			Position:   h.Position,
			Message:    errorText(h.Err),
		})
	}
	return out, nil
}

func (l *localSink) ResumeSink(ctx context.Context, req *pb.ResumeSinkRequest) (*pb.ResumeSinkResponse, error) {
	s := l.deps.Load()
	out := &pb.ResumeSinkResponse{}
	if s == nil {
		return out, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resumeTimeout)
	defer cancel()
	start := sink.StartSnapshot
	if req.GetSkipSnapshot() {
		start = sink.StartNow
	}
	out.Destination = s.Destination()
	for _, r := range s.Resume(ctx, start, req.GetAll()) {
		out.Shards = append(out.Shards,
			&pb.SinkResumeResult{Shard: r.Shard, Resumed: r.Resumed, Error: errorText(r.Err)})
	}
	return out, nil
}

// errorText returns the message of an error for an administrator, or "" if err is nil.
func errorText(err error) string {
	if err == nil {
		return ""
	}
	return rpcerr.Truncate(strings.ToValidUTF8(err.Error(), "?"), maxSinkErrorBytes)
}

// maxSinkErrorBytes keeps a response on thousands of shards within the message size limit.
const maxSinkErrorBytes = 400

// localSinkClient lets sinkService call this node in the same way as the others.
type localSinkClient struct{ local *localSink }

func (c localSinkClient) GetSinkStatus(
	ctx context.Context, req *pb.GetSinkStatusRequest, _ ...grpc.CallOption,
) (*pb.GetSinkStatusResponse, error) {
	return c.local.GetSinkStatus(ctx, req)
}

func (c localSinkClient) ResumeSink(
	ctx context.Context, req *pb.ResumeSinkRequest, _ ...grpc.CallOption,
) (*pb.ResumeSinkResponse, error) {
	return c.local.ResumeSink(ctx, req)
}
