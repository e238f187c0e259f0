package server

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/proto/callmux"
	"github.com/lianadb/liana/proto/protocodec"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/capacity"
)

// largeRequestBytes is the weight above which a gRPC request needs its memory before it is read or decoded. A lighter
// one gets it in unaryCall.admit.
const largeRequestBytes = callmux.MaxRequestBytes

// A receiver reads one message of a gRPC call. It reserves the memory of a large message in two steps: for the length
// that the message declares before gRPC reads it, and for its weight before it is decoded.
type receiver struct {
	interceptor *interceptor
	ctx         context.Context
	method      string
	stream      *inboxStream
	exempt      int64 // the weight up to which the message needs no reservation

	message    proto.Message
	reserved   reservation
	discounted bool // whether the inbox has stopped counting the message
	weight     int64
	arrived    bool
	rejection  error
}

func (c *interceptor) newReceiver(ctx context.Context, method string) *receiver {
	return &receiver{interceptor: c, ctx: ctx, method: method, stream: inboxStreamFrom(ctx), exempt: largeRequestBytes}
}

// share returns the part of the limit that the call may use.
func (r *receiver) share() capacity.Share {
	c := r.interceptor
	if caller, _ := r.ctx.Value(callerKey{}).(*auth.Caller); caller != nil {
		return c.shared.requestBytes.Share(caller, c.methods.policy(r.method).capacityClass(caller, r.method))
	}
	return c.shared.requestBytes.Share(capacity.Unauthenticated, capacity.Write)
}

// reserveDeclared waits for the length of the call's first message, and reserves it if it is large.
func (r *receiver) reserveDeclared() error {
	select {
	case <-r.stream.started:
	case <-r.ctx.Done():
		return nil // gRPC reports that.
	}

	length := r.stream.firstLength
	if length <= largeRequestBytes || length > int64(r.interceptor.limits.MaxMessageBytes) {
		return nil
	}
	if r.rejection = r.reserved.growTo(r.share(), length); r.rejection != nil {
		return r.rejection
	}

	r.stream.discount(length)
	r.discounted = true
	return nil
}

// receive reads the message into m with recv, which is a function of gRPC.
func (r *receiver) receive(m any, recv func(any) error) error {
	r.message = m.(proto.Message)
	if err := recv(r); err != nil {
		return err
	}
	return r.rejection
}

// decode is called with the encoded message. It returns only the errors that gRPC may report as internal ones.
func (r *receiver) decode(codec protocodec.GRPC, b []byte) error {
	if r.arrived {
		return nil // gRPC rejects a second request of a call that takes one.
	}

	r.arrived = true
	if !r.discounted {
		r.stream.discount(int64(len(b)))
	}

	r.weight, r.rejection = r.interceptor.scale.Proto(b, r.message.ProtoReflect().Descriptor())
	if r.rejection == nil && r.weight > r.exempt {
		r.rejection = r.reserved.growTo(r.share(), r.weight)
	}
	if r.rejection != nil {
		return nil
	}
	return codec.Decode(b, r.message)
}

// requestCodec is the codec of the gRPC port. It passes each request to its receiver.
type requestCodec struct{ protocodec.GRPC }

// Unmarshal implements encoding.CodecV2. v must be a *receiver.
func (c requestCodec) Unmarshal(data mem.BufferSlice, v any) error {
	buf := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buf.Free()

	return v.(*receiver).decode(c.GRPC, buf.ReadOnlyData())
}

// receivingRegistrar makes the unary methods of a gRPC server read their requests through a receiver. An interceptor
// cannot do that, because it runs after the request is decoded.
type receivingRegistrar struct {
	server      *grpc.Server
	interceptor *interceptor
}

// RegisterService implements grpc.ServiceRegistrar.
func (g receivingRegistrar) RegisterService(desc *grpc.ServiceDesc, service any) {
	wrapped := *desc
	wrapped.Methods = nil
	for _, m := range desc.Methods {
		m.Handler = g.interceptor.receiveUnary("/"+desc.ServiceName+"/"+m.MethodName, m.Handler)
		wrapped.Methods = append(wrapped.Methods, m)
	}
	g.server.RegisterService(&wrapped, service)
}

func (c *interceptor) receiveUnary(method string, handle grpc.MethodHandler) grpc.MethodHandler {
	return func(service any, ctx context.Context, recv func(any) error, next grpc.UnaryServerInterceptor) (any, error) {
		start := time.Now()
		r := c.newReceiver(ctx, method)
		r.stream.request = r
		defer r.reserved.release()

		var resp any
		err := r.reserveDeclared()
		if err == nil {
			resp, err = handle(service, ctx, func(m any) error { return r.receive(m, recv) }, next)
		}

		if r.rejection != nil { // The interceptor has not seen the call.
			caller, _ := ctx.Value(callerKey{}).(*auth.Caller)
			err = c.finishCall(ctx, method, start, err)
			c.auditCall(ctx, method, caller, nil, nil, start, err)
		}
		return resp, err
	}
}

// receiveStream is a stream interceptor that reads each message through a receiver.
func (c *interceptor) receiveStream(
	service any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler,
) error {
	if info.IsClientStream {
		return handle(service, receivingClientStream{ss, c, info.FullMethod})
	}

	r := c.newReceiver(ss.Context(), info.FullMethod)
	defer r.reserved.release()
	return handle(service, receivingStream{ss, r})
}

// receivingStream is a stream with one request, which keeps its reservation until the stream ends.
type receivingStream struct {
	grpc.ServerStream
	request *receiver
}

func (s receivingStream) RecvMsg(m any) error {
	if err := s.request.reserveDeclared(); err != nil {
		return err
	}
	return s.request.receive(m, s.ServerStream.RecvMsg)
}

// receivingClientStream is a stream with many requests. Their handlers keep only small ones.
type receivingClientStream struct {
	grpc.ServerStream
	interceptor *interceptor
	method      string
}

func (s receivingClientStream) RecvMsg(m any) error {
	r := s.interceptor.newReceiver(s.Context(), s.method)
	r.exempt = freeInboxBytes // A full limit must not break a stream of multiplexed calls.
	defer r.reserved.release()

	err := r.receive(m, s.ServerStream.RecvMsg)
	if r.rejection != nil {
		return s.interceptor.status(s.Context(), s.method, err)
	}
	return err
}
