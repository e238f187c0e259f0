// Package calltrace records the timed steps of a request for the slow request log, and reports the
// same steps as spans if distributed tracing is enabled. It records only step names and times,
// never request data. For an untraced request, a step costs one context lookup.
package calltrace

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"
)

// Tracer connects steps to a distributed tracing system.
type Tracer interface {
	// Start starts a child of the span in ctx. The caller must call end to finish it.
	Start(ctx context.Context, name string) (inner context.Context, end func())
	// Inject serializes the span context in ctx for another node. Extract reverses it.
	Inject(ctx context.Context) string
	Extract(ctx context.Context, span string) context.Context
}

// maxSteps limits the steps recorded per request, because a batch may involve hundreds of shards.
const maxSteps = 16

// Trace holds the steps of one request. It is safe for concurrent use.
type Trace struct {
	start  time.Time
	tracer Tracer // nil if distributed tracing is disabled

	mu      sync.Mutex
	steps   []step
	inline  [4]step // initial storage for steps, which saves most requests an allocation
	dropped int     // number of steps beyond maxSteps
}

type step struct {
	name     string
	from, to time.Duration // relative to Trace.start; to is 0 until the step ends
}

type contextKey struct{}

// traceContext holds a context and its Trace in one allocation.
type traceContext struct {
	context.Context
	trace Trace
}

func (c *traceContext) Value(key any) any {
	if _, ok := key.(contextKey); ok {
		return &c.trace
	}
	return c.Context.Value(key)
}

// New returns a context that carries a new Trace for a request with the given start time. t may be
// nil.
func New(ctx context.Context, start time.Time, t Tracer) (context.Context, *Trace) {
	c := &traceContext{ctx, Trace{start: start, tracer: t}}
	c.trace.steps = c.trace.inline[:0]
	return c, &c.trace
}

// SharedContext is a context whose steps go to a Trace that it shares with other requests.
type SharedContext struct {
	context.Context
	Trace *Trace
}

// Value implements context.Context.
func (c *SharedContext) Value(key any) any {
	if _, ok := key.(contextKey); ok {
		return c.Trace
	}
	return c.Context.Value(key)
}

// Step is a step in progress.
type Step struct {
	trace *Trace
	index int
	end   func()
}

// Start starts a step. The caller should use the returned context for it and must call End.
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

// String lists the steps in start order, with times in milliseconds since the request started. For
// example: "redis 0.1-1.1, storage 1.2-14.9".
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

// Inject serializes the span context in ctx for another node. It returns "" if distributed tracing
// is disabled.
func Inject(ctx context.Context) string {
	if t, _ := ctx.Value(contextKey{}).(*Trace); t != nil && t.tracer != nil {
		return t.tracer.Inject(ctx)
	}
	return ""
}

// IsSampled reports whether ctx belongs to a distributed trace that is being recorded. W3C Trace Context
// stores that flag in the lowest bit of the hexadecimal span context.
func IsSampled(ctx context.Context) bool {
	span := Inject(ctx)
	return span != "" && strings.ContainsAny(span[len(span)-1:], "13579bdf")
}

// Resume continues a trace that another node started. span is the string that Inject returned on
// that node. t may be nil.
func Resume(ctx context.Context, t Tracer, span string) context.Context {
	if t == nil || span == "" {
		return ctx
	}
	ctx, _ = New(t.Extract(ctx, span), time.Now(), t)
	return ctx
}
