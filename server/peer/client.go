package peer

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/kv/counter"
	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// Client is another node, as a router.Service.
type Client struct {
	node    string
	conn    *lane
	calls   peerv1.CallsClient
	cluster peerv1.ClusterClient
	check   peerv1.AuditClient
	cache   peerv1.CacheClient
	// Activity is what the node tells of itself. Its errors are statuses.
	Activity pb.ActivityClient
	backup   peerv1.BackupClient
	liveness *liveness
}

var _ router.Service = (*Client)(nil)

func newClient(node string, conn *grpc.ClientConn, live *liveness) *Client {
	l, direct := newLane(conn), failFastConn{conn, live}
	return &Client{
		node: node, conn: l, liveness: live,
		calls: peerv1.NewCallsClient(failFastConn{l, live}), cluster: peerv1.NewClusterClient(direct),
		cache: peerv1.NewCacheClient(direct), Activity: pb.NewActivityClient(direct),
		// Checks and backups are expensive to repeat, so they wait out a short pause.
		check: peerv1.NewAuditClient(conn), backup: peerv1.NewBackupClient(conn),
	}
}

// callUnary invokes a unary RPC and converts its error. gRPC sets the peer address only if the call
// reached a connection, which distinguishes an unsent write from one with an unknown outcome.
func callUnary[Req, Res any](ctx context.Context, c *Client, write bool,
	method func(context.Context, Req, ...grpc.CallOption) (Res, error), req Req,
) (Res, error) {
	var p peer.Peer
	res, err := method(ctx, req, grpc.Peer(&p))
	return res, fromStatus(c.node, err, write, p.Addr != nil)
}

// Mutate implements router.Service.
func (c *Client) Mutate(ctx context.Context, ms []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, string, error) {
	res, err := callUnary(ctx, c, true, c.calls.Mutate, &peerv1.MutateRequest{Mutations: mapSlice(ms, mutationToProto), Wait: uint32(wait)})
	if err != nil {
		return nil, "", err
	}
	if err := c.checkLen(len(res.GetResults()), len(ms)); err != nil {
		return nil, "", err
	}
	return mapSlice(res.GetResults(), func(r *peerv1.MutationResult) graph.MutationResult {
		return graph.MutationResult{Outcome: graph.Outcome(r.GetOutcome()), Changed: r.GetChanged(), Err: decodeError(c.node, r.GetError())}
	}), res.GetToken(), nil
}

// checkLen returns an error if a response has the wrong number of items.
func (c *Client) checkLen(got, want int) error {
	if got == want {
		return nil
	}
	return &remoteError{c.node, fmt.Sprintf("malformed response: got %d items, want %d", got, want), graph.ErrConnectionLost}
}

// HasEdges implements router.Service.
func (c *Client) HasEdges(ctx context.Context, ro graph.ReadOptions, t graph.EdgeType, srcs, dsts []uint64, exists []bool) (string, error) {
	res, err := callUnary(ctx, c, false, c.calls.HasEdges, &peerv1.HasEdgesRequest{
		Options: readOptionsToProto(ro), Type: uint32(t), Srcs: srcs, Dsts: dsts,
	})
	if err != nil {
		return "", err
	}
	copy(exists, res.GetExists())
	return res.GetToken(), c.checkLen(len(res.GetExists()), len(dsts))
}

// GetEdge implements router.Service.
func (c *Client) GetEdge(ctx context.Context, ro graph.ReadOptions, t graph.EdgeType, src, dst uint64) (edgelist.Edge, string, error) {
	res, err := callUnary(ctx, c, false, c.calls.GetEdge, &peerv1.GetEdgeRequest{
		Options: readOptionsToProto(ro), Type: uint32(t), Src: src, Dst: dst,
	})
	if err != nil {
		return edgelist.Edge{}, "", err
	}
	return edgeFromProto(res.GetEdge()), res.GetToken(), nil
}

// CountEdges implements router.Service.
func (c *Client) CountEdges(ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, w graph.Window, counts []uint64) (string, error) {
	res, err := callUnary(ctx, c, false, c.calls.CountEdges, &peerv1.CountEdgesRequest{
		Options: readOptionsToProto(ro), Lists: mapSlice(lists, listKeyToProto), Window: windowToProto(w),
	})
	if err != nil {
		return "", err
	}
	copy(counts, res.GetCounts())
	return res.GetToken(), c.checkLen(len(res.GetCounts()), len(lists))
}

// ListEdges implements router.Service.
func (c *Client) ListEdges(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error) {
	res, err := callUnary(ctx, c, false, c.calls.ListEdges, &peerv1.ListEdgesRequest{
		Options: readOptionsToProto(ro), List: listKeyToProto(q.List), Order: uint32(q.Order), PageSize: uint32(q.PageSize),
		PageToken: q.PageToken, Skip: q.Skip, Window: windowToProto(q.Window),
	})
	if err != nil {
		return graph.ListPage{}, err
	}
	return graph.ListPage{Edges: mapSlice(res.GetEdges(), edgeFromProto), Next: res.GetNextPageToken(), Token: res.GetToken()}, nil
}

// IncrPart implements router.Service.
func (c *Client) IncrPart(ctx context.Context, ins []graph.Increment, ordinals []uint32, requestID string) ([]graph.IncrResult, string, error) {
	req := &peerv1.IncrementRequest{RequestId: requestID}
	for i := range ins {
		req.Increments = append(req.Increments, incrementToProto(ins[i], ordinals[i]))
	}
	res, err := callUnary(ctx, c, true, c.calls.Increment, req)
	if err != nil {
		return nil, "", err
	}
	if err := c.checkLen(len(res.GetResults()), len(ins)); err != nil {
		return nil, "", err
	}
	return mapSlice(res.GetResults(), func(r *peerv1.IncrementResult) graph.IncrResult {
		return graph.IncrResult{Value: r.GetValue(), Changed: r.GetChanged(), Err: decodeError(c.node, r.GetError())}
	}), res.GetToken(), nil
}

// GetCounters implements router.Service.
func (c *Client) GetCounters(ctx context.Context, ro graph.ReadOptions, refs []graph.CounterRef) ([]graph.CounterValue, string, error) {
	res, err := callUnary(ctx, c, false, c.calls.GetCounters, &peerv1.GetCountersRequest{
		Options: readOptionsToProto(ro), Counters: mapSlice(refs, counterRefToProto),
	})
	if err != nil {
		return nil, "", err
	}
	if err := c.checkLen(len(res.GetValues()), len(refs)); err != nil {
		return nil, "", err
	}
	out := make([]graph.CounterValue, len(refs))
	for i, v := range res.GetValues() {
		out[i] = graph.CounterValue{Counter: refs[i], Value: v.GetValue(), Exists: v.GetExists(), ExpireAt: v.GetExpireAt()}
	}
	return out, res.GetToken(), nil
}

// SetCounter implements router.Service.
func (c *Client) SetCounter(ctx context.Context, ref graph.CounterRef, value, expireAt int64) (string, error) {
	res, err := callUnary(ctx, c, true, c.calls.SetCounter, &peerv1.SetCounterRequest{
		Counter: counterRefToProto(ref), Value: value, ExpireAt: expireAt,
	})
	return res.GetToken(), err
}

// DeleteCounter implements router.Service.
func (c *Client) DeleteCounter(ctx context.Context, ref graph.CounterRef) (bool, string, error) {
	res, err := callUnary(ctx, c, true, c.calls.DeleteCounter, &peerv1.DeleteCounterRequest{Counter: counterRefToProto(ref)})
	return res.GetExisted(), res.GetToken(), err
}

// EditCounters implements router.Service.
func (c *Client) EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	res, err := callUnary(ctx, c, true, c.calls.EditCounters, &peerv1.EditCountersRequest{Edits: mapSlice(es, counterEditToProto)})
	if err != nil {
		return nil, err
	}
	if err := c.checkLen(len(res.GetResults()), len(es)); err != nil {
		return nil, err
	}
	return mapSlice(res.GetResults(), func(r *peerv1.EditResult) graph.EditResult {
		return graph.EditResult{
			EditResult: counter.EditResult{
				Before: counterValueFromProto(r.GetBefore()), Value: r.GetValue(),
				Outcome: counter.Outcome(r.GetOutcome()), Changed: r.GetChanged(),
			},
			Pos: r.GetPosition(), Timeline: r.GetTimeline(), Err: decodeError(c.node, r.GetError()),
		}
	}), nil
}

// Deliver applies an outbox delivery to a shard that the node leads.
func (c *Client) Deliver(ctx context.Context, to uint32, delivery []byte) ([]byte, error) {
	res, err := callUnary(ctx, c, true, c.calls.Deliver, &peerv1.DeliverRequest{To: to, Delivery: delivery})
	return res.GetAnswer(), err
}

// Join adds the calling node to the remote node's cluster.
func (c *Client) Join(ctx context.Context, req *peerv1.JoinRequest) (*peerv1.JoinResponse, error) {
	return callUnary(ctx, c, true, c.cluster.Join, req)
}

// WatchMap calls got with each encoded map delta after version have, until ctx ends or the stream
// fails.
func (c *Client) WatchMap(ctx context.Context, have uint64, got func(delta []byte) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.liveness.responsive.Load().ctx, cancel)()
	stream, err := c.cluster.WatchMap(ctx, &peerv1.WatchMapRequest{HaveVersion: have})
	for err == nil {
		var res *peerv1.WatchMapResponse
		if res, err = stream.Recv(); err == nil {
			if err := got(res.GetMap()); err != nil {
				return err
			}
		}
	}
	return fromStatus(c.node, err, false, true)
}

// Propose proposes a catalog command. The node must be the catalog leader.
func (c *Client) Propose(ctx context.Context, req *peerv1.ProposeRequest) (*peerv1.ProposeResponse, error) {
	return callUnary(ctx, c, true, c.cluster.Propose, req)
}

// PrepareReplica creates a replica that waits to be added to its Raft group.
func (c *Client) PrepareReplica(ctx context.Context, req *peerv1.PrepareReplicaRequest) (*peerv1.PrepareReplicaResponse, error) {
	return callUnary(ctx, c, true, c.cluster.PrepareReplica, req)
}

// DestroyReplica deletes a replica and its data.
func (c *Client) DestroyReplica(ctx context.Context, req *peerv1.DestroyReplicaRequest) (*peerv1.DestroyReplicaResponse, error) {
	return callUnary(ctx, c, true, c.cluster.DestroyReplica, req)
}

// ChangeMembers changes the members of a shard that the node leads.
func (c *Client) ChangeMembers(ctx context.Context, req *peerv1.ChangeMembersRequest) (*peerv1.ChangeMembersResponse, error) {
	return callUnary(ctx, c, true, c.cluster.ChangeMembers, req)
}

// SplitShard splits a shard that the node leads.
func (c *Client) SplitShard(ctx context.Context, req *peerv1.SplitShardRequest) (*peerv1.SplitShardResponse, error) {
	return callUnary(ctx, c, true, c.cluster.SplitShard, req)
}

// GetReplicas returns the status of the node and its replicas.
func (c *Client) GetReplicas(ctx context.Context) (*peerv1.GetReplicasResponse, error) {
	return callUnary(ctx, c, false, c.cluster.GetReplicas, &peerv1.GetReplicasRequest{})
}
