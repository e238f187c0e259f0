// Package inproc calls gRPC services in the same process, without a socket or serialization. The
// handlers receive the caller's context, and calls pass through the server's interceptors.
package inproc

import (
	"context"
	"io"
	"math"
	"sync"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/lianadb/liana/kv/wait"
)

// Conn is both a grpc.ServiceRegistrar and a grpc.ClientConnInterface for the registered services.
type Conn struct {
	unary         grpc.UnaryServerInterceptor
	stream        grpc.StreamServerInterceptor
	errClosed     error
	unaryMethods  map[string]unaryMethod
	streamMethods map[string]streamMethod
	// Each RPC holds one unit of running. Close takes all units and never releases them. New
	// RPCs use TryAcquire, which fails as soon as Close is waiting.
	running *semaphore.Weighted
}

type unaryMethod struct {
	impl   any
	handle grpc.MethodHandler
}

type streamMethod struct {
	impl   any
	handle grpc.StreamHandler
	info   *grpc.StreamServerInfo
}

// New returns a Conn that runs calls through the interceptors. After Close, calls fail with errClosed.
func New(unary grpc.UnaryServerInterceptor, stream grpc.StreamServerInterceptor, errClosed error) *Conn {
	return &Conn{
		running:       semaphore.NewWeighted(math.MaxInt64),
		unary:         unary,
		stream:        stream,
		errClosed:     errClosed,
		unaryMethods:  map[string]unaryMethod{},
		streamMethods: map[string]streamMethod{},
	}
}

// RegisterService implements grpc.ServiceRegistrar.
func (c *Conn) RegisterService(desc *grpc.ServiceDesc, impl any) {
	for _, m := range desc.Methods {
		c.unaryMethods["/"+desc.ServiceName+"/"+m.MethodName] = unaryMethod{impl, m.Handler}
	}
	for _, s := range desc.Streams {
		name := "/" + desc.ServiceName + "/" + s.StreamName
		c.streamMethods[name] = streamMethod{impl, s.Handler, &grpc.StreamServerInfo{
			FullMethod:     name,
			IsClientStream: s.ClientStreams,
			IsServerStream: s.ServerStreams,
		}}
	}
}

// Close rejects new calls and waits for the running ones. It must be called only once.
func (c *Conn) Close() { _ = c.running.Acquire(context.Background(), math.MaxInt64) }

// Invoke implements grpc.ClientConnInterface.
func (c *Conn) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	m, ok := c.unaryMethods[method]
	if !ok {
		return status.Errorf(codes.Unimplemented, "unknown method %s", method)
	}
	if !c.running.TryAcquire(1) {
		return c.errClosed
	}
	defer c.running.Release(1)

	decode := func(req any) error {
		shallowCopy(req, args)
		return nil
	}
	response, err := m.handle(m.impl, ctx, decode, c.unary)
	if err != nil {
		return err
	}

	shallowCopy(reply, response)
	return nil
}

// shallowCopy copies the top-level fields of a message. Nested values are shared, so a sender must not
// modify a message after sending it. Watch sends already encoded changes as protobuf unknown fields.
// shallowCopy does not decode them, because package wirejson converts the wire format directly to JSON.
func shallowCopy(to, from any) {
	dst := to.(proto.Message).ProtoReflect()
	src := from.(proto.Message).ProtoReflect()
	src.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		dst.Set(f, v)
		return true
	})
	dst.SetUnknown(src.GetUnknown())
}

// NewStream implements grpc.ClientConnInterface. It supports only server-streaming methods.
func (c *Conn) NewStream(
	ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s, ok := c.streamMethods[method]
	if !ok || s.info.IsClientStream {
		return nil, status.Errorf(codes.Unimplemented, "%s is not a server-streaming method", method)
	}
	return &clientSide{
		conn:         c,
		streamMethod: s,
		ctx:          ctx,
		responses:    make(chan any),
		consumed:     make(chan struct{}, 1),
		started:      make(chan struct{}),
		done:         make(chan struct{}),
	}, nil
}

// clientSide implements grpc.ClientStream.
type clientSide struct {
	conn *Conn
	streamMethod
	ctx       context.Context
	request   any
	responses chan any      // unbuffered, for backpressure
	holding   bool          // whether the last call to RecvMsg returned a response
	consumed  chan struct{} // signaled when the caller is done with that response
	startOnce sync.Once
	started   chan struct{} // closed at the first response or header
	done      chan struct{} // closed after err is set
	err       error
}

// SendMsg stores the request.
func (c *clientSide) SendMsg(m any) error {
	c.request = m
	return nil
}

// CloseSend starts the handler.
func (c *clientSide) CloseSend() error {
	if !c.conn.running.TryAcquire(1) {
		c.err = c.conn.errClosed
		close(c.done)
		return nil // Header and RecvMsg report the errors of a stream.
	}
	go func() {
		defer c.conn.running.Release(1)
		c.err = c.conn.stream(c.impl, &serverSide{call: c}, c.info, c.handle)
		close(c.done)
	}()
	return nil
}

// Header blocks until the handler sends its first response or fails. The JSON adapter can then
// report an early failure with an HTTP error status.
func (c *clientSide) Header() (metadata.MD, error) {
	select {
	case <-c.started:
		return nil, nil
	case <-c.done:
		return nil, c.err
	}
}

func (c *clientSide) RecvMsg(m any) error {
	if c.holding {
		c.holding = false
		wait.Signal(c.consumed) // A canceled handler may not have received the previous signal.
	}
	select {
	case response := <-c.responses:
		c.holding = true
		shallowCopy(m, response)
		return nil
	case <-c.done:
		if c.err != nil {
			return c.err
		}
		return io.EOF
	}
}

func (c *clientSide) Trailer() metadata.MD     { return nil }
func (c *clientSide) Context() context.Context { return c.ctx }

// serverSide implements grpc.ServerStream.
type serverSide struct {
	call        *clientSide
	requestRead bool
}

func (s *serverSide) Context() context.Context { return s.call.ctx }

func (s *serverSide) RecvMsg(m any) error {
	if s.requestRead {
		return io.EOF
	}
	s.requestRead = true
	shallowCopy(m, s.call.request)
	return nil
}

// SendMsg returns when the caller asks for the next message. As with gRPC, the time to encode a message is
// therefore spent within SendMsg, where the handler's admission control covers it.
func (s *serverSide) SendMsg(m any) error {
	s.start()
	select {
	case s.call.responses <- m:
	case <-s.call.ctx.Done():
		return s.call.ctx.Err()
	}
	select {
	case <-s.call.consumed:
		return nil
	case <-s.call.ctx.Done():
		return s.call.ctx.Err()
	}
}

func (s *serverSide) start() { s.call.startOnce.Do(func() { close(s.call.started) }) }

func (s *serverSide) SetHeader(metadata.MD) error { return nil }

func (s *serverSide) SendHeader(metadata.MD) error {
	s.start()
	return nil
}

func (s *serverSide) SetTrailer(metadata.MD) {}
