package api

import (
	"context"
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/kv"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// A Prepared is a decoded request that writes one edge or counter. It is handled in three steps: [Services.Prepare],
// [Apply] and Finish. Several writes can be applied together, and then share an admission permit, a forwarded
// request and a command. The gRPC handlers run the same steps for one write.
//
// A caller cannot tell whether its write has shared a batch. Each write keeps its own result and token. Only writes
// to the same shards are combined, so an unavailable shard delays no other write. If the backend rejects a batch for
// a reason that may concern only one write, Finish repeats the write alone.
type Prepared interface {
	// Context returns the context with which to apply the write.
	Context() context.Context
	// Finish returns the response or the error of the request.
	Finish() (response any, err error)

	member() *batchMember
	// apply sends a batch that starts with the receiver to the backend, and stores each result in its write.
	apply(ctx context.Context, batch []Prepared) error
}

// batchMember is the part of a Prepared that does not depend on what it writes.
type batchMember struct {
	ctx     context.Context
	key     batchKey
	session session
	err     error // the error of the whole batch
	shared  bool  // whether the batch had other writes
}

// batchKey decides which writes may share a batch: those with equal keys.
type batchKey struct {
	schemaVersion uint64
	shard         uint32
	inverseShard  uint32
	wait          graph.Wait
	counter       bool
}

func (m *batchMember) Context() context.Context { return m.ctx }

func (m *batchMember) member() *batchMember { return m }

// IsSingleWrite reports whether Services.Prepare accepts the requests of a gRPC method.
func IsSingleWrite(method string) bool {
	switch method {
	case pb.Graph_AddEdge_FullMethodName,
		pb.Graph_UpdateEdge_FullMethodName,
		pb.Graph_DeleteEdge_FullMethodName,
		pb.Graph_ToggleEdge_FullMethodName,
		pb.Counters_IncrBy_FullMethodName,
		pb.Counters_Set_FullMethodName,
		pb.Counters_Delete_FullMethodName:
		return true
	}
	return false
}

// Prepare decodes a request of a method for which IsSingleWrite is true. It waits only for string IDs.
func (s *Services) Prepare(ctx context.Context, req any) (Prepared, error) {
	switch req := req.(type) {
	case edgeWriteRequest:
		return s.graph.prepare(ctx, req)
	case writeRequest:
		return s.counters.prepare(ctx, req)
	}
	return nil, errNoSingleWrite(req)
}

func errNoSingleWrite(req any) error { return fmt.Errorf("bug: a %T is not a single write", req) }

// ShareBatch reports whether two writes may be applied together.
func ShareBatch(a, b Prepared) bool { return a.member().key == b.member().key }

// Apply sends writes that may share a batch to the backend. ctx must have the values of one write's context.
func Apply(ctx context.Context, batch []Prepared) {
	for _, w := range batch {
		s := w.member()
		s.err = kv.ErrOutcomeUnknown // The error remains if the backend panics.
		s.shared = len(batch) > 1
	}

	err := batch[0].apply(ctx, batch)
	for _, w := range batch {
		w.member().err = err
	}
}

// writeAlone runs the remaining steps of a write, given the results of preparing it.
func writeAlone[Response any](w Prepared, err error) (*Response, error) {
	if err != nil {
		return nil, err
	}

	Apply(w.Context(), []Prepared{w})
	response, err := w.Finish()
	if err != nil {
		return nil, err
	}
	return response.(*Response), nil
}

// retryAloneIfNeeded applies w again by itself if it may have failed because of another write in its batch.
// failure is the error in w's own result.
func retryAloneIfNeeded(w Prepared, failure error) {
	if s := w.member(); s.shared && (mayConcernOneWrite(s.err) || isInvalid(failure)) {
		Apply(s.ctx, []Prepared{w})
	}
}

// mayConcernOneWrite reports whether err, the error of a whole batch, means that nothing was changed and
// that a write may succeed without the others. For example, a full disk still accepts deletes.
func mayConcernOneWrite(err error) bool {
	return err != nil && !graph.IsOutcomeUnknown(err) && !graph.CanRetryWrite(err) &&
		!errors.Is(err, admission.ErrOverloaded) && !errors.Is(err, context.DeadlineExceeded)
}

// isInvalid reports whether a write failed validation. That is reported for all writes that were sent to
// one node if any of them is invalid.
func isInvalid(err error) bool {
	_, ok := errors.AsType[*graph.InvalidError](err)
	return ok
}
