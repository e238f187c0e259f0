package callmux

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph/protocodec"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// A client opens a new stream to each server at most once per renewInterval. It does so only
	// after it has made minCallsPerStream calls per server in that interval. With fewer calls, a
	// stream would cost more than it saves.
	renewInterval     = 250 * time.Millisecond
	minCallsPerStream = 8
	// streamLifetime is how long a stream accepts new calls, unless a newer stream replaces it
	// earlier.
	streamLifetime = 2 * renewInterval
	// maxFrameBytes limits a received frame. It exceeds the size of any response.
	maxFrameBytes = 64 << 20
)

// ClientConfig holds the optional settings of a Client.
type ClientConfig struct {
	// Servers returns the number of servers over which the connection balances calls. The default
	// is one.
	Servers func() int
	// StreamContext returns the context for a new stream. Canceling it fails the stream's calls.
	StreamContext func() context.Context
}

// Client multiplexes calls on a gRPC connection. It is safe for concurrent use.
type Client struct {
	rpc        pb.MultiplexerClient
	cfg        ClientConfig
	callPool   sync.Pool
	calls      atomic.Uint32 // number of calls in the current renewInterval
	renewed    atomic.Bool   // whether streams were opened in the current renewInterval
	closed     context.Context
	close      context.CancelFunc
	goroutines sync.WaitGroup

	mu      sync.Mutex                      // serializes Close, renew and changes of streams
	streams atomic.Pointer[[]*clientStream] // the streams that take calls; copied on write
}

// NewClient returns a client that opens streams on conn when it needs them.
func NewClient(conn grpc.ClientConnInterface, cfg ClientConfig) *Client {
	if cfg.Servers == nil {
		cfg.Servers = func() int { return 1 }
	}
	if cfg.StreamContext == nil {
		cfg.StreamContext = context.Background
	}
	c := &Client{rpc: pb.NewMultiplexerClient(conn), cfg: cfg}
	c.callPool.New = func() any { return &clientCall{done: make(chan struct{}, 1)} }
	c.closed, c.close = context.WithCancel(context.Background())
	c.streams.Store(new([]*clientStream))
	return c
}

// Close fails the calls in flight and declines later ones. It does not close the connection.
func (c *Client) Close() {
	c.mu.Lock()
	c.close()
	c.mu.Unlock()
	c.goroutines.Wait()
}

// TryInvoke tries to make a call on a shared stream. If sent is false, the call had no effect. If
// sent is false and err is nil, the call was declined, and the caller should make a plain unary
// call instead.
//
// Errors are gRPC statuses. A broken stream results in UNAVAILABLE. TryInvoke does not send the
// gRPC metadata of ctx.
func (c *Client) TryInvoke(ctx context.Context, method string, req, reply proto.Message) (sent bool, err error) {
	return c.TryInvokeAt(ctx, new(string), method, req, reply)
}

// TryInvokeAt is like TryInvoke, but prefers the server whose network address is *server. If it sends the
// call, it sets *server to the address that it used.
func (c *Client) TryInvokeAt(
	ctx context.Context, server *string, method string, req, reply proto.Message,
) (sent bool, err error) {
	size := protocodec.Size(req)
	if size > MaxRequestBytes || len(method) > math.MaxUint8 || ctx.Err() != nil {
		return false, nil
	}
	call := c.callPool.Get().(*clientCall)
	defer c.callPool.Put(call)
	if call.request, err = protocodec.AppendSized(call.request[:0], req, size); err != nil {
		return false, status.Errorf(codes.Internal, "cannot encode the request: %v", err)
	}
	stream := c.pick(*server)
	if stream == nil {
		return false, nil
	}
	call.method = append(call.method[:0], method...)
	call.deadline, _ = ctx.Deadline()
	if sent, err = stream.roundTrip(ctx, call).decode(reply); sent {
		*server = stream.server
	}
	return sent, err
}

// pick counts a call and returns the stream for it, or nil if none is open.
func (c *Client) pick(preferred string) *clientStream {
	n := c.calls.Add(1)
	if n == 1 {
		time.AfterFunc(renewInterval, func() {
			c.calls.Store(0)
			c.renewed.Store(false)
		})
	}
	if n%minCallsPerStream == 0 && !c.renewed.Load() {
		if servers := c.cfg.Servers(); servers > 0 && int(n) >= servers*minCallsPerStream && !c.renewed.Swap(true) {
			c.renew(servers)
		}
	}
	if streams := *c.streams.Load(); len(streams) > 0 {
		for _, s := range streams {
			if s.server == preferred {
				return s
			}
		}
		return streams[n%uint32(len(streams))]
	}
	return nil
}

// renew opens streams in the background. A round-robin balancer sends each to a different server.
func (c *Client) renew(servers int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed.Err() == nil {
		for range servers {
			c.goroutines.Go(c.runStream)
		}
	}
}

// runStream opens a stream and returns when the stream has ended. It ignores a failure to open the
// stream, because callers then fall back to plain unary calls.
func (c *Client) runStream() {
	ctx, cancel := context.WithCancel(c.cfg.StreamContext())
	defer cancel()
	defer context.AfterFunc(c.closed, cancel)()
	timeout := time.AfterFunc(streamLifetime, cancel)
	rpc, err := c.rpc.Multiplex(ctx, grpc.MaxCallRecvMsgSize(maxFrameBytes))
	ready := err == nil && receiveReady(rpc)
	if !timeout.Stop() || !ready {
		return
	}
	s := newClientStream(rpc)
	if p, ok := peer.FromContext(rpc.Context()); ok {
		s.server = p.Addr.String()
	}
	c.replace(func(old *clientStream) bool { return old.server == s.server }, s)
	remove := func() { c.replace(func(old *clientStream) bool { return old == s }) }
	defer remove()
	defer time.AfterFunc(streamLifetime, remove).Stop()
	c.goroutines.Go(s.sendLoop)
	s.receiveLoop()
}

func receiveReady(rpc pb.Multiplexer_MultiplexClient) bool {
	frame, err := rpc.Recv()
	if err != nil {
		return false
	}
	r, _, err := cutRecord(frame.Records)
	return err == nil && r.kind == kindReady
}

// replace removes and drains the streams for which match returns true, and adds the given streams.
func (c *Client) replace(match func(*clientStream) bool, added ...*clientStream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := *c.streams.Load()
	c.streams.Store(new(append(slices.DeleteFunc(slices.Clone(old), match), added...)))
	for _, s := range old {
		if match(s) {
			s.drain()
		}
	}
}
