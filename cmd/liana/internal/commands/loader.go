package commands

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/retry"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Limits of a load.
const (
	maxBatch        = 10_000  // mutations in one request, the API's limit
	maxBatchBytes   = 1 << 20 // keeps a request well below gRPC's default limit of 4 MiB
	maxInFlight     = 256
	defaultRetryFor = time.Minute
	// How long the server may leave a batch unanswered.
	loadStall = time.Minute
)

// batch is a piece of a load: consecutive rows of the source.
type batch struct {
	mutations []*lianav1.Mutation
	// The number of each mutation's row (the line of a file), and its text; nil where
	// the source does not tell them.
	numbers []uint64
	texts   [][]byte
	// Rows that are counters.
	counters []*counterRow
	// Rows rejected before sending.
	rejects []reject
	// Rows that vanished from the source before they were read.
	gone []reject
	// Rows of the source in this batch: counted by the source, not derived from the above.
	rows uint64
	// The number of the last of them.
	last uint64
	// What the source had to decide about rows, and how often.
	remarks map[string]uint64
	// Where the source goes on after the batch, and how far into the whole that is (-1: unknown).
	after json.RawMessage
	share float64
}

// reject is a row that was not taken.
type reject struct {
	number uint64
	reason string
	text   []byte
}

// settlement is what became of a batch.
type settlement struct {
	created, alreadyThere uint64
	// Of created: the inverse follows later.
	inversePending uint64
	// Rows refused by the server.
	rejects []reject
	// Counters that vanished from the source.
	gone []reject
}

// batchSource yields batches until io.EOF. Another error ends the load after the
// batches before it are settled.
type batchSource interface {
	next(ctx context.Context) (*batch, error)
}

// Options configure a load.
type Options struct {
	Client lianav1.GraphClient
	Source batchSource
	// Counters is required if the source contains counters.
	Counters *counterLoader
	Wait     lianav1.Wait
	// InFlight is the maximum number of unacknowledged batches.
	InFlight int
	// Overwrite gives existing edges the time and properties of their rows.
	Overwrite bool
	// StallTimeout limits the wait for a response on the stream. Zero means one minute.
	StallTimeout time.Duration
	// RetryTimeout limits how long retries continue without progress. Zero means one minute.
	RetryTimeout time.Duration
	// OnRetry, if non-nil, is called with the cause before each retry.
	OnRetry func(error)
	// OnBatch receives the result of each batch, in source order. An error stops the load.
	OnBatch func(*batch, settlement) error
}

// loader is the state of one load. A single goroutine owns it. A second goroutine only receives
// responses, so that a slow source never blocks the server.
type loader struct {
	opts Options

	pending []*batch // sent or to be sent, oldest first; at most inFlight
	// The sequence of pending[0].
	sequence uint64
	// The source is done, by endErr where not nil.
	ended  bool
	endErr error
	// When a batch last got through.
	progressed time.Time
}

// run loads everything and returns the first error, after settling what it can.
func runLoad(ctx context.Context, opts Options) error {
	opts.StallTimeout = cmp.Or(opts.StallTimeout, loadStall)
	opts.RetryTimeout = cmp.Or(opts.RetryTimeout, defaultRetryFor)
	l := &loader{opts: opts, progressed: time.Now()}
	delays := retry.NewBackOff()
	for {
		before := l.sequence
		err := l.stream(ctx)
		if l.sequence > before {
			delays.Reset()
		}
		var fatal *fatalError
		switch {
		case err == nil:
			return l.endErr
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.As(err, &fatal):
			// Returned below.
		case refused(err):
			err = l.isolate(ctx)
		case retryable(err):
			err = l.sleep(ctx, delays.NextBackOff(), err)
		}
		if errors.As(err, &fatal) {
			return fatal.error
		}
		if err != nil {
			return err
		}
	}
}

// sleep waits before the next attempt, or gives up with cause.
func (l *loader) sleep(ctx context.Context, pause time.Duration, cause error) error {
	if time.Since(l.progressed) > l.opts.RetryTimeout {
		return annotate(cause, fmt.Sprintf("given up after %s of attempts", l.opts.RetryTimeout))
	}
	if l.opts.OnRetry != nil {
		l.opts.OnRetry(cause)
	}
	return retry.Sleep(ctx, pause)
}

// fatalError ends the load: it is not the server's.
type fatalError struct{ error }

// stream runs one stream until all is settled (nil) or it breaks.
func (l *loader) stream(load context.Context) error {
	ctx, dog, cancel := newWatchdog(load, l.opts.StallTimeout)
	s := &mutationStream{acks: make(chan ack, l.opts.InFlight+1)}
	var err error
	if s.stream, err = l.opts.Client.StreamMutations(ctx); err != nil {
		cancel()
		return err
	}
	go s.receive()
	defer s.close(cancel)
	for i, b := range l.pending {
		s.send(l.sequence+uint64(i), b, l.opts.Wait)
	}
	for {
		dog.pause() // the source may take its time
		l.fill(load, s)
		dog.feed()
		if len(l.pending) == 0 {
			s.finish()
			return nil
		}
		oldest := l.pending[0]
		var answer *lianav1.StreamMutationsResponse
		if len(oldest.mutations) > 0 {
			if answer, err = s.next(ctx, l.sequence); err != nil {
				return err
			}
		}
		dog.pause()
		if err := l.settle(ctx, oldest, answer.GetOutcomes(), answer.GetErrors()); err != nil {
			return err
		}
		dog.feed()
	}
}

// fill takes batches from the source until the window is full.
func (l *loader) fill(ctx context.Context, s *mutationStream) {
	for !l.ended && !s.broken && len(l.pending) < l.opts.InFlight {
		b, err := l.opts.Source.next(ctx)
		if err != nil {
			l.ended = true
			if !errors.Is(err, io.EOF) {
				l.endErr = err
			}
			return
		}
		s.send(l.sequence+uint64(len(l.pending)), b, l.opts.Wait)
		l.pending = append(l.pending, b)
	}
}

// done hands over a settled batch, which is pending[0].
func (l *loader) done(b *batch, s settlement) error {
	l.pending[0] = nil
	l.pending = l.pending[1:]
	l.sequence++
	l.progressed = time.Now()
	if err := l.opts.OnBatch(b, s); err != nil {
		return &fatalError{err}
	}
	return nil
}

// mutationStream is one open stream.
type mutationStream struct {
	stream grpc.BidiStreamingClient[lianav1.StreamMutationsRequest, lianav1.StreamMutationsResponse]
	// Holds as many answers as there can be, so that receive never waits for its reader.
	acks chan ack
	// Sending failed; the reason comes through acks, after the answers before it.
	broken bool
}

type ack struct {
	answer *lianav1.StreamMutationsResponse
	err    error
}

func (s *mutationStream) receive() {
	defer close(s.acks)
	for {
		answer, err := s.stream.Recv()
		s.acks <- ack{answer, err}
		if err != nil {
			return
		}
	}
}

// finish lets the server end a stream on which all is answered. How it does so
// changes nothing any more.
func (s *mutationStream) finish() {
	_ = s.stream.CloseSend()
	<-s.acks
}

// close cancels the stream and waits for receive.
func (s *mutationStream) close(cancel context.CancelFunc) {
	cancel()
	for range s.acks {
	}
}

func (s *mutationStream) send(sequence uint64, b *batch, wait lianav1.Wait) {
	if s.broken || len(b.mutations) == 0 {
		return
	}
	err := s.stream.Send(&lianav1.StreamMutationsRequest{Sequence: sequence, Mutations: b.mutations, Wait: wait})
	s.broken = err != nil
}

// next returns the answer of the batch with the given sequence.
func (s *mutationStream) next(ctx context.Context, sequence uint64) (*lianav1.StreamMutationsResponse, error) {
	a := <-s.acks
	switch {
	case errors.Is(a.err, io.EOF):
		return nil, status.Error(codes.Unavailable, "the server ended the stream before all was answered")
	case a.err != nil && errors.Is(context.Cause(ctx), errStalled):
		return nil, status.Error(codes.Unavailable, context.Cause(ctx).Error())
	case a.err != nil:
		return nil, a.err
	case a.answer.GetSequence() != sequence:
		return nil, &fatalError{fmt.Errorf("the server answered batch %d where %d was due", a.answer.GetSequence(), sequence)}
	}
	return a.answer, nil
}
