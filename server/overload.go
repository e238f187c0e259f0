package server

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/server/internal/capacity"
)

// respCommandBytes is the typical size of a Redis-protocol write command.
const respCommandBytes = 32

// paceRejection delays the response to a write if err is an overload error and such rejections are
// frequent. The delay slows down clients that retry immediately. paceRejection clears req, which
// may be nil, to free its memory during the delay.
func (c *interceptor) paceRejection(ctx context.Context, err error, req any, size int64) {
	if !errors.Is(err, admission.ErrOverloaded) && !errors.Is(err, capacity.ErrExhausted) {
		return
	}
	if m, ok := req.(proto.Message); ok {
		proto.Reset(m)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.stopping, cancel)()
	c.rejections.Wait(ctx, int(size))
}

// paceRESPRejection applies paceRejection to a write on the Redis-protocol port.
func (c *interceptor) paceRESPRejection(ctx context.Context, err error, edits int) {
	c.paceRejection(ctx, err, nil, int64(edits)*respCommandBytes)
}

// admission emits the admission control metrics of one class of writes: small writes or batches.
func (e emitter) admission(class string, s admission.Stats) {
	e.gauge("liana_admission_limit_items", "Current limit on edge and counter updates in flight.", float64(s.Limit),
		"class", class)
	e.gauge("liana_admission_in_flight_items",
		"Edge and counter updates that passed admission control and have not finished.", float64(s.InFlight),
		"class", class)
	e.gauge("liana_admission_queued_items",
		"Edge and counter updates queued by admission control.", float64(s.Queued), "class", class)
	e.gauge("liana_admission_queue_delay_seconds",
		"Expected time that a write waits in the admission queue of the busiest API key.",
		s.QueueDelay.Seconds(), "class", class)
	e.counter("liana_admission_rejected_total", "Writes that admission control rejected with OVERLOADED.",
		float64(s.Rejected), "class", class)
}
