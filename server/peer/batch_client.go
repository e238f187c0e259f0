package peer

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph/calltrace"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

var errClientClosed = status.Error(codes.Canceled, "the client is closed")

// batchClient multiplexes requests to one node over a batch stream. Its errors are gRPC statuses.
type batchClient struct {
	rpc    peerv1.CallsClient
	lastID atomic.Uint64
	wake   chan struct{}
	stop   context.CancelFunc
	wg     sync.WaitGroup

	mu       sync.Mutex
	closed   bool
	stream   *batchStream   // nil until the next request opens one
	queue    []*pendingCall // not sent yet
	inFlight map[uint64]*pendingCall
	canceled []uint64 // IDs whose cancellation is not sent yet
}

type batchStream struct {
	peerv1.Calls_BatchClient
	closing bool // the server is shutting down; guarded by batchClient.mu
}

type pendingCall struct {
	id      uint64
	encoded []byte       // the request, encoded as a one-element BatchRequest
	stream  *batchStream // nil until sent; guarded by batchClient.mu until done is closed
	res     *peerv1.Response
	err     error
	done    chan struct{}
}

func (p *pendingCall) complete(res *peerv1.Response, err error) {
	p.res, p.err = res, err
	close(p.done)
}

func newBatchClient(rpc peerv1.CallsClient) *batchClient {
	ctx, stop := context.WithCancel(context.Background())
	b := &batchClient{rpc: rpc, stop: stop, wake: make(chan struct{}, 1), inFlight: map[uint64]*pendingCall{}}
	b.wg.Go(func() { b.sendLoop(ctx) })
	return b
}

func (b *batchClient) close() {
	b.mu.Lock()
	b.closed = true
	b.mu.Unlock()
	b.stop()
	b.wg.Wait()
}

// prepare adds an ID, the deadline and the trace context to a request, and encodes it.
func (b *batchClient) prepare(ctx context.Context, req *peerv1.Request) (*pendingCall, error) {
	req.Id, req.Traceparent = b.lastID.Add(1), calltrace.Inject(ctx)
	if deadline, ok := ctx.Deadline(); ok {
		remaining := time.Until(deadline)
		if remaining <= 0 {
			return nil, status.FromContextError(context.DeadlineExceeded).Err()
		}
		req.TimeoutMicros = uint64(remaining.Microseconds()) + 1
	}
	encoded, err := proto.Marshal(&peerv1.BatchRequest{Requests: []*peerv1.Request{req}})
	return &pendingCall{id: req.Id, encoded: encoded, done: make(chan struct{})}, err
}

// roundTrip sends a call and waits for its response. It gives up if ctx ends or the node becomes
// unresponsive. The boolean result reports whether the request may have reached the node.
func (b *batchClient) roundTrip(ctx, responsive context.Context, p *pendingCall) (res *peerv1.Response, sent bool, err error) {
	if responsive.Err() != nil {
		return nil, false, errUnresponsive
	}
	b.mu.Lock()
	if b.closed {
		p.complete(nil, errClientClosed)
	} else {
		b.queue = append(b.queue, p)
	}
	b.mu.Unlock()
	notify(b.wake)
	select {
	case <-p.done:
		return p.res, p.stream != nil, p.err
	case <-ctx.Done():
		return nil, b.abandon(p), status.FromContextError(ctx.Err()).Err()
	case <-responsive.Done():
		return nil, b.abandon(p), errUnresponsive
	}
}

// abandon cancels a call and reports whether it was already sent.
func (b *batchClient) abandon(p *pendingCall) (sent bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.inFlight[p.id] != nil {
		delete(b.inFlight, p.id)
		b.canceled = append(b.canceled, p.id)
		notify(b.wake)
	} else if i := slices.Index(b.queue, p); i >= 0 {
		b.queue = slices.Delete(b.queue, i, i+1)
	}
	return p.stream != nil
}

// sendLoop is the only goroutine that opens streams, sends on them and closes them.
func (b *batchClient) sendLoop(ctx context.Context) {
	for {
		select {
		case <-b.wake:
			yieldWhileGrowing(&b.mu, func() int { return len(b.queue) })
			b.flush(ctx)
		case <-ctx.Done():
			b.failQueued(errClientClosed)
			return
		}
	}
}

// flush sends all queued calls. If the stream breaks, receiveLoop wakes sendLoop to send the rest.
func (b *batchClient) flush(ctx context.Context) {
	for {
		if err := b.ensureStream(ctx); err != nil {
			b.failQueued(err)
			return
		}
		stream, items, canceled := b.dequeue()
		if len(items) == 0 && len(canceled) == 0 {
			return
		}
		batch := &peerv1.BatchRequest{Canceled: canceled}
		setItems(batch, items)
		if stream.Send(batch) != nil {
			return
		}
	}
}

// ensureStream opens a stream if calls are queued and no stream is open. If the remote server is
// shutting down, it first closes the current stream.
func (b *batchClient) ensureStream(ctx context.Context) error {
	b.mu.Lock()
	if b.stream != nil && b.stream.closing {
		_ = b.stream.CloseSend() // Recv reports any error.
		b.stream = nil
	}
	needed := b.stream == nil && len(b.queue) > 0
	b.mu.Unlock()
	if !needed {
		return nil
	}
	opened, err := b.rpc.Batch(ctx)
	if err != nil {
		return err
	}
	stream := &batchStream{Calls_BatchClient: opened}
	b.mu.Lock()
	b.stream = stream
	b.mu.Unlock()
	b.wg.Go(func() { b.receiveLoop(stream) })
	return nil
}

// dequeue removes up to one batch of calls from the queue and assigns them to the current stream.
// If no stream is open, the calls stay queued.
func (b *batchClient) dequeue() (stream *batchStream, items [][]byte, canceled []uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.stream == nil {
		return nil, nil, nil
	}
	for size := 0; len(items) < len(b.queue) && size < batchBytes; {
		p := b.queue[len(items)]
		p.stream, b.inFlight[p.id] = b.stream, p
		items, size = append(items, p.encoded), size+len(p.encoded)
	}
	b.queue = slices.Delete(b.queue, 0, len(items))
	canceled, b.canceled = b.canceled, nil
	return b.stream, items, canceled
}

func (b *batchClient) failQueued(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, p := range b.queue {
		p.complete(nil, err)
	}
	b.queue = nil
}

// receiveLoop dispatches responses until the stream ends, and then fails the stream's remaining calls.
func (b *batchClient) receiveLoop(stream *batchStream) {
	batch, err := stream.Recv()
	for ; err == nil; batch, err = stream.Recv() {
		b.dispatch(stream, batch)
	}
	if errors.Is(err, io.EOF) {
		err = status.Error(codes.Unavailable, "the batch stream was closed")
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.stream == stream {
		b.stream = nil
		notify(b.wake)
	}
	for id, p := range b.inFlight { // any order: the calls are independent
		if p.stream == stream {
			delete(b.inFlight, id)
			p.complete(nil, err)
		}
	}
}

func (b *batchClient) dispatch(stream *batchStream, batch *peerv1.BatchResponse) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, res := range batch.GetResponses() {
		if p := b.inFlight[res.GetId()]; p != nil {
			delete(b.inFlight, p.id)
			p.complete(res, nil)
		}
	}
	if batch.GetClosing() {
		stream.closing = true
		notify(b.wake)
	}
}
