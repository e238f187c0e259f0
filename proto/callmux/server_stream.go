package callmux

import (
	"bytes"
	"context"
	"errors"
	"io"
	"runtime"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/proto/internal/goroutines"
	"github.com/lianadb/liana/proto/lazyctx"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/proto/protocodec"
)

const (
	// maxUnsentBytes limits the responses that a stream buffers. At this size, the stream waits for
	// its client to read them.
	maxUnsentBytes = 256 << 10
	// maxSendTime is how long a stream waits for its client to read. Without this limit, a few stalled
	// clients could hold their responses and all of maxServerCalls indefinitely.
	maxSendTime = 30 * time.Second
	// maxIdleWorkers limits the goroutines that a stream keeps so that later calls can reuse their stacks.
	maxIdleWorkers = 128
)

// serverCall is a call in progress, and the context of its handler.
type serverCall struct {
	lazyctx.Context
	id          uint32
	method      *method
	request     []byte
	frame       *frame
	traceparent string

	// The stream's lock guards these fields.
	next     *serverCall // next call in the queue
	batch    *batch      // the batch that the call has joined, if any
	canceled bool
}

// Value implements context.Context.
func (c *serverCall) Value(key any) any {
	if _, ok := key.(callKey); ok {
		return c
	}
	return c.Context.Value(key)
}

// Traceparent returns the W3C trace context that the client sent with a multiplexed call, or "" if there is
// none. ctx is the context of the call's handler. The result is not validated.
func Traceparent(ctx context.Context) string {
	call, ok := ctx.Value(callKey{}).(*serverCall)
	if !ok {
		return ""
	}
	return call.traceparent
}

// cancelLocked cancels the call. It also cancels the call's batch if no other call needs that.
func (c *serverCall) cancelLocked() {
	if b := c.batch; b != nil && !c.canceled {
		if b.live--; b.live == 0 {
			b.key = nil // No further call may join.
			b.ctx.Cancel()
		}
	}
	c.canceled = true
	c.Cancel()
}

// serverStream is the server's side of a stream.
//
// Worker goroutines take calls from a queue, so calls that do not block run one after another
// without a goroutine switch. While the queue is not empty, one spare worker is always ready to
// run. It takes the next call if a handler blocks or another core is free. Without it the stream
// could deadlock, because a write can wait for a cross-shard update that arrives later on the same
// stream.
type serverStream struct {
	server  *Server
	rpc     pb.Multiplexer_MultiplexServer
	values  context.Context
	workers goroutines.Group
	ended   chan struct{} // closed when no further frame will be sent

	mu         sync.Mutex
	calls      map[uint32]*serverCall // queued or running
	head, tail *serverCall            // the queue
	runnable   sync.Cond              // wakes idle workers
	idle       int                    // workers that wait for runnable
	unused     int                    // the minimum of idle since the last sweep
	stopping   int                    // workers that were woken in order to exit
	received   time.Time              // when the last call arrived
	spare      bool                   // a worker was woken and has not checked the queue yet
	unsent     []byte                 // encoded records
	sendable   sync.Cond              // wakes sendLoop
	writable   sync.Cond              // signals that unsent has room
	draining   bool                   // new calls are declined
	finished   bool                   // further responses are discarded
	err        error                  // why the stream broke
}

func newServerStream(server *Server, rpc pb.Multiplexer_MultiplexServer) *serverStream {
	// The Value method of a WithoutCancel context allocates unless it is reached through another context.
	type unused struct{}
	s := &serverStream{
		server: server, rpc: rpc, values: context.WithValue(context.WithoutCancel(rpc.Context()), unused{}, nil),
		ended: make(chan struct{}), calls: map[uint32]*serverCall{}, received: time.Now(),
	}
	s.runnable.L, s.sendable.L, s.writable.L = &s.mu, &s.mu, &s.mu
	return s
}

// drain makes the stream decline new calls and end once the remaining calls have completed. If err
// is not nil, drain also cancels those calls.
func (s *serverStream) drain(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && s.err == nil {
		s.err = err
		for _, call := range s.calls { // any order: the calls are independent
			call.cancelLocked()
		}
	}
	s.draining, s.idle, s.unused = true, 0, 0
	s.runnable.Broadcast()
	s.sendable.Signal()
}

// idleTime returns the time since the last call arrived.
func (s *serverStream) idleTime() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.received)
}

// stopUnusedWorkers stops as many workers as have been idle at all times since its last call. Otherwise a
// client that makes few calls would keep all the workers of its largest burst.
func (s *serverStream) stopUnusedWorkers() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range s.unused {
		s.idle--
		s.stopping++
		s.runnable.Signal()
	}
	s.unused = s.idle
}

func (s *serverStream) receiveLoop() {
	var err error
	for err == nil {
		var frame *pb.CallFrame
		if frame, err = s.rpc.Recv(); err == nil {
			err = s.dispatch(frame.Records)
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	s.drain(err)
}

func (s *serverStream) dispatch(records []byte) (err error) {
	if onFrame := s.server.cfg.OnFrame; onFrame != nil {
		onFrame()
	}
	if len(records) > maxCallFrameBytes {
		return status.Errorf(codes.InvalidArgument, "records: got %d bytes (allowed: %d)",
			len(records), maxCallFrameBytes)
	}
	if cap(records) > 2*maxCallFrameBytes { // If a message repeats the field, decoding reuses the earlier buffer.
		records = bytes.Clone(records)
	}
	f := &frame{stream: s, received: time.Now(), started: sync.Cond{L: &s.mu}}
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.wakeSpareLocked()
	for len(records) > 0 {
		var r record
		var traceparent []byte
		if r, traceparent, records, err = cutTracedRecord(records); err != nil {
			return err
		}
		switch call := s.calls[r.id]; {
		case r.kind == kindCall && call == nil:
			s.enqueueLocked(r, traceparent, f)
		case r.kind != kindCancel:
			return errMalformed
		case call != nil:
			call.cancelLocked()
		}
	}
	return nil
}

func (s *serverStream) enqueueLocked(r record, traceparent []byte, f *frame) {
	m := s.server.methods[string(r.method)]
	if m == nil || s.draining || len(r.payload) > MaxRequestBytes || len(s.calls) >= maxStreamCalls ||
		!s.server.reserve() {
		s.wakeSpareLocked() // respondLocked may block, and queued calls must not wait for it.
		s.respondLocked(record{kind: kindDeclined, id: r.id})
		return
	}
	call := &serverCall{id: r.id, method: m, request: r.payload, frame: f, traceparent: string(traceparent)}
	call.Parent = s.values
	s.received = f.received
	f.calls++
	f.queued++
	if convert := s.server.cfg.Timeout; convert != nil {
		r.timeout = convert(r.timeout)
	}
	if r.timeout != 0 {
		call.Until = f.received.Add(r.timeout)
	}
	if s.head == nil {
		s.head = call
	} else {
		s.tail.next = call
	}
	s.tail, s.calls[r.id] = call, call
}

// wakeSpareLocked ensures that a worker is about to check the queue, unless the queue is empty.
func (s *serverStream) wakeSpareLocked() {
	if s.head == nil || s.spare {
		return
	}
	s.spare = true
	if s.idle == 0 {
		s.workers.Go(s.work)
		return
	}
	s.idle--
	s.unused = min(s.unused, s.idle)
	s.runnable.Signal()
}

func (s *serverStream) work() {
	w := newWorker(&s.server.cfg)
	s.mu.Lock()
	for {
		s.spare = false
		for s.head != nil {
			call := s.head
			s.head, call.next = call.next, nil
			if call.frame.queued--; call.frame.queued == 0 {
				call.frame.started.Broadcast()
			}
			s.wakeSpareLocked()
			s.mu.Unlock()
			response := w.run(call)
			s.mu.Lock()
			s.respondLocked(response)
			delete(s.calls, call.id)
			s.server.inFlight.Add(-1)
		}
		if s.draining || s.idle >= maxIdleWorkers {
			break
		}
		s.idle++
		s.runnable.Wait()
		if s.stopping > 0 {
			s.stopping--
			break
		}
	}
	s.mu.Unlock()
}

// respondLocked queues a record for sending. If the send buffer is full, it releases the lock and
// waits.
func (s *serverStream) respondLocked(r record) {
	for len(s.unsent) >= maxUnsentBytes {
		s.writable.Wait()
	}
	if !s.finished {
		s.unsent = r.appendTo(s.unsent)
		s.sendable.Signal()
	}
}

// sendLoop sends frames until the stream is drained. After a send fails, it discards all later
// frames. Otherwise the client could receive the end record without an earlier response, and would
// conclude that a completed call was never started.
func (s *serverStream) sendLoop() {
	timeout := time.AfterFunc(maxSendTime, s.abort)
	timeout.Stop()
	var frame pb.CallFrame
	failed := false
	for last := false; !last; {
		frame.Records, last = s.nextFrame(frame.Records[:0])
		if failed {
			continue
		}
		timeout.Reset(maxSendTime)
		err := s.rpc.Send(&frame)
		if !timeout.Stop() {
			return // abort ends the stream.
		}
		if err != nil {
			failed = true
			s.drain(err)
		}
	}
	close(s.ended)
}

// abort ends a stream whose sendLoop is blocked. It cancels the calls and discards their responses.
func (s *serverStream) abort() {
	s.drain(status.Errorf(codes.ResourceExhausted, "the client did not read its responses for %v", maxSendTime))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finished, s.unsent = true, nil
	s.writable.Broadcast()
	close(s.ended)
}

// nextFrame waits for records to send and returns them. It takes ownership of its argument, an
// empty buffer in which the stream collects the next records.
func (s *serverStream) nextFrame(empty []byte) (records []byte, last bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.unsent) == 0 && (!s.draining || len(s.calls) > 0) {
		s.sendable.Wait()
	}
	if len(s.calls) > 0 {
		s.mu.Unlock()
		runtime.Gosched() // Let the runnable workers add their responses to this frame.
		s.mu.Lock()
	}
	records, s.unsent = s.unsent, empty
	s.writable.Broadcast()
	if s.finished = s.draining && len(s.calls) == 0; s.finished {
		records = record{kind: kindEnd}.appendTo(records)
	}
	return records, s.finished
}

// worker holds what one goroutine reuses from call to call.
type worker struct {
	cfg               *ServerConfig
	request, response []byte
	decode            func(any) error // decodes the field request into a message
}

func newWorker(cfg *ServerConfig) *worker {
	w := &worker{cfg: cfg}
	w.decode = func(req any) error {
		err := protocodec.GRPC{Requests: true}.Decode(w.request, req.(proto.Message))
		w.request = nil // A slow call must not keep its whole frame in memory.
		if err != nil {
			return status.Errorf(codes.Internal, "cannot decode the request: %v", err)
		}
		return nil
	}
	return w
}

// run calls the handler. The result is valid until the next call of run.
func (w *worker) run(call *serverCall) record {
	defer call.Cancel()
	if w.cfg.Accept != nil && !w.cfg.Accept(call, call.method.name) {
		call.frame.stream.drain(nil) // A client that has lost its access must not keep the stream.
		return record{kind: kindDeclined, id: call.id}
	}
	w.request, call.request = call.request, nil
	response, err := call.method.handler(call.method.service, call, w.decode, w.cfg.Interceptor)
	if err != nil {
		return errorRecord(call.id, err)
	}
	payload, err := protocodec.Append(w.response[:0], response.(proto.Message))
	if err != nil {
		return errorRecord(call.id, status.Errorf(codes.Internal, "cannot encode the response: %v", err))
	}
	if cap(payload) <= maxReusedBytes {
		w.response = payload
	}
	return record{kind: kindResponse, id: call.id, payload: payload}
}

// errorRecord converts a handler's error in the same way as gRPC.
func errorRecord(id uint32, err error) record {
	st, ok := status.FromError(err)
	if !ok {
		st = status.FromContextError(err)
	}
	message := st.Proto()
	message.Message = strings.ToValidUTF8(message.Message, "\uFFFD")
	payload, _ := proto.Marshal(message) // The client reports a malformed status as an internal error.
	return record{kind: kindError, id: id, payload: payload}
}
