package api

import (
	"context"
	"errors"
	"io"
	"strconv"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// StreamConfig holds the dependencies of StreamMutations. gRPC interceptors run only once per
// stream, so the handler itself must apply the memory limit and timeout to each batch.
type StreamConfig struct {
	Limiter      Limiter
	BatchTimeout time.Duration
	// Stopping is closed when the server starts to shut down.
	Stopping <-chan struct{}
	// Go starts a goroutine that may outlive the RPC handler. Server shutdown waits for the goroutine
	// to exit.
	Go func(func())
}

// Limiter protects the server from overload.
type Limiter interface {
	// ReserveBytes counts the size of req against the server's memory budget. The caller must pass
	// size to ReleaseBytes, even if err is non-nil.
	ReserveBytes(req any) (size int64, err error)
	ReleaseBytes(size int64)
	// PaceRejection may sleep if err is an overload error, to slow down clients that retry immediately.
	PaceRejection(ctx context.Context, err error, req any, size int64)
}

type (
	mutationStream = grpc.BidiStreamingServer[pb.StreamMutationsRequest, pb.StreamMutationsResponse]
	// receivedBatch is the result of one Recv.
	receivedBatch struct {
		req  *pb.StreamMutationsRequest
		err  error
		size int64 // bytes reserved with the Limiter
	}
)

// StreamMutations applies one batch at a time, so that the mutations of a source vertex stay in
// order across batches. It reads one batch ahead and relies on HTTP/2 flow control for
// backpressure. A rejected batch ends the stream, because later batches must not overtake it. The
// client resumes on a new stream after the last acknowledged sequence number.
func (s *graphService) StreamMutations(stream mutationStream) error {
	next, done := make(chan receivedBatch), make(chan struct{})
	defer close(done)
	s.streams.Go(func() {
		for {
			r := s.receive(stream)
			select {
			case next <- r:
			case <-done:
				s.streams.Limiter.ReleaseBytes(r.size)
				return
			}
			if r.err != nil {
				return
			}
		}
	})
	// token is the merged consistency token of all batches so far. The server merges the tokens
	// because the client sends batches without waiting for responses, and so cannot pass one batch's
	// token to the next. Shrinking the merged token may require waiting for other shards, so it is
	// deferred until the client uses the token in a unary call.
	var token graph.Token
	for {
		select {
		case <-s.streams.Stopping:
			return rpcerr.ErrStopping
		default:
		}
		r := <-next // This cannot block shutdown, which interrupts Recv.
		if errors.Is(r.err, io.EOF) {
			return nil
		}
		if err := s.handleReceived(stream, r, &token); err != nil {
			s.streams.Limiter.PaceRejection(stream.Context(), err, nil, r.size)
			return err
		}
	}
}

func (s *graphService) handleReceived(stream mutationStream, r receivedBatch, token *graph.Token) error {
	defer s.streams.Limiter.ReleaseBytes(r.size)
	if r.err != nil {
		return r.err
	}
	req := r.req
	session, err := parseSession(req)
	if err != nil {
		return withSequence(req, err)
	}
	ctx, cancel := context.WithTimeout(stream.Context(), s.streams.BatchTimeout)
	defer cancel()
	start := time.Now()
	a, err := s.mutateBatch(ctx, req.GetMutations(), req.GetWait(), "")
	s.metrics.ObserveStreamBatch(time.Since(start))
	if err != nil {
		return withSequence(req, err)
	}
	if session.token != nil {
		session.token.Merge(token) // In this order, a token from another cluster cannot replace the stream's.
		*token = *session.token
	}
	token.Merge(resultToken(token, a.token))
	return stream.Send(&pb.StreamMutationsResponse{
		Sequence: req.GetSequence(), Outcomes: a.outcomes, Errors: a.errors, Token: token.Encode(),
	})
}

// receive reads the next batch and reserves memory for it.
func (s *graphService) receive(stream mutationStream) (r receivedBatch) {
	if r.req, r.err = stream.Recv(); r.err != nil {
		return r
	}
	if r.size, r.err = s.streams.Limiter.ReserveBytes(r.req); r.err != nil {
		r.err = withSequence(r.req, r.err)
	}
	return r
}

// withSequence adds the sequence number of the rejected batch to err.
func withSequence(req *pb.StreamMutationsRequest, err error) error {
	return rpcerr.WithMetadata(err, "sequence", strconv.FormatUint(req.GetSequence(), 10))
}
