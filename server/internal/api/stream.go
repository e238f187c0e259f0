package api

import (
	"context"
	"errors"
	"io"
	"strconv"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// StreamConfig holds the dependencies of StreamMutations. gRPC interceptors run only once per
// stream, so the handler itself must apply the memory limit and timeout to each batch.
type StreamConfig struct {
	// NewLimiter returns the limiter for the stream with the given context.
	NewLimiter   func(context.Context) Limiter
	BatchTimeout time.Duration
	// Stopping is closed when the server starts to shut down.
	Stopping <-chan struct{}
	// Go starts a goroutine that may outlive the RPC handler. Server shutdown waits for the goroutine
	// to exit.
	Go func(func())
}

// Limiter protects the server from overload.
type Limiter interface {
	// ReserveBytes counts the size of req against the caller's memory budget. The caller must pass
	// size to ReleaseBytes, even if err is non-nil.
	ReserveBytes(req any) (size int64, err error)
	ReleaseBytes(size int64)
	// PaceRejection may sleep if err is an overload error, to slow down clients that retry immediately.
	PaceRejection(ctx context.Context, err error, req any, size int64)
}

// These constants limit the batches that wait in a stream's queue. They therefore also limit how
// many batches are combined into one write. A batch that exceeds a limit by itself is queued alone.
const (
	maxQueuedMutations = 8192 // must not exceed graph.MaxBatch
	maxQueuedBytes     = 512 << 10
	maxQueuedBatches   = 128
)

type mutationStream = grpc.BidiStreamingServer[pb.StreamMutationsRequest, pb.StreamMutationsResponse]

// receivedBatch is the result of one Recv.
type receivedBatch struct {
	req   *pb.StreamMutationsRequest
	token *graph.Token // the request's consistency token, or nil
	id    graph.WriteID
	err   error
	size  int64 // bytes reserved with the Limiter
}

// weight returns how much of the queue's capacity the batch uses. A full queue has the weight
// maxQueuedMutations.
func (b receivedBatch) weight() int64 {
	bySize := b.size * maxQueuedMutations / maxQueuedBytes
	return min(max(int64(len(b.req.GetMutations())), bySize, maxQueuedMutations/maxQueuedBatches), maxQueuedMutations)
}

// batchPipeline is the state of one StreamMutations call.
type batchPipeline struct {
	service *graphService
	stream  mutationStream
	queue   chan receivedBatch
	limiter Limiter
	room    *semaphore.Weighted // free space in queue; see receivedBatch.weight
	// token is the merged consistency token of all batches so far. The server merges the tokens
	// because the client sends batches without waiting for responses, and so cannot pass one batch's
	// token to the next. Shrinking the merged token may require waiting for other shards, so it is
	// deferred until the client uses the token in a unary call.
	token graph.Token
}

// StreamMutations uses group commit: the batches that arrive during one write are combined into the
// next. Writes never overlap, so the mutations of a source vertex stay in order even if the router
// retries some of them. HTTP/2 flow control provides backpressure. A rejected batch ends the stream,
// because later batches must not overtake it. The client resumes on a new stream after the last
// acknowledged sequence number.
func (s *graphService) StreamMutations(stream mutationStream) error {
	p := &batchPipeline{
		service: s,
		stream:  stream,
		queue:   make(chan receivedBatch, maxQueuedBatches),
		room:    semaphore.NewWeighted(maxQueuedMutations),
		limiter: s.streams.NewLimiter(stream.Context()),
	}

	// This context ends only when the handler returns, so that the handler receives the stream's error.
	running, stop := context.WithCancel(context.Background())
	defer stop()
	s.streams.Go(func() { p.fillQueue(running) })

	for {
		batches := p.takeQueued() // This does not delay shutdown, because shutdown interrupts Recv.
		err := p.applyAll(batches)
		if last := batches[len(batches)-1]; err == io.EOF && last.err == io.EOF {
			return nil
		} else if err != nil {
			p.limiter.PaceRejection(stream.Context(), err, nil, last.size)
			return err
		}
	}
}

// fillQueue receives batches and queues them until an error occurs. When the context running ends,
// it discards the queued batches.
func (p *batchPipeline) fillQueue(running context.Context) {
	for {
		b := p.receive()
		if p.room.Acquire(running, b.weight()) != nil {
			p.limiter.ReleaseBytes(b.size)
			break
		}
		p.queue <- b
		if b.err != nil {
			break
		}
	}
	<-running.Done()
	for len(p.queue) > 0 {
		p.limiter.ReleaseBytes((<-p.queue).size)
	}
}

// receive reads the next batch and reserves memory for it. It also performs the checks that apply
// to a single batch, because the batch may later be combined with others.
func (p *batchPipeline) receive() (b receivedBatch) {
	if b.req, b.err = p.stream.Recv(); b.err != nil {
		return b
	}

	if b.size, b.err = p.limiter.ReserveBytes(b.req); b.err == nil {
		b.token, b.err = p.service.sessions.parse(b.req.GetToken())
	}
	if b.err == nil {
		b.id, b.err = decodeWriter(b.req.GetWriter())
	}
	if b.err == nil {
		b.err = validateTimeUnits(b.req.GetMutations(), b.req.GetAllow1970())
	}

	if b.err != nil {
		b.err = withSequence(b.req, b.err)
	}
	return b
}

// takeQueued waits for a batch and returns all that are queued.
func (p *batchPipeline) takeQueued() (batches []receivedBatch) {
	var weight int64
	for len(batches) == 0 || len(p.queue) > 0 {
		b := <-p.queue
		batches, weight = append(batches, b), weight+b.weight()
	}
	p.room.Release(weight)
	return batches
}

// applyAll applies batches in order up to the first error, and releases their memory. Consecutive
// batches with the same options form a group.
func (p *batchPipeline) applyAll(batches []receivedBatch) error {
	var size int64
	for _, b := range batches {
		size += b.size
	}
	defer p.limiter.ReleaseBytes(size)

	for len(batches) > 0 {
		if err := batches[0].err; err != nil {
			return err
		}

		n := 1
		for n < len(batches) && batches[n].err == nil && sameOptions(batches[n].req, batches[0].req) {
			n++
		}
		if err := p.applyGroup(batches[:n]); err != nil {
			return err
		}
		batches = batches[n:]
	}
	return nil
}

func sameOptions(a, b batchOptions) bool {
	return a.GetWait() == b.GetWait() && a.GetAllowOld() == b.GetAllowOld() &&
		a.GetCause() == b.GetCause()
}

// applyGroup applies a group of batches with one write and responds to each.
func (p *batchPipeline) applyGroup(group []receivedBatch) error {
	s := p.service
	select {
	case <-s.streams.Stopping:
		return rpcerr.ErrStopping
	default:
	}

	var mutations []*pb.Mutation
	var ids batchIDs
	for _, b := range group {
		mutations = append(mutations, b.req.GetMutations()...)
		ids = append(ids, callID{first: b.id, count: len(b.req.GetMutations())})
	}

	ctx, cancel := context.WithTimeout(p.stream.Context(), s.streams.BatchTimeout)
	defer cancel()
	start := time.Now()
	result, err := s.mutateBatch(ctx, mutations, group[0].req, ids)
	if errors.Is(err, graph.ErrSchemaChanged) && !graph.IsOutcomeUnknown(err) {
		// The rejection has updated this node's schema.
		result, err = s.mutateBatch(ctx, mutations, group[0].req, ids)
	}

	if err != nil && len(group) > 1 && ctx.Err() == nil && !graph.IsOutcomeUnknown(err) {
		// Nothing was applied. Apply the batches separately to find the one that is rejected.
		for i := range group {
			if err := p.applyGroup(group[i : i+1]); err != nil {
				return err
			}
		}
		return nil
	}

	for range group {
		s.metrics.ObserveStreamBatch(time.Since(start))
	}
	if err != nil {
		return withSequence(group[0].req, err)
	}
	return p.respond(group, result)
}

// respond divides the result of a group among its batches.
func (p *batchPipeline) respond(group []receivedBatch, result batchResult) error {
	var start uint32
	for _, b := range group {
		if b.token != nil {
			// Merge into the request's token instead of the reverse, so that a token from another
			// cluster cannot replace the stream's token.
			b.token.Merge(&p.token)
			p.token = *b.token
		}
		p.token.Merge(result.token)
		p.service.sessions.stamp(&p.token)

		end := start + uint32(len(b.req.GetMutations()))
		resp := &pb.StreamMutationsResponse{
			Sequence:       b.req.GetSequence(),
			Outcomes:       result.outcomes[start:end],
			Token:          p.token.Encode(),
			PreviousLabels: result.previousLabels(int(start), int(end)),
			Quotas:         result.quotas(int(start), int(end)),
		}
		for ; len(result.errors) > 0 && result.errors[0].Index < end; result.errors = result.errors[1:] {
			result.errors[0].Index -= start
			resp.Errors = append(resp.Errors, result.errors[0])
		}

		if err := p.stream.Send(resp); err != nil {
			return err
		}
		start = end
	}
	return nil
}

// withSequence adds the sequence number of the rejected batch to err.
func withSequence(req *pb.StreamMutationsRequest, err error) error {
	return rpcerr.WithMetadata(err, "sequence", strconv.FormatUint(req.GetSequence(), 10))
}
