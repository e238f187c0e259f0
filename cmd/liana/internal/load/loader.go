// Package load writes a sequence of batches to Liana with concurrent MutateEdges calls.
//
// Batches complete strictly in order, so one bookmark in the source is enough to resume. Batches that
// write the same edge are never in flight together. A mutation is resent after a temporary failure. If
// the server rejects a batch, the loader isolates the invalid rows and writes the others.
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
	"slices"
	"sync"
	"sync/atomic"
	"time"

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
)

// Options configure a load.
type Options struct {
	Client lianav1.GraphClient
	Source BatchSource
	// Counters is required if the source contains counters.
	Counters *CounterSync
	Wait     lianav1.Wait
	// InFlight is the maximum number of batches that have been sent but have not completed.
	InFlight int
	// Sequential, if non-nil, reports whether the outcome of a mutation depends on the earlier rows of
	// other edges. A batch with such a mutation is sent only after all earlier batches have completed.
	Sequential func(*lianav1.Mutation) bool
	// Overwrite, if non-nil, selects the existing edges to replace.
	Overwrite OverwriteRule
	// RetryTimeout limits how long retries continue without progress. Zero means one minute.
	RetryTimeout time.Duration
	// OnBatch receives the result of each batch, in source order. An error stops the load.
	OnBatch func(*Batch, Result) error
	// OnAbandoned, if non-nil, receives each batch that was sent but had not completed when the load stopped. The
	// result covers only the rows whose outcome is known.
	OnAbandoned func(*Batch, Result)
}

// An OverwriteRule receives the rows whose edges already exist. It reports for each whether its time and attributes
// replace the stored ones.
type OverwriteRule func(context.Context, []*lianav1.Mutation) ([]bool, error)

// loader is the state of one load. The goroutine of Run reads the source and completes the batches.
// Each pending batch has a goroutine that sends its mutations.
type loader struct {
	opts Options
	// lastProgress is when the load last started or completed a batch, or the server accepted part of one.
	lastProgress atomic.Pointer[time.Time]
	senders      sync.WaitGroup

	// Only the goroutine of Run uses the remaining fields.

	pending []pendingBatch // oldest first; at most InFlight
	// sequence is the number of completed batches, and therefore the sequence number of pending[0].
	sequence uint64
	order    edgeOrder
	// writers has one element for each batch that can be pending.
	writers []writer
}

// pendingBatch is a batch that has been sent but has not completed.
type pendingBatch struct {
	// tally belongs to the batch's goroutine until that has sent its result to the channel sent.
	tally *batchTally
	sent  chan error
}

// Run writes all batches of opts.Source. It returns the first error that it cannot retry.
func Run(ctx context.Context, opts Options) error {
	opts.RetryTimeout = cmp.Or(opts.RetryTimeout, DefaultRetryTimeout)
	l := &loader{opts: opts, order: newEdgeOrder(), writers: make([]writer, opts.InFlight)}

	err := l.run(ctx)

	// Canceling the pending requests would not undo them, but only hide their outcomes.
	l.senders.Wait()
	if opts.OnAbandoned != nil {
		for _, p := range l.pending {
			opts.OnAbandoned(p.tally.batch, p.tally.Result)
		}
	}

	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func (l *loader) run(ctx context.Context) error {
	for sequence := uint64(0); ; sequence++ {
		if len(l.pending) == l.opts.InFlight {
			if err := l.completeOldest(ctx); err != nil {
				return err
			}
		}

		b, sourceErr := l.opts.Source.Next(ctx)
		if sourceErr != nil {
			// The rows before a bad one are imported too.
			if err := l.completeUntil(ctx, sequence); err != nil {
				return err
			}
			if errors.Is(sourceErr, io.EOF) {
				return nil
			}
			return sourceErr
		}

		required := l.order.add(sequence, b)
		if l.opts.Sequential != nil && slices.ContainsFunc(b.Mutations, l.opts.Sequential) {
			required = sequence
		}
		if err := l.completeUntil(ctx, required); err != nil {
			return err
		}
		l.start(ctx, sequence, b)
	}
}

// start sends the mutations of a batch in the background.
func (l *loader) start(ctx context.Context, sequence uint64, b *Batch) {
	p := pendingBatch{
		tally: &batchTally{batch: b, writer: &l.writers[sequence%uint64(len(l.writers))]},
		sent:  make(chan error, 1),
	}
	l.pending = append(l.pending, p)

	l.recordProgress() // The time spent reading the source must not count toward RetryTimeout.
	l.senders.Go(func() { p.sent <- l.send(ctx, p.tally, allIndexes(len(b.Mutations))) })
}

// completeUntil completes the batches before the given sequence number.
func (l *loader) completeUntil(ctx context.Context, sequence uint64) error {
	for l.sequence < sequence {
		if err := l.completeOldest(ctx); err != nil {
			return err
		}
	}
	return nil
}

// completeOldest waits for the mutations of the oldest pending batch, writes its counters and passes
// its result to OnBatch.
func (l *loader) completeOldest(ctx context.Context) error {
	t := l.pending[0].tally
	if err := <-l.pending[0].sent; err != nil {
		return err
	}
	if err := l.overwriteExisting(ctx, t); err != nil {
		return err
	}
	if err := l.opts.Counters.apply(ctx, t); err != nil {
		return err
	}

	l.order.remove(l.sequence, t.batch)
	l.pending = slices.Delete(l.pending, 0, 1)
	l.sequence++
	l.recordProgress()
	return l.opts.OnBatch(t.batch, t.Result)
}

func (l *loader) recordProgress() { l.lastProgress.Store(new(time.Now())) }

// backOff sleeps before a retry. It returns cause if there has been no progress for RetryTimeout.
func (l *loader) backOff(ctx context.Context, delay time.Duration, cause error) error {
	if time.Since(*l.lastProgress.Load()) > l.opts.RetryTimeout {
		return cli.Annotate(cause, fmt.Sprintf("gave up after retrying for %s", l.opts.RetryTimeout))
	}
	return wait.Sleep(ctx, delay)
}

// A writer writes one batch at a time, under one writer ID. The zero value is ready for use.
type writer struct {
	id       [16]byte
	sequence uint64
}

// nextCall returns the writer field for a new request.
func (w *writer) nextCall() *lianav1.WriterCall {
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

// CheckEdgeType verifies that the server's schema allows edgeType between the two vertex types. Mutations
// omit the type of the source vertex, so the server could not detect a wrong type during the import.
func CheckEdgeType(ctx context.Context, client lianav1.GraphClient, from, edgeType, to string) error {
	_, err := client.HasEdge(ctx, &lianav1.HasEdgeRequest{
		Src:  &lianav1.Vertex{Type: from, Id: "1"},
		Type: edgeType,
		Dst:  &lianav1.Vertex{Type: to, Id: "1"},
	})
	if IsRejected(err) {
		return cli.Annotate(err, fmt.Sprintf("the edge type %s from %s to %s", edgeType, from, to))
	}
	return err
}
