package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/retry"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Limits of a load.
const (
	MaxBatchSize        = 10_000  // mutations in one request, the API's limit
	MaxBatchBytes       = 1 << 20 // keeps a request well below gRPC's default limit of 4 MiB
	MaxInFlight         = 256
	DefaultRetryTimeout = time.Minute
	// How long the server may leave a batch unanswered.
	defaultStallTimeout = time.Minute
)

// Options configure a load.
type Options struct {
	Client lianav1.GraphClient
	Source BatchSource
	// Counters is required if the source contains counters.
	Counters *CounterSync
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
	OnBatch func(*Batch, Result) error
}

// loader is the state of one load. A single goroutine owns it. A second goroutine only receives
// responses, so that a slow source never blocks the server.
type loader struct {
	opts Options

	pending []*Batch // sent or to be sent, oldest first; at most inFlight
	// The sequence of pending[0].
	sequence uint64
	// The source is done, by sourceErr where not nil.
	sourceDone bool
	sourceErr  error
	// When a batch last got through.
	lastProgress time.Time
}

// run loads everything and returns the first error, after settling what it can.
func Run(ctx context.Context, opts Options) error {
	opts.StallTimeout = cmp.Or(opts.StallTimeout, defaultStallTimeout)
	opts.RetryTimeout = cmp.Or(opts.RetryTimeout, DefaultRetryTimeout)
	l := &loader{opts: opts, lastProgress: time.Now()}
	delays := retry.NewBackOff()
	for {
		before := l.sequence
		err := l.runStream(ctx)
		if l.sequence > before {
			delays.Reset()
		}
		var fatal *fatalError
		switch {
		case err == nil:
			return l.sourceErr
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.As(err, &fatal):
			// Returned below.
		case IsRejected(err):
			err = l.resendOldest(ctx)
		case IsRetryable(err):
			err = l.backOff(ctx, delays.NextBackOff(), err)
		}
		if errors.As(err, &fatal) {
			return fatal.error
		}
		if err != nil {
			return err
		}
	}
}

// backOff waits before the next attempt, or gives up with cause.
func (l *loader) backOff(ctx context.Context, delay time.Duration, cause error) error {
	if time.Since(l.lastProgress) > l.opts.RetryTimeout {
		return cli.Annotate(cause, fmt.Sprintf("given up after %s of attempts", l.opts.RetryTimeout))
	}
	if l.opts.OnRetry != nil {
		l.opts.OnRetry(cause)
	}
	return retry.Sleep(ctx, delay)
}

// fatalError ends the load: it is not the server's.
type fatalError struct{ error }

// runStream runs one stream until all is settled (nil) or it breaks.
func (l *loader) runStream(loadCtx context.Context) error {
	ctx, watchdog, cancel := cli.NewWatchdog(loadCtx, l.opts.StallTimeout)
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
		watchdog.Pause() // the source may take its time
		l.fillWindow(loadCtx, s)
		watchdog.Reset()
		if len(l.pending) == 0 {
			s.finish()
			return nil
		}
		oldest := l.pending[0]
		var resp *lianav1.StreamMutationsResponse
		if len(oldest.Mutations) > 0 {
			if resp, err = s.next(ctx, l.sequence); err != nil {
				return err
			}
		}
		watchdog.Pause()
		if err := l.handleResponse(ctx, oldest, resp.GetOutcomes(), resp.GetErrors()); err != nil {
			return err
		}
		watchdog.Reset()
	}
}

// fillWindow takes batches from the source until the window is full.
func (l *loader) fillWindow(ctx context.Context, s *mutationStream) {
	for !l.sourceDone && !s.broken && len(l.pending) < l.opts.InFlight {
		b, err := l.opts.Source.Next(ctx)
		if err != nil {
			l.sourceDone = true
			if !errors.Is(err, io.EOF) {
				l.sourceErr = err
			}
			return
		}
		s.send(l.sequence+uint64(len(l.pending)), b, l.opts.Wait)
		l.pending = append(l.pending, b)
	}
}

// reportBatch hands over a settled batch, which is pending[0].
func (l *loader) reportBatch(b *Batch, s Result) error {
	l.pending[0] = nil
	l.pending = l.pending[1:]
	l.sequence++
	l.lastProgress = time.Now()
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
		resp, err := s.stream.Recv()
		s.acks <- ack{resp, err}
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

func (s *mutationStream) send(sequence uint64, b *Batch, wait lianav1.Wait) {
	if s.broken || len(b.Mutations) == 0 {
		return
	}
	err := s.stream.Send(&lianav1.StreamMutationsRequest{Sequence: sequence, Mutations: b.Mutations, Wait: wait})
	s.broken = err != nil
}

// next returns the answer of the batch with the given sequence.
func (s *mutationStream) next(ctx context.Context, sequence uint64) (*lianav1.StreamMutationsResponse, error) {
	a := <-s.acks
	switch {
	case errors.Is(a.err, io.EOF):
		return nil, status.Error(codes.Unavailable, "the server ended the stream before all was answered")
	case a.err != nil && errors.Is(context.Cause(ctx), cli.ErrStalled):
		return nil, status.Error(codes.Unavailable, context.Cause(ctx).Error())
	case a.err != nil:
		return nil, a.err
	case a.answer.GetSequence() != sequence:
		return nil, &fatalError{fmt.Errorf("the server answered batch %d where %d was due", a.answer.GetSequence(), sequence)}
	}
	return a.answer, nil
}
