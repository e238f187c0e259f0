package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/kv"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// Batch serves a batch stream. Each request runs in its own goroutine, because a write can wait for
// a cross-shard update that arrives later on the same stream.
func (s *callsServer) Batch(stream peerv1.Calls_BatchServer) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	session := &batchSession{cancels: map[uint64]context.CancelFunc{}, wake: make(chan struct{}, 1)}
	var sender, handlers sync.WaitGroup
	sender.Go(func() { session.sendLoop(stream, s.stopping) })
	batch, err := stream.Recv()
	for ; err == nil; batch, err = stream.Recv() {
		for _, req := range batch.GetRequests() {
			reqCtx := calltrace.Resume(session.start(ctx, req), s.tracer, req.GetTraceparent())
			handlers.Go(func() {
				res, err := s.Call(reqCtx, req)
				session.finish(req.GetId(), encodeResponse(req, res, err))
			})
		}
		session.cancel(batch.GetCanceled())
	}
	if errors.Is(err, io.EOF) {
		err = nil // The client still waits for the remaining responses.
	} else {
		cancel()
	}
	handlers.Wait()
	close(session.wake)
	sender.Wait()
	return err
}

// encodeResponse encodes the result of req as a one-element BatchResponse.
func encodeResponse(req *peerv1.Request, res *peerv1.Response, err error) []byte {
	if err != nil {
		res = &peerv1.Response{Error: encodeError(err)}
	}
	res.Id = req.GetId()
	item, err := proto.Marshal(&peerv1.BatchResponse{Responses: []*peerv1.Response{res}})
	if err == nil {
		return item
	}
	if req.GetClass() == peerv1.Request_WRITE {
		err = fmt.Errorf("%w: %w", kv.ErrOutcomeUnknown, err)
	}
	return encodeResponse(req, nil, err) // A plain error can always be encoded.
}

// batchSession is the server's state for one batch stream.
type batchSession struct {
	wake chan struct{} // closed after the last response is queued

	mu      sync.Mutex
	cancels map[uint64]context.CancelFunc // by request ID
	queue   [][]byte                      // encoded responses
}

// start registers a request and returns its context.
func (b *batchSession) start(ctx context.Context, req *peerv1.Request) context.Context {
	var cancel context.CancelFunc
	if timeout := durationFromMicros(req.GetTimeoutMicros(), time.Hour); timeout > 0 {
		ctx, cancel = context.WithTimeout(ctx, timeout)
	} else {
		ctx, cancel = context.WithCancel(ctx)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.cancels[req.GetId()] = cancel
	return ctx
}

func (b *batchSession) cancel(ids []uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, id := range ids {
		if cancel := b.cancels[id]; cancel != nil {
			cancel()
		}
	}
}

func (b *batchSession) finish(id uint64, response []byte) {
	b.mu.Lock()
	if cancel := b.cancels[id]; cancel != nil {
		cancel()
		delete(b.cancels, id)
	}
	b.queue = append(b.queue, response)
	b.mu.Unlock()
	notify(b.wake)
}

// sendLoop sends responses until b.wake is closed. It ignores send errors, because a broken stream
// also makes Recv fail.
func (b *batchSession) sendLoop(stream peerv1.Calls_BatchServer, stopping <-chan struct{}) {
	for open := true; open; {
		select {
		case _, open = <-b.wake:
			yieldWhileGrowing(&b.mu, func() int { return len(b.queue) })
		case <-stopping:
			stopping = nil
			_ = stream.Send(&peerv1.BatchResponse{Closing: true})
		}
		for items := b.dequeue(); len(items) > 0; items = b.dequeue() {
			batch := &peerv1.BatchResponse{}
			setItems(batch, items)
			_ = stream.Send(batch)
		}
	}
}

// dequeue removes up to one batch of responses from the queue.
func (b *batchSession) dequeue() (items [][]byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := 0
	for size := 0; n < len(b.queue) && size < batchBytes; n++ {
		size += len(b.queue[n])
	}
	items, b.queue = b.queue[:n:n], b.queue[n:]
	return items
}
