package writebehind

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/invariants"
)

// maxTestDelay is the longest delay that the build tag "invariants" adds to a commit. Small batches
// would otherwise be pending too briefly for a simulation to read them or to crash meanwhile.
const maxTestDelay = 100 * time.Millisecond

// A pendingBatch is a batch that is being committed in the background.
type pendingBatch struct {
	engine kv.Store
	merger *kv.Merger
	writes *writeSet
	// before is the state without the batch. It is closed when the commit has ended. A read that then
	// fails with kv.ErrClosed is repeated on a state that has the batch, so readers need no lock.
	before kv.Snapshot

	mu        sync.Mutex
	snapshots []*snapshot // to be resolved when the commit has ended
	ended     bool

	done chan struct{} // closed when run returns
	err  error         // set before done is closed
}

func newPendingBatch(engine kv.Store, merger *kv.Merger, writes *writeSet) (*pendingBatch, error) {
	before, err := engine.NewSnapshot()
	if err != nil {
		return nil, err
	}

	writes.buildIndex()
	return &pendingBatch{
		engine: engine,
		merger: merger,
		writes: writes,
		before: before,
		done:   make(chan struct{}),
	}, nil
}

// run commits the batch and passes the result to finish.
func (p *pendingBatch) run(finish func(error)) {
	defer close(p.done)

	if invariants.Slow {
		time.Sleep(rand.N(maxTestDelay))
	}

	p.err = p.commit()
	if p.err == nil {
		p.err = p.resolveSnapshots()
	}

	// The snapshot is read-only, so an error loses no data.
	_ = p.before.Close()
	finish(p.err)
}

// commit turns a panic in the engine into an error, so that only one state machine stops.
func (p *pendingBatch) commit() (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic during a commit: %v\n%s", r, debug.Stack())
		}
	}()
	return p.writes.commit(p.engine, kv.NoSync)
}

func (p *pendingBatch) wait() error {
	<-p.done
	return p.err
}

// get reads key from the state that has the batch. after must have the batch once p is done. p may
// be nil.
func (p *pendingBatch) get(after kv.Reader, dst, key []byte) ([]byte, error) {
	if p == nil {
		return after.Get(dst, key)
	}

	value, err := p.writes.get(p.before, p.merger, dst, key)
	if !errors.Is(err, kv.ErrClosed) {
		return value, err
	}

	if err := p.wait(); err != nil {
		return dst, err
	}
	return after.Get(dst, key)
}

// newIter is like get, but opens an iterator.
func (p *pendingBatch) newIter(after kv.Reader, span kv.Span) (kv.Iterator, error) {
	if p == nil {
		return after.NewIter(span)
	}

	it, err := p.writes.newIter(p.before, p.merger, span)
	if !errors.Is(err, kv.ErrClosed) {
		return it, err
	}

	if err := p.wait(); err != nil {
		return nil, err
	}
	return after.NewIter(span)
}

// newSnapshot returns a snapshot that has the batch, or nil if the batch is already in the engine.
func (p *pendingBatch) newSnapshot() *snapshot {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.ended {
		return nil
	}

	s := new(snapshot)
	s.pending.Store(p)
	p.snapshots = append(p.snapshots, s)
	return s
}

// resolveSnapshots gives each snapshot one of the engine, so that it no longer keeps the batch in
// memory. The next batch has not been committed yet, because it waits for p.
func (p *pendingBatch) resolveSnapshots() error {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.ended = true
	for _, s := range p.snapshots {
		if err := s.resolve(p.engine); err != nil {
			return err
		}
	}
	return nil
}

// A snapshot was taken while a batch was pending. It reads through that batch until it is resolved.
type snapshot struct {
	pending atomic.Pointer[pendingBatch] // nil once resolved or closed
	after   lateSnapshot
}

func (s *snapshot) Get(dst, key []byte) ([]byte, error) {
	return s.pending.Load().get(&s.after, dst, key)
}

func (s *snapshot) NewIter(span kv.Span) (kv.Iterator, error) {
	return s.pending.Load().newIter(&s.after, span)
}

func (s *snapshot) resolve(engine kv.Store) error {
	if err := s.after.open(engine); err != nil {
		return err
	}

	s.pending.Store(nil)
	return nil
}

func (s *snapshot) Close() error {
	s.pending.Store(nil)
	return s.after.close()
}

// A lateSnapshot is a snapshot of the engine that may be closed before it is opened. Its reads fail
// with kv.ErrClosed until it is open.
type lateSnapshot struct {
	snap atomic.Pointer[kv.Snapshot]

	mu     sync.Mutex // held by open and close
	closed bool
}

func (s *lateSnapshot) Get(dst, key []byte) ([]byte, error) {
	snap := s.snap.Load()
	if snap == nil {
		return dst, kv.ErrClosed
	}
	return (*snap).Get(dst, key)
}

func (s *lateSnapshot) NewIter(span kv.Span) (kv.Iterator, error) {
	snap := s.snap.Load()
	if snap == nil {
		return nil, kv.ErrClosed
	}
	return (*snap).NewIter(span)
}

func (s *lateSnapshot) open(engine kv.Store) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.closed {
		return nil
	}

	snap, err := engine.NewSnapshot()
	if err != nil {
		return err
	}

	s.snap.Store(&snap)
	return nil
}

func (s *lateSnapshot) close() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.closed {
		return kv.ErrClosed
	}
	s.closed = true

	if snap := s.snap.Load(); snap != nil {
		return (*snap).Close()
	}
	return nil
}
