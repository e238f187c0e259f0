package peer

import (
	"context"
	"fmt"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/proto/callmux"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// Client calls one other node. It is safe for concurrent use.
type Client struct {
	node    string
	conn    *grpc.ClientConn
	mux     *callmux.Client
	calls   peerv1.CallsClient
	cluster peerv1.ClusterClient
	check   peerv1.CheckClient
	// Activity queries the remote node's current load. Unlike the methods of Client, it returns raw
	// gRPC status errors.
	Activity toolsv1.ActivityClient
	// Sink controls the remote node's sink. It also returns raw gRPC status errors.
	Sink pb.SinkClient
	// Cache inspects and invalidates the remote node's caches. It also returns raw gRPC status errors.
	Cache    peerv1.CacheClient
	backup   peerv1.BackupClient
	liveness *liveness
	meta     *atomic.Pointer[graph.Metadata] // nil if the client is not in a pool
}

var _ router.Service = (*Client)(nil)

func newClient(node string, conn *grpc.ClientConn, live *liveness) *Client {
	direct := failFastConn{conn, live}
	mux := callmux.NewClient(conn, callmux.ClientConfig{
		StreamContext: func() context.Context { return live.responsive.Load().ctx },
	})

	return &Client{
		node:     node,
		conn:     conn,
		mux:      mux,
		liveness: live,
		calls:    peerv1.NewCallsClient(direct),
		cluster:  peerv1.NewClusterClient(direct),
		Cache:    peerv1.NewCacheClient(direct),
		Activity: toolsv1.NewActivityClient(direct),
		Sink:     pb.NewSinkClient(direct),
		// Consistency checks and backups are expensive to repeat, so their RPCs are not canceled when
		// the node fails a liveness probe.
		check:  peerv1.NewCheckClient(conn),
		backup: peerv1.NewBackupClient(conn),
	}
}

// call sends a request, on a shared stream if possible. If write is true, a failure after sending is
// reported as kv.ErrOutcomeUnknown.
func (c *Client) call(ctx context.Context, write bool, req *peerv1.Request) (*peerv1.Response, error) {
	req.Traceparent = calltrace.Inject(ctx)
	return c.exchangeSchema(ctx, req, func() (*peerv1.Response, error) {
		if !c.liveness.unresponsive() {
			res := new(peerv1.Response)
			sent, err := c.mux.TryInvoke(ctx, peerv1.Calls_Call_FullMethodName, req, res)
			if err != nil {
				return res, fromStatus(c.node, err, write, sent)
			}
			if sent {
				return res, nil
			}
		}

		return callUnary(ctx, c, write, c.calls.Call, req)
	})
}

func (c *Client) callUnbatched(ctx context.Context, write bool, req *peerv1.Request) (*peerv1.Response, error) {
	return c.exchangeSchema(ctx, req, func() (*peerv1.Response, error) {
		return callUnary(ctx, c, write, c.calls.Call, req)
	})
}

// callUnary invokes a unary RPC and converts its error. To distinguish an unsent write from one
// with an unknown outcome, it checks the peer address, which gRPC sets only after assigning the
// call to a connection.
func callUnary[Req, Res any](ctx context.Context, c *Client, write bool,
	method func(context.Context, Req, ...grpc.CallOption) (Res, error), req Req,
) (Res, error) {
	var p peer.Peer
	res, err := method(ctx, req, grpc.Peer(&p))
	return res, fromStatus(c.node, err, write, p.Addr != nil)
}

// checkLen returns an error if a response has the wrong number of items.
func (c *Client) checkLen(got, want int) error {
	if got == want {
		return nil
	}
	return c.errMalformed(fmt.Errorf("got %d items, want %d", got, want))
}

// errMalformed returns the error for a response that cannot be decoded.
func (c *Client) errMalformed(cause error) error {
	return &remoteError{c.node, "malformed response: " + cause.Error(), graph.ErrConnectionLost}
}

// Join adds the calling node to the remote node's cluster.
func (c *Client) Join(ctx context.Context, req *peerv1.JoinRequest) (*peerv1.JoinResponse, error) {
	return callUnary(ctx, c, !req.GetClockOnly(), c.cluster.Join, req)
}

// WatchMap calls apply with each encoded cluster map update that is newer than the given version,
// until ctx ends or the stream fails.
func (c *Client) WatchMap(ctx context.Context, have uint64, apply func(delta []byte) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.liveness.responsive.Load().ctx, cancel)()
	stream, err := c.cluster.WatchMap(ctx, &peerv1.WatchMapRequest{HaveVersion: have})
	for err == nil {
		var res *peerv1.WatchMapResponse
		if res, err = stream.Recv(); err == nil {
			if err := apply(res.GetMap()); err != nil {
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
func (c *Client) PrepareReplica(
	ctx context.Context, req *peerv1.PrepareReplicaRequest,
) (*peerv1.PrepareReplicaResponse, error) {
	return callUnary(ctx, c, true, c.cluster.PrepareReplica, req)
}

// DestroyReplica deletes a replica and its data.
func (c *Client) DestroyReplica(
	ctx context.Context, req *peerv1.DestroyReplicaRequest,
) (*peerv1.DestroyReplicaResponse, error) {
	return callUnary(ctx, c, true, c.cluster.DestroyReplica, req)
}

// ChangeMembers changes the members of a shard that the node leads.
func (c *Client) ChangeMembers(
	ctx context.Context, req *peerv1.ChangeMembersRequest,
) (*peerv1.ChangeMembersResponse, error) {
	return callUnary(ctx, c, true, c.cluster.ChangeMembers, req)
}

// ResetClock makes the node vote for its wall clock, and rewind the logs that are ahead of the cluster time.
func (c *Client) ResetClock(ctx context.Context) (*peerv1.ResetClockResponse, error) {
	return callUnary(ctx, c, true, c.cluster.ResetClock, &peerv1.ResetClockRequest{})
}

// SplitShard splits a shard that the node leads.
func (c *Client) SplitShard(ctx context.Context, req *peerv1.SplitShardRequest) (*peerv1.SplitShardResponse, error) {
	return callUnary(ctx, c, true, c.cluster.SplitShard, req)
}

// GetReplicas returns the status of the node and its replicas.
func (c *Client) GetReplicas(ctx context.Context) (*peerv1.GetReplicasResponse, error) {
	return callUnary(ctx, c, false, c.cluster.GetReplicas, &peerv1.GetReplicasRequest{})
}
