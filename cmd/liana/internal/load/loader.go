// Package load writes a sequence of batches to Liana over one StreamMutations call.
//
// Batches complete strictly in order, so one bookmark in the source is enough to resume.
// Unacknowledged batches are resent after a failure. If a resent edge had already been written, it
// is counted as existing instead of created. If the server rejects a batch, the loader isolates the
// invalid rows with unary calls and continues on a new stream.
//
// All requests for a batch are calls of the same writer. A shard that has applied one of them rejects
// the earlier ones, so a delayed request cannot undo what was written after its batch had completed.
package load

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Limits and defaults.
const (
	MaxBatchSize        = 10_000  // the API's limit on mutations per request
	MaxBatchBytes       = 1 << 20 // keeps a request well below gRPC's default limit of 4 MiB
	MaxInFlight         = 256
	DefaultRetryTimeout = time.Minute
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
	// Overwrite, if non-nil, receives the rows whose edges already exist. It reports for each whether
	// its time and attributes replace the stored ones.
	Overwrite func(context.Context, []*lianav1.Mutation) ([]bool, error)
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

	pending []*Batch // unacknowledged batches, oldest first; at most InFlight
	// sequence is the sequence number of pending[0].
	sequence uint64
	// unsent, if non-nil, is the next batch, which has been read but not sent. It waits for earlier
	// batches that write the same edges, and is sent once sequence reaches sendAt.
	unsent *Batch
	sendAt uint64
	order  edgeOrder
	// writers has one element for each batch that can be pending.
	writers []*Writer
	// sourceDone is set once the source has ended. sourceErr is its error, or nil for io.EOF.
	sourceDone bool
	sourceErr  error
	// lastProgress is when the server last accepted a batch or part of one.
	lastProgress time.Time
}

// Run writes all batches of opts.Source. It returns the first error that it cannot retry.
func Run(ctx context.Context, opts Options) error {
	opts.StallTimeout = cmp.Or(opts.StallTimeout, defaultStallTimeout)
	opts.RetryTimeout = cmp.Or(opts.RetryTimeout, DefaultRetryTimeout)

	l := &loader{opts: opts, order: newEdgeOrder(), lastProgress: time.Now()}
	for range opts.InFlight {
		l.writers = append(l.writers, new(Writer))
	}

	delays := cli.NewBackOff()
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
			// Do not retry. The error is unwrapped and returned after the switch.
		case IsRejected(err):
			err = l.resendOldest(ctx)
		case isRetryable(err):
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

// A Writer writes one batch at a time, under one writer ID. The zero value is ready for use.
type Writer struct {
	id       [16]byte
	sequence uint64
}

// Write sends the mutations of one batch with unary calls, and retries them as Run does.
func (w *Writer) Write(ctx context.Context, client lianav1.GraphClient, b *Batch) (Result, error) {
	l := &loader{
		opts:         Options{Client: client, RetryTimeout: DefaultRetryTimeout},
		writers:      []*Writer{w},
		lastProgress: time.Now(),
	}
	t := &batchTally{batch: b}
	err := l.sendUnary(ctx, t, allIndexes(len(b.Mutations)))
	return t.Result, err
}

// nextCall returns the writer field for a new request of the batch with the given sequence number.
func (l *loader) nextCall(batch uint64) *lianav1.WriterCall {
	w := l.writers[batch%uint64(len(l.writers))]
	if w.sequence == 0 {
		_, _ = rand.Read(w.id[:]) // It never fails.
	}

	w.sequence++
	return &lianav1.WriterCall{
		IdHigh:   binary.BigEndian.Uint64(w.id[:]),
		IdLow:    binary.BigEndian.Uint64(w.id[8:]),
		Sequence: w.sequence,
	}
}

// backOff sleeps before a retry. It returns cause if there has been no progress for RetryTimeout.
func (l *loader) backOff(ctx context.Context, delay time.Duration, cause error) error {
	if time.Since(l.lastProgress) > l.opts.RetryTimeout {
		return cli.Annotate(cause, fmt.Sprintf("gave up after retrying for %s", l.opts.RetryTimeout))
	}
	if l.opts.OnRetry != nil {
		l.opts.OnRetry(cause)
	}
	return wait.Sleep(ctx, delay)
}

// fatalError marks an error that must not be retried, whatever its gRPC code.
type fatalError struct{ error }

func (e *fatalError) Unwrap() error { return e.error }

// runStream sends batches on one stream. It returns nil once all batches have completed.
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

	// Batches that an earlier stream did not complete are sent again first.
	for i, b := range l.pending {
		sequence := l.sequence + uint64(i)
		s.send(sequence, b, l.opts.Wait, l.nextCall(sequence))
	}

	for {
		watchdog.Pause() // Time spent reading the source must not count toward the server's timeout.
		l.sendBatches(loadCtx, s)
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

// sendBatches reads and sends batches until InFlight of them are pending, or until a batch must wait
// for an earlier one that writes the same edge.
func (l *loader) sendBatches(ctx context.Context, s *mutationStream) {
	for !l.sourceDone && !s.broken && len(l.pending) < l.opts.InFlight {
		sequence := l.sequence + uint64(len(l.pending))
		if l.unsent == nil {
			b, err := l.opts.Source.Next(ctx)
			if err != nil {
				l.sourceDone = true
				if !errors.Is(err, io.EOF) {
					l.sourceErr = err
				}
				return
			}
			l.unsent, l.sendAt = b, l.order.add(sequence, b)
		}

		if l.sequence < l.sendAt {
			return
		}
		s.send(sequence, l.unsent, l.opts.Wait, l.nextCall(sequence))
		l.pending = append(l.pending, l.unsent)
		l.unsent = nil
	}
}

// reportBatch removes b, the oldest pending batch, and passes its result to OnBatch.
func (l *loader) reportBatch(b *Batch, s Result) error {
	l.order.remove(l.sequence, b)
	l.pending[0] = nil
	l.pending = l.pending[1:]
	l.sequence++
	l.lastProgress = time.Now()
	if err := l.opts.OnBatch(b, s); err != nil {
		return &fatalError{err}
	}
	return nil
}

// mutationStream is one StreamMutations call.
type mutationStream struct {
	stream grpc.BidiStreamingClient[lianav1.StreamMutationsRequest, lianav1.StreamMutationsResponse]
	// acks has room for every outstanding response, so the receiving goroutine never blocks.
	acks chan ack
	// broken is set if a send failed. The stream's error arrives on the acks channel, after the
	// responses to earlier sends.
	broken bool
}

type ack struct {
	resp *lianav1.StreamMutationsResponse
	err  error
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

// finish closes a stream gracefully. Every batch is acknowledged, so errors no longer matter.
func (s *mutationStream) finish() {
	_ = s.stream.CloseSend()
	<-s.acks
}

// close cancels the stream and waits for the receiving goroutine to exit.
func (s *mutationStream) close(cancel context.CancelFunc) {
	cancel()
	for range s.acks {
	}
}

func (s *mutationStream) send(sequence uint64, b *Batch, wait lianav1.Wait, writer *lianav1.WriterCall) {
	if s.broken || len(b.Mutations) == 0 {
		return
	}
	// The source has checked the unit of its times, and may date rows without a time to 1970. An
	// import loads history, so its times may also be older than the conflict window of an edge type.
	err := s.stream.Send(&lianav1.StreamMutationsRequest{
		Sequence:  sequence,
		Mutations: b.Mutations,
		Wait:      wait,
		Allow1970: true,
		AllowOld:  true,
		Writer:    writer,
		Cause:     lianav1.Cause_IMPORT,
	})
	s.broken = err != nil
}

// next waits for the next response, which must have the given sequence number.
func (s *mutationStream) next(ctx context.Context, sequence uint64) (*lianav1.StreamMutationsResponse, error) {
	a := <-s.acks
	switch {
	case errors.Is(a.err, io.EOF):
		return nil, status.Error(codes.Unavailable, "the server closed the stream before acknowledging all batches")
	case a.err != nil && errors.Is(context.Cause(ctx), cli.ErrStalled):
		return nil, status.Error(codes.Unavailable, context.Cause(ctx).Error())
	case a.err != nil:
		return nil, a.err
	case a.resp.GetSequence() != sequence:
		return nil, &fatalError{
			fmt.Errorf("the server acknowledged batch %d, want batch %d", a.resp.GetSequence(), sequence),
		}
	}
	return a.resp, nil
}
