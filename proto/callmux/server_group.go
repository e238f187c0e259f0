package callmux

import (
	"context"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/proto/lazyctx"
)

// A GroupHandler starts the calls of a group. It must pass each call that [Group.Calls] yields to [Group.Schedule]
// exactly once. It must not wait, because all of these calls would wait with it.
type GroupHandler func(g *Group)

// A Group is the calls for one GroupHandler that have arrived on a stream while none of them had started. They can
// come from several frames, and have nearly the same deadline.
type Group struct {
	stream  *serverStream
	handler *GroupHandler
	calls   []*ServerCall

	// Only the worker that runs the handler uses these fields.
	worker   *worker
	batches  []*batch
	rejected []rejection
}

// rejection is a call of a group that does not reach the handler, and its result.
type rejection struct {
	call   *ServerCall
	result record
}

// Work is what several calls of a group do together.
type Work interface {
	// Run does the work, and may wait. ctx has the values of the stream and the earliest deadline of the calls. It is
	// canceled when all of them have been canceled.
	Run(ctx context.Context)
	// Finish returns the result of the call with index i. The server calls it exactly once for each call, after Run.
	//
	// It finishes the calls one after another. If Finish blocks, the other calls continue on another goroutine. That
	// happens at once if it invokes Done on its call. If it blocks in another way, such as on a disk read, it delays
	// the others by up to 10 ms.
	Finish(i int) (response any, err error)
}

// batch is the calls that share a Work.
type batch struct {
	work  Work
	calls []*ServerCall
	ctx   lazyctx.Context
	live  int // calls that have not been canceled; the stream's lock guards it
}

// Context returns a context with the values of the stream. It is never canceled.
func (g *Group) Context() context.Context { return g.stream.values }

// Len returns the most calls that Calls can yield.
func (g *Group) Len() int { return len(g.calls) }

// Calls yields each call with its request. It decodes a request only when the previous one has been handled, so the
// handler can limit their memory. The server itself answers a call that is declined or cannot be decoded. The handler
// must use Calls exactly once, and to its end.
func (g *Group) Calls() iter.Seq2[*ServerCall, proto.Message] {
	return func(yield func(*ServerCall, proto.Message) bool) {
		var accepted *method
		for _, call := range g.calls {
			if call.method != accepted && !g.worker.accept(call) {
				g.rejected = append(g.rejected, rejection{call, declinedRecord(call.id)})
				continue
			}
			accepted = call.method

			request, ok := g.worker.takeRequest(call)
			if !ok {
				g.rejected = append(g.rejected, rejection{call, declinedRecord(call.id)})
				continue
			}

			message := call.method.newRequest()
			if err := decodeRequest(request, message); err != nil {
				g.rejected = append(g.rejected, rejection{call, errorRecord(call.id, err)})
			} else if !yield(call, message) {
				return
			}
		}
	}
}

// Schedule makes the calls share w, which starts when the handler has returned. The works of a group run
// concurrently. Schedule retains the slice, which must not be empty.
func (g *Group) Schedule(w Work, calls []*ServerCall) {
	b := &batch{work: w, calls: calls}
	b.ctx.Parent = g.stream.values
	b.ctx.Until = calls[0].Until
	for _, call := range calls[1:] {
		if call.Until.Before(b.ctx.Until) {
			b.ctx.Until = call.Until
		}
	}
	g.batches = append(g.batches, b)
}

// deadlineTolerance divides a call's timeout to give the largest difference between its deadline and
// that of the first call in its group.
const deadlineTolerance = 64

// admits reports whether a call may join the group. timeout is that of the call.
func (g *Group) admits(call *ServerCall, timeout time.Duration) bool {
	first := g.calls[0]
	switch {
	case g.handler != call.method.group:
		return false
	case call.Until.IsZero() || first.Until.IsZero():
		return call.Until.IsZero() == first.Until.IsZero()
	}
	return call.Until.Sub(first.Until).Abs() <= timeout/deadlineTolerance
}

// joinGroupLocked adds a call to a group that has not started. The first call of a group stands for it in the queue.
func (s *serverStream) joinGroupLocked(call *ServerCall, timeout time.Duration) {
	for _, g := range s.groups {
		if g.admits(call, timeout) {
			g.calls = append(g.calls, call)
			return
		}
	}

	calls := append(make([]*ServerCall, 0, callBlock), call)
	s.groups = append(s.groups, &Group{stream: s, handler: call.method.group, calls: calls})
	call.step = stepGroup
	s.queue.pushBack(call)
}

// startGroupLocked runs the handler of the group that starts with first, and queues its batches. It releases the lock
// meanwhile.
func (s *serverStream) startGroupLocked(w *worker, first *ServerCall) {
	i := slices.IndexFunc(s.groups, func(g *Group) bool { return g.calls[0] == first })
	g := s.groups[i]
	s.groups = slices.Delete(s.groups, i, i+1)

	s.mu.Unlock()
	g.worker = w
	(*g.handler)(g)
	s.mu.Lock()

	s.endExclusiveLocked(first)
	for _, b := range slices.Backward(g.batches) {
		s.queueBatchLocked(b)
	}
	for _, r := range g.rejected {
		s.wakeSpareLocked() // completeLocked may block, and queued calls must not wait for it.
		s.completeLocked(r.call, r.result)
	}
}

func (s *serverStream) queueBatchLocked(b *batch) {
	for i, call := range b.calls {
		call.batch = b
		call.index = i
		if !call.canceled.Load() {
			b.live++
		}
	}
	if b.live == 0 {
		b.ctx.Cancel()
	}

	b.calls[0].step = stepRun
	s.queue.pushFront(b.calls[0])
}

// runBatchLocked runs a batch, and queues its calls to be finished. It releases the lock meanwhile.
func (s *serverStream) runBatchLocked(b *batch) {
	s.mu.Unlock()
	b.work.Run(&b.ctx)
	b.ctx.Cancel()
	s.mu.Lock()

	for _, call := range slices.Backward(b.calls) {
		call.step = stepFinish
		s.queue.pushFront(call)
	}
}
