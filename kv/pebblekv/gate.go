package pebblekv

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/kv/wait"
)

// closedBit is set in gate.n once the gate is closed.
const closedBit = 1 << 62

// gate counts active calls and iterators so that Store.Close can wait for them. Pebble panics if it
// is used after Close, and its iterators point into memory that Close frees. An RWMutex would not
// work: if the holder of an iterator called Get while Close was waiting, the second read lock would
// deadlock.
type gate struct {
	n     atomic.Int64 // active calls and iterators, plus closedBit once closed
	cause atomic.Pointer[error]
	idle  chan struct{} // has a buffered token once the gate is closed and has no users
}

func newGate() *gate { return &gate{idle: make(chan struct{}, 1)} }

// enter registers an active call or iterator. After a successful enter, the caller must call leave.
// enter returns an error if the gate is closed.
func (g *gate) enter() error {
	if g.n.Add(1) >= closedBit {
		g.leave()
		return *g.cause.Load()
	}
	return nil
}

func (g *gate) leave() {
	if g.n.Add(-1) == closedBit {
		wait.Signal(g.idle)
	}
}

// err returns the cause passed to close, or nil if the gate is open.
func (g *gate) err() error {
	if g.n.Load() < closedBit {
		return nil
	}
	return *g.cause.Load()
}

// close makes later calls to enter return cause. Only the first call has an effect.
func (g *gate) close(cause error) {
	if !g.cause.CompareAndSwap(nil, &cause) {
		return
	}
	if g.n.Add(closedBit) == closedBit {
		wait.Signal(g.idle)
	}
}

// wait blocks until the gate is closed and all active calls and iterators have finished. It returns
// an error if that takes longer than timeout.
func (g *gate) wait(timeout time.Duration) error {
	t := time.NewTimer(timeout)
	defer t.Stop()
	select {
	case <-g.idle:
		wait.Signal(g.idle) // Put the token back, so that a later wait also returns.
		return nil
	case <-t.C:
		return fmt.Errorf("%d calls or iterators still open after %v", g.n.Load()-closedBit, timeout)
	}
}
