package callmux

import (
	"context"
	"runtime"
	"sync"
	"time"

	"github.com/lianadb/liana/proto/lazyctx"
)

// deadlineTolerance divides a call's timeout to give the largest difference between its deadline and
// that of another call in the same batch.
const deadlineTolerance = 64

// frame is the state that the calls of one received frame share. The stream's lock guards it.
type frame struct {
	stream   *serverStream
	received time.Time
	calls    int
	queued   int       // calls that no worker has taken yet
	started  sync.Cond // signals that queued has reached 0
	batches  []*batch
}

// batch is a set of calls that Join executes together.
type batch struct {
	key      any // nil once the batch is closed
	items    any // a *[]T
	deadline time.Time
	ctx      lazyctx.Context
	live     int // calls that have not been canceled
	done     sync.WaitGroup
}

// callKey is the context key of a handler's *serverCall.
type callKey struct{}

// Join lets the handlers of one frame do their work together. It adds item to a batch, and returns after
// run has been called once with all items of that batch. run must store each result in its item. Calls share
// a batch only if they arrived in the same frame, pass equal keys and have nearly the same deadline.
// A call that is not multiplexed forms a batch of its own. Equal keys must imply the same T and run.
//
// A batch starts as soon as the handlers of its frame have started, so it never waits for a slow
// handler. The context of run has the values of the first call and the earliest deadline. It is
// canceled when all calls have been canceled.
func Join[K comparable, T any](ctx context.Context, key K, item T, run func(context.Context, []T)) {
	call, _ := ctx.Value(callKey{}).(*serverCall)
	if call == nil {
		run(ctx, []T{item})
		return
	}
	f := call.frame
	deadline, _ := ctx.Deadline()
	f.stream.mu.Lock()
	if f.calls == 1 || call.canceled || call.batch != nil {
		f.stream.mu.Unlock()
		run(ctx, []T{item})
		return
	}
	for _, b := range f.batches {
		if other, ok := b.key.(K); ok && other == key && b.admit(deadline, f.received) {
			items := b.items.(*[]T)
			*items, call.batch = append(*items, item), b
			f.stream.mu.Unlock()
			b.done.Wait()
			return
		}
	}
	items := append(make([]T, 0, f.queued+1), item)
	b := &batch{key: key, items: &items, deadline: deadline, live: 1}
	b.ctx.Parent, b.ctx.Until = context.WithoutCancel(ctx), deadline
	b.done.Add(1)
	defer b.done.Done()
	defer b.ctx.Cancel()
	call.batch = b
	f.collect(b)
	run(&b.ctx, items)
}

// admit adds a call with the given deadline, unless that differs too much from the first call's.
func (b *batch) admit(deadline, received time.Time) bool {
	if deadline.IsZero() != b.deadline.IsZero() {
		return false
	}
	if !deadline.IsZero() && deadline.Sub(b.deadline).Abs() > deadline.Sub(received)/deadlineTolerance {
		return false
	}
	b.live++
	if deadline.Before(b.ctx.Until) {
		b.ctx.Until = deadline
	}
	return true
}

// collect keeps b open until the other calls of the frame have had their chance to join. It releases the
// stream's lock.
func (f *frame) collect(b *batch) {
	mu := &f.stream.mu
	f.batches = append(f.batches, b)
	for f.queued > 0 {
		f.started.Wait()
	}
	mu.Unlock()
	runtime.Gosched() // The last call has only just started.
	mu.Lock()
	b.key = nil
	mu.Unlock()
}
