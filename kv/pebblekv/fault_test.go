package pebblekv

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/kv/pebblekv/pebbletest"
)

var poll = polltest.Poller{Interval: time.Millisecond, Timeout: time.Minute}

// faultRecorder records the errors passed to OnFault.
type faultRecorder struct {
	mu   sync.Mutex
	errs []error
	// fatal, if non-nil, is closed on the first fatal error. The reporting goroutine then blocks
	// forever to simulate a process exit.
	fatal chan struct{}
}

func (f *faultRecorder) add(err error) {
	f.mu.Lock()
	f.errs = append(f.errs, err)
	f.mu.Unlock()
	if f.fatal != nil && errors.Is(err, ErrFatal) {
		f.blockForever()
	}
}

func (f *faultRecorder) blockForever() {
	f.mu.Lock()
	select {
	case <-f.fatal:
	default:
		close(f.fatal)
	}
	f.mu.Unlock()
	select {}
}

func (f *faultRecorder) contains(target error) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return errors.Is(errors.Join(f.errs...), target)
}

// failingFS returns a file system that fails matching operations while on is set.
func failingFS(base *pebbletest.CrashFS, on *atomic.Bool, match func(errorfs.Op) bool) FS {
	return errorfs.Wrap(base.FS(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if on.Load() && match(op) {
			return errorfs.ErrInjected
		}
		return nil
	}))
}

func writesTo(suffix string) func(errorfs.Op) bool {
	return func(op errorfs.Op) bool {
		return strings.HasSuffix(op.Path, suffix) && op.Kind.ReadOrWrite() == errorfs.OpIsWrite
	}
}

func setOne(s *Store, key string, sync kv.Durability) error {
	b := s.NewBatch()
	defer b.Close()
	return errors.Join(b.Set([]byte(key), []byte("v")), b.Commit(sync))
}

func mustOpen(t *testing.T, opts Options) *Store {
	t.Helper()
	s, err := Open("store", opts)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestFailedFlushIsReportedAndRetried(t *testing.T) {
	var on atomic.Bool
	var f faultRecorder
	s := mustOpen(t, Options{FS: failingFS(pebbletest.NewCrashFS(), &on, writesTo(".sst")), OnFault: f.add})
	if err := setOne(s, "a", kv.NoSync); err != nil {
		t.Fatal(err)
	}
	on.Store(true)
	if err := s.Flush(); !errors.Is(err, errorfs.ErrInjected) {
		t.Errorf("Flush: got %v, want the injected error", err)
	}
	poll.Until(t, "fault", func() bool { return f.contains(errorfs.ErrInjected) })
	if err := setOne(s, "b", kv.NoSync); err != nil {
		t.Errorf("commit after a failed flush: %v", err)
	}
	if n := s.Stats().BackgroundErrors; n == 0 {
		t.Error("no background error counted")
	}
	on.Store(false)
	poll.Until(t, "flush", func() bool { _, err := s.GetDurable(nil, []byte("a")); return err == nil })
	if err := errors.Join(s.Flush(), s.Close()); err != nil {
		t.Error(err)
	}
}

func TestFailedReadIsNotErrNotFound(t *testing.T) {
	var on atomic.Bool
	fs := pebbletest.NewCrashFS()
	s := mustOpen(t, Options{FS: fs.FS()})
	if err := errors.Join(setOne(s, "a", kv.NoSync), s.Flush(), s.Close()); err != nil {
		t.Fatal(err)
	}
	s = mustOpen(t, Options{
		FS: failingFS(fs, &on, func(op errorfs.Op) bool { return op.Kind == errorfs.OpFileReadAt }),
	})
	on.Store(true)
	for name, get := range map[string]func(dst, key []byte) ([]byte, error){"get": s.Get, "get durable": s.GetDurable} {
		if _, err := get(nil, []byte("a")); !errors.Is(err, errorfs.ErrInjected) || errors.Is(err, kv.ErrNotFound) {
			t.Errorf("%s: %v", name, err)
		}
	}
	it, err := s.NewIter(kv.Span{})
	if err == nil {
		if it.First() {
			t.Error("First succeeded despite a read error")
		}
		err = errors.Join(it.Error(), it.Close())
	}
	if !errors.Is(err, errorfs.ErrInjected) {
		t.Errorf("iterator: %v", err)
	}
	on.Store(false)
	// Pebble also opens the table in the background to collect statistics. A read shares the result of
	// an attempt that is still in progress, and that attempt may have hit the injected error.
	poll.Until(t, "failed attempts to open the table to end", func() bool {
		_, err := s.Get(nil, []byte("a"))
		return !errors.Is(err, errorfs.ErrInjected)
	})
	if v, err := s.Get(nil, []byte("a")); string(v) != "v" || err != nil {
		t.Errorf("a = %q, %v", v, err)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

func TestFailedLogWriteIsFatal(t *testing.T) {
	if !inSubprocess(t) {
		return
	}
	var on atomic.Bool
	var f faultRecorder
	s := mustOpen(t, Options{
		Profile: Log, FS: failingFS(pebbletest.NewCrashFS(), &on, writesTo(".log")), OnFault: f.add,
	})
	on.Store(true)
	func() {
		defer func() {
			if err, ok := recover().(error); !ok || !errors.Is(err, ErrFatal) || !errors.Is(err, errorfs.ErrInjected) {
				t.Errorf("recovered %v, want ErrFatal wrapping the injected error", err)
			}
		}()
		t.Errorf("Commit returned %v, want a panic", setOne(s, "a", kv.Sync))
	}()
	if !f.contains(ErrFatal) || !f.contains(errorfs.ErrInjected) {
		t.Errorf("OnFault received %v, want ErrFatal wrapping the injected error", f.errs)
	}
	_, getErr := s.Get(nil, []byte("a"))
	for what, err := range map[string]error{
		"get": getErr, "commit": setOne(s, "b", kv.Sync), "flush": s.Flush(), "close": s.Close(),
	} {
		if !errors.Is(err, ErrFatal) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// The test fails each file system write of a short run in turn. Synced batches must survive, and
// any loss of unsynced batches must be accompanied by an error.
func TestOneFailedWriteLosesNothingAcknowledged(t *testing.T) {
	if !inSubprocess(t) {
		return
	}
	// Test every fourth write, starting at a random offset. A long run tests all of them.
	hit, first, step := 0, time.Now().UnixNano()%4, int64(4)
	if testscale.Long() {
		first, step = 0, 1
	}
	for i := first; i < 120; i += step {
		fs := pebbletest.NewCrashFS()
		f := faultRecorder{fatal: make(chan struct{})}
		var writes atomic.Int64
		injected := errorfs.Wrap(fs.FS(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && writes.Add(1) == i+1 {
				return errorfs.ErrInjected
			}
			return nil
		}))
		l := &faultRun{script: script{uint64(i)}, opts: Options{
			Profile: Profile((i/4 + first) % 2), Merger: kvtest.Merger(), MemTableBytes: minMemTable, FS: injected,
			OnFault: f.add,
		}}
		done := make(chan struct{})
		go func() {
			defer close(done)
			l.run(t)
		}()
		select {
		case <-done:
		case <-f.fatal:
		case <-time.After(20 * time.Second):
			t.Fatalf("write %d: timed out", i)
		}
		if writes.Load() <= i {
			break
		}
		hit++
		l.check(t, i, fs, &f)
	}
	if hit < 10 {
		t.Errorf("only %d writes were available for fault injection", hit)
	}
}

// faultRun writes to a store until the first error.
type faultRun struct {
	script
	opts Options

	mu sync.Mutex // run may still be active after a fatal error
	progress
}

type progress struct {
	started uint64 // number of batches started
	synced  uint64 // newest batch acknowledged with Sync or Flush
	err     error
}

func (r *faultRun) update(change func(*progress)) progress {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.progress)
	return r.progress
}

func (r *faultRun) fail(err error) {
	r.update(func(p *progress) { p.err = errors.Join(p.err, err) })
}

func (r *faultRun) run(t *testing.T) {
	s, err := Open("store", r.opts)
	if err != nil {
		r.fail(err)
		return
	}
	rng := rand.New(rand.NewPCG(r.seed, 5))
	for n := uint64(1); n <= 60 && err == nil; n++ {
		r.update(func(p *progress) { p.started = n })
		b := s.NewBatch()
		r.apply(t, n, b, map[string]string{})
		sync := kv.Durability(rng.IntN(4) == 0)
		err = errors.Join(b.Commit(sync), b.Close())
		if err == nil && n%20 == 0 {
			sync, err = kv.Sync, errors.Join(s.Flush(), s.Compact(kv.Span{}))
		}
		if err == nil && bool(sync) {
			r.update(func(p *progress) { p.synced = n })
		}
	}
	r.fail(errors.Join(err, s.Close()))
}

func (r *faultRun) check(t *testing.T, i int64, fs *pebbletest.CrashFS, f *faultRecorder) {
	before := r.update(func(*progress) {})
	image := fs.PowerLoss(0, 0)
	after := r.update(func(*progress) {})
	s, err := Open("store", Options{Merger: kvtest.Merger(), FS: image.FS()})
	if err != nil {
		if before.synced > 0 {
			t.Errorf("write %d: reopen: %v", i, err)
		}
		return
	}
	defer s.Close()
	got := lastBatch(t, s.Get)
	if got < before.synced || got > after.started {
		t.Errorf("write %d: last batch on disk = %d, want %d to %d", i, got, before.synced, after.started)
	}
	if got != after.started && after.err == nil && !f.contains(errorfs.ErrInjected) {
		t.Errorf("write %d: lost batches %d..%d without reporting an error", i, got, after.started)
	}
	if want := r.model(t, got); fmt.Sprint(want) != fmt.Sprint(readContent(t, s)) {
		t.Errorf("write %d: content differs after batch %d", i, got)
	}
}

func TestFailedSyncWithoutWALIsFatal(t *testing.T) {
	if !inSubprocess(t) {
		return
	}
	var on atomic.Bool
	s := mustOpen(t, Options{FS: failingFS(pebbletest.NewCrashFS(), &on, writesTo(".sst"))})
	on.Store(true)
	commitErr := setOne(s, "a", kv.Sync)
	if _, err := s.Get(nil, []byte("a")); !errors.Is(commitErr, ErrFatal) || !errors.Is(err, ErrFatal) {
		t.Errorf("Commit returned %v and Get returned %v, want ErrFatal", commitErr, err)
	}
}

func TestCloseReportsUnsavedBatches(t *testing.T) {
	for _, full := range []bool{false, true} {
		var on atomic.Bool
		s := mustOpen(t, Options{
			FS: failingFS(pebbletest.NewCrashFS(), &on, writesTo(".sst")), MemTableBytes: minMemTable,
		})
		on.Store(true)
		needsMore := func() bool { return full && !s.isFull() }
		for i := 0; i == 0 || needsMore(); i++ {
			if err := setOne(s, fmt.Sprintf("%1000d", i), kv.NoSync); err != nil {
				t.Fatal(err)
			}
		}
		if s.Close() == nil {
			t.Errorf("Close succeeded although flushes fail (memtables full: %t)", full)
		}
	}
}
