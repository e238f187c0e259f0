package inproc

import (
	"context"
	"io"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Conn is a connection to the services of this process that has no socket. The HTTP
// door calls through it, and so meets the interceptors that every other call meets.
type Conn struct {
	unary         grpc.UnaryServerInterceptor
	stream        grpc.StreamServerInterceptor
	errClosed     error
	unaryMethods  map[string]unaryMethod
	streamMethods map[string]streamMethod
	// running is held for reading by each call, and for writing for ever once the
	// server has stopped: no call begins then, and none is under way.
	running sync.RWMutex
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
		unary: unary, stream: stream, errClosed: errClosed,
		unaryMethods: map[string]unaryMethod{}, streamMethods: map[string]streamMethod{},
	}
}

// RegisterService makes a service reachable. It makes local a grpc.ServiceRegistrar.
func (c *Conn) RegisterService(desc *grpc.ServiceDesc, impl any) {
	for _, m := range desc.Methods {
		c.unaryMethods["/"+desc.ServiceName+"/"+m.MethodName] = unaryMethod{impl, m.Handler}
	}
	for _, s := range desc.Streams {
		name := "/" + desc.ServiceName + "/" + s.StreamName
		c.streamMethods[name] = streamMethod{impl, s.Handler, &grpc.StreamServerInfo{
			FullMethod: name, IsClientStream: s.ClientStreams, IsServerStream: s.ServerStreams,
		}}
	}
}

// Close lets no call begin any more and returns when none is under way.
func (c *Conn) Close() { c.running.Lock() }

// Invoke is of grpc.ClientConnInterface.
func (c *Conn) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	m, ok := c.unaryMethods[method]
	if !ok {
		return status.Errorf(codes.Unimplemented, "unknown method %s", method)
	}
	if !c.running.TryRLock() {
		return c.errClosed
	}
	defer c.running.RUnlock()
	response, err := m.handle(m.impl, ctx, func(req any) error { return shallowCopy(req, args) }, c.unary)
	if err != nil {
		return err
	}
	return shallowCopy(reply, response)
}

// shallowCopy makes to what from is. Both share what lies below the first level: a message
// that was sent is not changed by its sender. What was put in as bytes, as changes are, is
// read as a client of gRPC reads it.
func shallowCopy(to, from any) error {
	dst, src := to.(proto.Message).ProtoReflect(), from.(proto.Message).ProtoReflect()
	src.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		dst.Set(f, v)
		return true
	})
	if encoded := src.GetUnknown(); len(encoded) > 0 {
		return proto.UnmarshalOptions{Merge: true}.Unmarshal(encoded, dst.Interface())
	}
	return nil
}

// NewStream is of grpc.ClientConnInterface. There are streams from the server only:
// one request, many answers.
func (c *Conn) NewStream(ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	s, ok := c.streamMethods[method]
	if !ok || s.info.IsClientStream {
		return nil, status.Errorf(codes.Unimplemented, "no stream from the server: %s", method)
	}
	return &clientSide{conn: c, streamMethod: s, ctx: ctx, responses: make(chan any), started: make(chan struct{}), done: make(chan struct{})}, nil
}

// clientSide is the client's end of a stream.
type clientSide struct {
	conn *Conn
	streamMethod
	ctx       context.Context
	request   any
	responses chan any // each is taken before the next is made
	startOnce sync.Once
	started   chan struct{} // closed at the first answer or header
	done      chan struct{} // closed at the end; err is set then
	err       error
}

// SendMsg takes the request.
func (c *clientSide) SendMsg(m any) error {
	c.request = m
	return nil
}

// CloseSend begins the call.
func (c *clientSide) CloseSend() error {
	if !c.conn.running.TryRLock() {
		c.err = c.conn.errClosed
		close(c.done)
		return nil // told by Header and RecvMsg, as every error of a stream
	}
	go func() {
		defer c.conn.running.RUnlock()
		c.err = c.conn.stream(c.impl, &serverSide{call: c}, c.info, c.handle)
		close(c.done)
	}()
	return nil
}

// Header returns when there is a first answer: until then an error can be told as that
// of the whole call.
func (c *clientSide) Header() (metadata.MD, error) {
	select {
	case <-c.started:
		return nil, nil
	case <-c.done:
		return nil, c.err
	}
}

func (c *clientSide) RecvMsg(m any) error {
	select {
	case response := <-c.responses:
		return shallowCopy(m, response)
	case <-c.done:
		if c.err != nil {
			return c.err
		}
		return io.EOF
	}
}

func (c *clientSide) Trailer() metadata.MD     { return nil }
func (c *clientSide) Context() context.Context { return c.ctx }

// serverSide is the service's end.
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
	return shallowCopy(m, s.call.request)
}

func (s *serverSide) SendMsg(m any) error {
	s.start()
	select {
	case s.call.responses <- m:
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
