package client

import (
	"context"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/lianadb/liana/proto/callmux"
)

// A CallObserver records metrics or traces. It is called in the caller's goroutine when a call starts, with a
// method such as "liana.v1.Graph/AddEdge". Retries and hedges belong to the same call. Each page of an iterator
// is a call of its own, and so is a request that a session repeats after it has discarded an unusable token.
//
// It returns the W3C traceparent to send to the server, or "" for none. A value that exceeds 128 bytes or is not
// printable ASCII is not sent. If end is not nil, it is called once with the call's error, which is nil even if
// some items of a batch failed. For a stream, end may run in another goroutine.
type CallObserver func(ctx context.Context, method string) (traceparent string, end func(error))

// observe reports the start of c, and returns the function that reports its end, or nil.
func (c *call) observe(ctx context.Context) func(error) {
	observer := c.conn.cfg.Observer
	if observer == nil {
		return nil
	}
	parent, end := observer(ctx, strings.TrimPrefix(c.name, "/"))
	if len(parent) <= callmux.MaxTraceparentBytes && isPrintable(parent) {
		c.traceparent = parent
	}
	return end
}

// withTraceparent returns the context for an attempt that is not multiplexed.
func (c *call) withTraceparent(ctx context.Context) context.Context {
	if c.traceparent == "" {
		return ctx
	}
	md, ok := metadata.FromOutgoingContext(ctx)
	if !ok {
		md = metadata.MD{}
	}
	md.Set("traceparent", c.traceparent)
	return metadata.NewOutgoingContext(ctx, md)
}
