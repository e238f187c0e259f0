package client

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/lianadb/liana/proto/callmux"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/proto/protocodec"
)

// A unaryCall is a call with one request and one response. Its request is encoded once, all attempts and hedges send
// those bytes, and only the response that counts is decoded.
//
// An attempt starts on a node's stream with no timer or context of its own, and nearly all end there. One that is
// still waiting after callmux.SlowAfter, or that needs a gRPC call of its own, is then monitored and may be hedged.
type unaryCall struct {
	call
	req, reply proto.Message
	encoded    callmux.Call
	node       *node // the node of the latest attempt, or nil if gRPC chose it
}

// Invoke implements grpc.ClientConnInterface. It does not modify req.
func (c *Conn) Invoke(ctx context.Context, name string, req, reply any, opts ...grpc.CallOption) error {
	if err := (packedConn{c}).Invoke(ctx, name, req, reply, opts...); err != nil {
		return err
	}

	// All calls share the header that asks for packed string IDs, but a user of stubs has not agreed to read them.
	list, _ := req.(*pb.ListEdgesRequest)
	page, _ := reply.(*pb.ListEdgesResponse)
	if len(page.GetPacked().GetNeighborStringIds()) > 0 && !page.Unpack(proto.CloneOf(list.GetVertex())) {
		return fromStatus(status.Error(codes.Internal, "cannot decode the response: the page is malformed"))
	}
	return nil
}

// A packedConn is a Conn that returns each page as the server has sent it.
type packedConn struct{ *Conn }

// Invoke implements grpc.ClientConnInterface.
func (c packedConn) Invoke(ctx context.Context, name string, req, reply any, opts ...grpc.CallOption) error {
	in, isRequest := req.(proto.Message)
	out, isReply := reply.(proto.Message)
	if !isRequest || !isReply {
		return fromStatus(status.Errorf(codes.Internal, "%T and %T must be protocol buffers", req, reply))
	}

	u := c.idle.calls.get()
	u.call, u.req, u.reply = c.newCall(name, opts), in, out
	end := u.observe(ctx)
	u.encoded.Method, u.encoded.Traceparent, u.encoded.ReportSlow = name, u.traceparent, true

	err := u.run(ctx)
	u.release()
	if end != nil {
		end(err)
	}
	return err
}

// release makes the memory of u available to another call.
func (u *unaryCall) release() {
	if cap(u.encoded.Request) > callmux.MaxRequestBytes {
		u.encoded.Request = nil
	}
	u.opts, u.req, u.reply, u.node = nil, nil, nil, nil
	u.conn.idle.calls.put(u)
}

// run makes all attempts.
func (u *unaryCall) run(ctx context.Context) (err error) {
	if u.limited {
		if err := u.conn.limit.enter(u.conn.cfg.MaxWaitingCalls); err != nil {
			return err
		}
		defer func() { u.conn.limit.leave(err) }()
	}

	if !u.readOnly {
		return u.write(ctx)
	}

	if err := u.encode(); err != nil {
		return err
	}
	for {
		_, err := u.attempt(ctx)
		if err == nil {
			return nil
		}
		if !err.temporary() || !u.wait(ctx, err) {
			return err
		}
	}
}

// encode makes u.req the request of the next attempts.
func (u *unaryCall) encode() *Error {
	var err error
	if u.encoded.Request, err = protocodec.Append(u.encoded.Request[:0], u.req); err != nil {
		return requestError(u.req, 0, status.Errorf(codes.Internal, "cannot encode the request: %v", err))
	}
	return nil
}

// attempt sends the request once and sets u.reply. It reports whether the request may have reached a node.
func (u *unaryCall) attempt(ctx context.Context) (sent bool, failure *Error) {
	var used route
	response, routed := u.reply.(hinted)
	if routed {
		used = u.conn.routes.find(u.req)
	}

	r := u.exchange(ctx, used.node)
	if r.Err == nil {
		if err := protocodec.Unmarshal(r.Response, u.reply); err != nil {
			r.Err = status.Errorf(codes.Internal, "cannot decode the response: %v", err)
		}
	}
	if r.Err != nil {
		if failure = requestError(u.req, len(u.encoded.Request), r.Err); failure.temporary() || failure.ambiguous() {
			u.conn.routes.update(u.req, used, "", nil) // Let the next attempt go to any node.
		}
		return r.Sent, failure
	}

	if routed && u.node != nil {
		u.conn.routes.update(u.req, used, u.node.addr, response.GetHint())
	}
	return true, nil
}

// exchange chooses u.node, sends the request and waits for the result. A retry avoids the previous attempt's node.
func (u *unaryCall) exchange(ctx context.Context, leader string) (r callmux.Result) {
	if !u.balanced {
		return u.invokeGRPC(ctx)
	}

	start := u.start
	if u.retries > 0 {
		start = time.Now()
	}

	alone := true
	if u.readOnly {
		u.node, alone = u.conn.ready.nodes.pickRead(listOwner(u.req), u.node, start)
	} else {
		u.node = u.conn.ready.nodes.pickWrite(leader, u.node, start)
	}
	mayHedge := !alone && u.canHedge()

	if u.startOnStream(ctx, u.node, &u.encoded) {
		r, _ = u.encoded.Wait(ctx)
	}
	switch {
	case r.Sent:
	case mayHedge:
		r = u.finishHedged(ctx, start)
	default:
		r = u.finish(ctx, u.node, &u.encoded)
	}

	if mayHedge && r.Err == nil {
		u.latency.observe(time.Since(start))
		u.conn.hedges.earn()
	}
	return r
}

// startOnStream tries to start a request on a stream to n, which may be nil.
func (u *unaryCall) startOnStream(ctx context.Context, n *node, encoded *callmux.Call) bool {
	if n == nil || u.conn.cfg.DisableMultiplexing || u.hasOptions() {
		return false
	}
	if _, hasMetadata := metadata.FromOutgoingContext(ctx); hasMetadata {
		return false
	}

	// Behind a proxy, an open stream has reached a working node, while each unary call may reach the paused one.
	if !n.answered.Load() && !u.conn.attempts.partlyDown() {
		return false
	}
	u.conn.ready.markUsed()
	return n.mux.Start(ctx, encoded)
}

// finish waits for a request that is pending on a stream to n. If it is not pending or gets declined, finish sends it
// as a gRPC call. If n is nil or no longer ready, gRPC chooses the node for that.
func (u *unaryCall) finish(ctx context.Context, n *node, encoded *callmux.Call) (r callmux.Result) {
	if encoded.Pending() {
		u.monitor(ctx, u.conn.ready, func(ctx context.Context) { r, _ = encoded.Wait(ctx) })
		if r.Sent {
			return r
		}
	}
	if n == nil {
		return u.invokeGRPC(ctx)
	}

	if r = u.invokeGRPC(context.WithValue(ctx, preferredNode{}, n.addr)); r.Err == nil {
		n.answered.Store(true)
	}
	return r
}

// monitor calls wait with a context that the monitor cancels if it abandons the attempt.
func (u *unaryCall) monitor(ctx context.Context, ch *channel, wait func(context.Context)) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	a := u.conn.attempts.begin(attemptConfig{channel: ch, limit: u.attemptLimit(), cancel: cancel})
	defer u.conn.attempts.end(a)
	wait(ctx)
}

// invokeGRPC sends the request as a gRPC call of its own.
func (u *unaryCall) invokeGRPC(ctx context.Context) (r callmux.Result) {
	req, reply := u.grpcMessages()
	if err := protocodec.Unmarshal(u.encoded.Request, req); err != nil {
		return callmux.Result{Err: status.Errorf(codes.Internal, "cannot encode the request: %v", err)}
	}

	r.Sent = u.send(ctx, func(ch *channel) bool {
		ch.beginCall()
		defer ch.endCall()

		var p peer.Peer // gRPC sets it only if the call was assigned to a socket.
		u.monitor(u.withTraceparent(ctx), ch, func(ctx context.Context) {
			r.Err = attemptError(ctx, ch.Invoke(ctx, u.name, req, reply, append(u.opts, grpc.Peer(&p))...))
		})
		return r.Err == nil || p.Addr != nil
	})
	if r.Err != nil {
		return r
	}

	var err error
	if r.Response, err = protocodec.Append(nil, reply); err != nil {
		r.Err = status.Errorf(codes.Internal, "cannot decode the response: %v", err)
	}
	return r
}

// grpcMessages returns empty messages to carry the bytes of a gRPC call. A message without fields carries them
// unchanged and at little cost, but the application's interceptors and codecs expect the method's own types.
func (u *unaryCall) grpcMessages() (req, reply proto.Message) {
	if len(u.conn.cfg.DialOptions) > 0 || u.hasOptions() {
		return u.req.ProtoReflect().New().Interface(), u.reply.ProtoReflect().New().Interface()
	}
	return new(emptypb.Empty), new(emptypb.Empty)
}
