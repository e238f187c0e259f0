package peer

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// ServePromotion serves the port of a node whose replicas are stopped. It responds to the requests of all other
// services with graph.ErrUnreachable. The caller must call stop before Serve or Stop.
func (p *Server) ServePromotion(node string, handler peerv1.PromotionServer) (stop func()) {
	s := grpc.NewServer(append(serverInterceptors(node, p.log),
		grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error {
			return fmt.Errorf("%w: the node is taking part in a promotion", graph.ErrUnreachable)
		}),
		grpc.ConnectionTimeout(firstByteTimeout),
	)...)
	peerv1.RegisterPromotionServer(s, handler)

	p.serveGRPC(s)
	return s.Stop
}

// CallPromotion calls a method of the Promotion service on a new connection. That connection has no greeting, so
// it reaches the node in any epoch, and makes neither node stop. A different node at the address rejects the call.
func CallPromotion[Req, Res any](
	ctx context.Context, to Endpoint,
	method func(peerv1.PromotionClient, context.Context, Req, ...grpc.CallOption) (Res, error), req Req,
) (res Res, err error) {
	conn, err := clientConn(to.Node, to.Addr, dialer{to.Dial, to.TLS}.dial, withTargetNode(to.Node)...)
	if err != nil {
		return res, err
	}

	res, err = method(peerv1.NewPromotionClient(conn), ctx, req)
	return res, errors.Join(fromStatus(to.Node, err, false, true), conn.Close())
}

// Endpoint says how to reach a node directly.
type Endpoint struct {
	Node, Addr string
	Dial       DialFunc
	TLS        TLSConfigFunc
}
