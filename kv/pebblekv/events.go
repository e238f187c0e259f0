package pebblekv

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// flushBackoff is the delay after a failed flush. Without it, Pebble retries in a tight loop while
// the disk is full.
const flushBackoff = 200 * time.Millisecond

// events turns Pebble's events into log messages, counters and callbacks. It also implements
// pebble.Logger. Its methods may be called with Pebble's locks held.
type events struct {
	log     *slog.Logger
	gate    *gate
	onFault func(error)
	flushes *notifier[struct{}] // nil without OnFlush
	faults  *notifier[error]    // nil without OnFault

	running          atomic.Bool // the store is open and no fatal error has been reported
	stalls           atomic.Int64
	backgroundErrors atomic.Int64 // failed flushes and compactions

	// aborted is non-nil while Open or Close runs, and stays so if they fail. See supervise.
	aborted atomic.Pointer[chan error]
	opened  atomic.Bool // Open has succeeded

	delayFlush atomic.Bool // set after a failed flush

	mu        sync.Mutex
	flushErr  error         // result of the latest flush
	flushFail *flushFailure // signaled when the next flush fails
}

// flushFailure signals a failed flush. err is set before done is closed.
type flushFailure struct {
	done chan struct{}
	err  error
}

func newEvents(log *slog.Logger, gate *gate, opts Options) *events {
	e := &events{log: log, gate: gate, onFault: opts.OnFault, flushFail: &flushFailure{done: make(chan struct{})}}
	if opts.OnFlush != nil {
		e.flushes = newNotifier(1, func(struct{}) { opts.OnFlush() })
	}
	if opts.OnFault != nil {
		e.faults = newNotifier(16, opts.OnFault)
	}
	return e
}

// close waits for running callbacks to return.
func (e *events) close() {
	if e.flushes != nil {
		e.flushes.close()
	}
	if e.faults != nil {
		e.faults.close()
	}
}

// nextFlushError returns a flushFailure whose done channel is closed the next time that a flush fails.
func (e *events) nextFlushError() *flushFailure {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.flushFail
}

// flushEnd saves the result of a flush for the backgroundError callback, which Pebble calls next if
// the flush failed. flushEnd cannot report failures itself, because Pebble also passes it an error
// after successfully flushing an empty memtable.
func (e *events) flushEnd(i pebble.FlushInfo) {
	e.logEvent(slog.LevelDebug, "flush", i)
	e.mu.Lock()
	e.flushErr = i.Err
	e.mu.Unlock()
	if e.flushes != nil {
		e.flushes.notify(struct{}{})
	}
}

func (e *events) backgroundError(err error) {
	e.backgroundErrors.Add(1)
	e.log.Warn("flush or compaction failed; retrying", "err", err)
	e.reportFault(fmt.Errorf("pebblekv: flush or compaction: %w", markCorruption(err)))
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.flushErr != nil && errors.Is(err, e.flushErr) {
		e.flushFail.err = err
		close(e.flushFail.done)
		e.flushFail = &flushFailure{done: make(chan struct{})}
		e.flushErr = nil
		e.delayFlush.Store(true)
		if !e.opened.Load() {
			e.abort(err) // pebble.Open would wait for the flush forever.
		}
	}
}

// tableCreated sleeps for flushBackoff if the previous flush failed. Pebble holds no locks during the call.
func (e *events) tableCreated(i pebble.TableCreateInfo) {
	if i.Reason == "flushing" && e.delayFlush.CompareAndSwap(true, false) {
		time.Sleep(flushBackoff)
	}
}

func (e *events) diskSlow(i vfs.DiskSlowInfo) { e.logEvent(slog.LevelWarn, "slow disk", i) }

func (e *events) reportFault(err error) {
	if e.faults != nil {
		e.faults.notify(err)
	}
}

func (e *events) listener() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: e.backgroundError,
		DataCorruption: func(i pebble.DataCorruptionInfo) {
			e.logEvent(slog.LevelError, "corrupt table", i)
			e.reportFault(newCorruptTableError(i))
		},
		CompactionEnd: func(i pebble.CompactionInfo) { e.logEvent(slog.LevelDebug, "compaction", i) },
		FlushEnd:      e.flushEnd,
		TableCreated:  e.tableCreated,
		LowDiskSpace:  func(i pebble.LowDiskSpaceInfo) { e.logEvent(slog.LevelWarn, "low disk space", i) },
		TableIngested: func(i pebble.TableIngestInfo) { e.logEvent(slog.LevelDebug, "ingest", i) },
		WALCreated:    func(i pebble.WALCreateInfo) { e.logEvent(slog.LevelDebug, "WAL created", i) },
		WriteStallBegin: func(i pebble.WriteStallBeginInfo) {
			e.stalls.Add(1)
			e.log.Warn("write stall started", "reason", i.Reason)
		},
		WriteStallEnd: func() { e.log.Warn("write stall ended") },
	}
}

// Infof implements pebble.Logger.
func (e *events) Infof(format string, args ...any) { e.logf(slog.LevelDebug, format, args) }

// Errorf implements pebble.Logger.
func (e *events) Errorf(format string, args ...any) { e.logf(slog.LevelError, format, args) }

// logEvent logs ev, formatting it only if level is enabled.
func (e *events) logEvent(level slog.Level, msg string, ev fmt.Stringer) {
	if ctx := context.Background(); e.log.Enabled(ctx, level) {
		e.log.Log(ctx, level, msg, "event", ev.String())
	}
}

func (e *events) logf(level slog.Level, format string, args []any) {
	if ctx := context.Background(); e.log.Enabled(ctx, level) {
		e.log.Log(ctx, level, fmt.Sprintf(format, args...))
	}
}

// Fatalf implements pebble.Logger. Pebble requires that it does not return.
func (e *events) Fatalf(format string, args ...any) {
	err := newFatalError(format, args)
	if e.abort(err) {
		runtime.Goexit() // Nothing could recover a panic on one of Pebble's goroutines.
	}
	e.reportFatal(err)
	panic(err)
}

// abortGrace is how long supervise waits for a failed call to release its resources.
const abortGrace = 2 * time.Second

// supervise runs a call that opens or closes Pebble, and returns its error. Such a call can wait
// forever for a goroutine that has hit a disk error. In that case supervise returns the disk error
// and abandons the call. release runs when the call has ended, unless it succeeded in time.
func (e *events) supervise(call func() error, release func()) error {
	aborted := make(chan error, 1)
	result := make(chan error, 1)
	released := make(chan struct{})
	e.aborted.Store(&aborted)
	go func() {
		defer close(result) // Fatalf may end this goroutine.
		result <- call()
	}()

	var err error
	select {
	case err = <-aborted:
	case err = <-result:
		if len(aborted) > 0 {
			err = <-aborted
		}
	}
	if err == nil {
		e.aborted.Store(nil)
		return nil
	}

	go func() {
		defer close(released)
		<-result
		release()
	}()
	select {
	case <-released:
	case <-time.After(abortGrace):
	}

	return err
}

// abort makes a running call to supervise return err. It returns false if there is none.
func (e *events) abort(err error) bool {
	aborted := e.aborted.Load()
	if aborted != nil {
		select {
		case *aborted <- err:
		default: // The first error is enough.
		}
	}
	return aborted != nil
}

// reportFatal disables the store and calls OnFault for the first fatal error. It does nothing
// during Open and Close, which return the error instead.
func (e *events) reportFatal(err error) {
	if !e.running.CompareAndSwap(true, false) {
		return
	}
	e.gate.close(err)
	e.log.Error("fatal storage error", "err", err)
	if e.onFault != nil {
		e.onFault(err)
	}
}

// newFatalError converts a message from Pebble. The result wraps ErrFatal and any errors among args.
func newFatalError(format string, args []any) error {
	causes := ErrFatal
	for _, a := range args {
		if cause, ok := a.(error); ok {
			causes = errors.Join(causes, markCorruption(cause))
		}
	}
	return fmt.Errorf("%v: %s%.0w", ErrFatal, fmt.Sprintf(format, args...), causes) // %.0w wraps without printing.
}
