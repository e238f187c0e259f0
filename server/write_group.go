package server

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/proto/callmux"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/api"
)

// serveWrites is the callmux.GroupHandler of the calls that write one edge or counter. It runs the steps of a unaryCall
// for each, so a call is limited and recorded as if it were alone. Their first attempts share an api.WriteGroup.
func (s *Server) serveWrites(group *callmux.Group) {
	g := s.newWriteGroup(group)
	for call, req := range group.Calls() {
		g.add(call, req)
	}

	for _, b := range g.batches {
		group.Schedule(b, b.calls)
	}
	if len(g.rejected.calls) > 0 {
		group.Schedule(&g.rejected, g.rejected.calls)
	}
}

// writeGroup divides the calls of a callmux.Group into batches.
type writeGroup struct {
	server *Server
	ctx    context.Context // has the values of the stream
	schema *graph.Schema
	writes *api.WriteGroup
	alone  grpc.UnaryHandler // makes the later attempts of a call

	latest   callGroup     // of the latest call
	denied   error         // why that is not authorized, or nil
	unused   []writeCall   // memory for the remaining calls
	batches  []*writeBatch // in the order of the batches of writes
	rejected writeBatch    // the calls that have failed before they could join a batch
}

// writeCall is a multiplexed call that writes one edge or counter.
type writeCall struct {
	unaryCall
	traced  calltrace.SharedContext
	sampled bool  // whether a distributed trace records the steps of the call
	err     error // if non-nil, it is the result of the first attempt
	// handled is false if the call has failed outside of its handler. Another schema would not help then.
	handled bool
}

// writeBatch is the callmux.Work of an api.WriteBatch.
type writeBatch struct {
	writes  api.WriteBatch // nil for the rejected calls
	calls   []*callmux.ServerCall
	members []*writeCall // one for each call
}

func (s *Server) newWriteGroup(group *callmux.Group) *writeGroup {
	g := &writeGroup{
		server: s,
		ctx:    group.Context(),
		schema: s.interceptor.schema(),
		alone:  s.services.WriteAlone,
		unused: make([]writeCall, group.Len()),
	}

	// The types of a restricted key are checked against g.schema, so the writes must use that too.
	ctx := g.ctx
	if caller, _ := ctx.Value(callerKey{}).(*auth.Caller); caller != nil && caller.HasTypeRestriction() {
		ctx = graph.WithSchemaVersion(ctx, g.schema.Version)
	}
	g.writes = s.services.NewWriteGroup(ctx, group.Len())
	return g
}

// add admits and decodes a call, and puts it into a batch.
func (g *writeGroup) add(call *callmux.ServerCall, req proto.Message) {
	w := &g.unused[0]
	g.unused = g.unused[1:]

	if g.latest.method != call.Method() {
		g.latest.open(g.server.interceptor, call.Method())
		g.denied = g.latest.authorize(g.ctx)
	}
	w.callGroup = g.latest

	w.begin(g.server.beginMultiplexed(call, call, &w.unaryCall), req, g.alone)
	if w.endSpan != nil {
		w.startTrace()
		w.sampled = calltrace.IsSampled(w.ctx)
	}

	// A canceled call is alone so that it has no effect, and a sampled one so that its trace has all its steps.
	b := g.findBatch(w, call.Canceled() || w.sampled)
	b.calls = append(b.calls, call)
	b.members = append(b.members, w)
}

// findBatch runs the steps of w that precede its write, and returns its batch.
func (g *writeGroup) findBatch(w *writeCall, alone bool) *writeBatch {
	index, err := g.decode(w, alone)
	if err != nil {
		w.err = err
		return &g.rejected
	}

	if index == len(g.batches) {
		size := g.writes.Batch(index).Capacity()
		g.batches = append(g.batches, &writeBatch{
			writes:  g.writes.Batch(index),
			calls:   make([]*callmux.ServerCall, 0, size),
			members: make([]*writeCall, 0, size),
		})
	}
	return g.batches[index]
}

func (g *writeGroup) decode(w *writeCall, alone bool) (batch int, err error) {
	defer func() { err = w.interceptor.panicToError(w.method, recover(), err) }()

	if g.denied != nil {
		return 0, g.denied
	}
	if err := w.admit(); err != nil {
		return 0, err
	}
	if err := w.beginAttempt(g.schema); err != nil {
		return 0, err
	}

	w.handled = true
	return g.writes.Add(w.req, alone)
}

// Run implements callmux.Work.
func (b *writeBatch) Run(ctx context.Context) {
	if b.writes == nil {
		return
	}

	first := b.members[0]
	defer func() { first.err = first.interceptor.panicToError(first.method, recover(), nil) }()

	if first.sampled {
		ctx = first.ctx
	} else if first.interceptor.slowThreshold > 0 {
		ctx = b.shareTrace(ctx)
	}
	b.writes.Apply(ctx)
}

// shareTrace returns a context whose steps appear in the log of each call that turns out to be slow.
func (b *writeBatch) shareTrace(ctx context.Context) context.Context {
	ctx, trace := calltrace.New(ctx, b.members[0].start, nil)
	for _, w := range b.members {
		w.trace = trace
		w.traced = calltrace.SharedContext{Context: w.ctx, Trace: trace}
		w.ctx = &w.traced
	}
	return ctx
}

// Finish implements callmux.Work.
func (b *writeBatch) Finish(i int) (resp any, err error) {
	w := b.members[i]
	if w.trace == nil {
		w.startTrace()
	}
	defer func() { err = w.end(resp, err, recover()) }()

	if err = w.err; err == nil {
		resp, err = b.writes.Response(w.ctx, i)
	}

	// A later attempt is a group of its own.
	switch {
	case errors.Is(err, api.ErrRepeatAlone):
		w.attempts--
		return w.invoke()
	case w.handled && w.mustRepeat(err):
		return w.invoke()
	}
	return resp, err
}
