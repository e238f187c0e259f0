// Package calltrace notes where a call spends its time: for the log of slow calls, and as spans
// where somebody traces. Where nobody does either, a step costs a look into its context.
package calltrace

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"
)

// Tracer makes spans of steps, and takes them from node to node.
type Tracer interface {
	// Start begins a span below that of ctx, for as long as until end is called.
	Start(ctx context.Context, name string) (inner context.Context, end func())
	// Inject writes down the span of ctx, and Extract reads it.
	Inject(ctx context.Context) string
	Extract(ctx context.Context, span string) context.Context
}

// maxSteps bounds what is noted of a call: a batch may ask hundreds of shards.
const maxSteps = 16

// Trace is the way of one call.
type Trace struct {
	start  time.Time
	tracer Tracer // nil: nobody traces

	mu      sync.Mutex
	steps   []step
	inline  [4]step // what most calls need: with it a trail is one allocation
	dropped int     // steps that were not noted
}

type step struct {
	name     string
	from, to time.Duration // to is 0 while it is under way
}

type contextKey struct{}

// New begins the trail of a call that began at a time. t may be nil.
func New(ctx context.Context, start time.Time, t Tracer) (context.Context, *Trace) {
	trace := &Trace{start: start, tracer: t}
	trace.steps = trace.inline[:0]
	return context.WithValue(ctx, contextKey{}, trace), trace
}

// Step is a step under way.
type Step struct {
	trace *Trace
	index int
	end   func()
}

// Start notes that the call enters a step, for which the context returned is to be used.
func Start(ctx context.Context, name string) (context.Context, Step) {
	t, _ := ctx.Value(contextKey{}).(*Trace)
	if t == nil {
		return ctx, Step{}
	}
	s := Step{trace: t, index: -1}
	if t.tracer != nil {
		ctx, s.end = t.tracer.Start(ctx, name)
	}
	from := time.Since(t.start)
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.steps) == maxSteps {
		t.dropped++
		return ctx, s
	}
	s.index = len(t.steps)
	t.steps = append(t.steps, step{name: name, from: from})
	return ctx, s
}

// End ends the step.
func (s Step) End() {
	if s.trace == nil {
		return
	}
	if s.end != nil {
		s.end()
	}
	if s.index < 0 {
		return
	}
	to := time.Since(s.trace.start)
	s.trace.mu.Lock()
	s.trace.steps[s.index].to = to
	s.trace.mu.Unlock()
}

// String lists the steps in the order in which they began, with their times in ms since the
// call did.
func (t *Trace) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out strings.Builder
	for i, s := range t.steps {
		if i > 0 {
			out.WriteString(", ")
		}
		fmt.Fprintf(&out, "%s %.1f-", s.name, s.from.Seconds()*1e3)
		if s.to > 0 {
			fmt.Fprintf(&out, "%.1f", s.to.Seconds()*1e3)
		}
	}
	if t.dropped > 0 {
		fmt.Fprintf(&out, ", and %d more", t.dropped)
	}
	return out.String()
}

// Inject writes down the span of ctx for another node; "" where nobody traces.
func Inject(ctx context.Context) string {
	if t, _ := ctx.Value(contextKey{}).(*Trace); t != nil && t.tracer != nil {
		return t.tracer.Inject(ctx)
	}
	return ""
}

// Resume goes on below a span of another node. t may be nil.
func Resume(ctx context.Context, t Tracer, span string) context.Context {
	if t == nil || span == "" {
		return ctx
	}
	ctx, _ = New(t.Extract(ctx, span), time.Now(), t)
	return ctx
}
