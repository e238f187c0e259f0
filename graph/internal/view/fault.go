package view

import (
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// Fail records err if it is the replica's first fault. It returns err, marked as corruption if
// applicable.
func (p *Publisher) Fail(err error) error {
	err = codec.MarkCorruption(err)
	if p.fault.CompareAndSwap(nil, &err) && p.onCorrupt != nil && p.onCorrupt(err) {
		p.stopped.Store(true)
	}
	return err
}

// Fault returns the first error that was passed to Fail, or nil.
func (p *Publisher) Fault() error {
	if err := p.fault.Load(); err != nil {
		return *err
	}
	return nil
}

// Tolerate reports whether the replica should keep running despite a corruption error. It returns
// true if the shard would lose quorum without this replica. Otherwise it stops the replica and
// returns false. For errors other than corruption, it only returns false.
func (p *Publisher) Tolerate(err error) bool {
	if err = codec.MarkCorruption(err); p.onCorrupt == nil || !errors.Is(err, kv.ErrCorruption) {
		return false
	}
	if p.onCorrupt(err) {
		p.stopped.Store(true)
		return false
	}
	return true
}

// listFault is a read error of a specific list.
type listFault struct {
	list graph.ListKey
	err  error
}

func (f *listFault) Error() string { return fmt.Sprintf("list %v: %v", f.list, f.err) }
func (f *listFault) Unwrap() error { return f.err }

// ClearListFault clears the error recorded by Fail if that error came from reading list l.
func (p *Publisher) ClearListFault(l graph.ListKey) {
	fault, listErr := p.fault.Load(), (*listFault)(nil)
	if fault != nil && errors.As(*fault, &listErr) && listErr.list == l {
		p.fault.CompareAndSwap(fault, nil)
	}
}

// listError annotates a read error with the list's key. If the error indicates corruption,
// listError also reports it to Fail.
func (p *Publisher) listError(err error, l graph.ListKey) error {
	if err == nil {
		return nil
	}
	err = codec.MarkCorruption(fmt.Errorf("shard %d: %w", p.shard, &listFault{l, err}))
	if !errors.Is(err, kv.ErrCorruption) {
		return err
	}
	err = p.Fail(err)
	if p.stopped.Load() {
		return fmt.Errorf("%w: %w", kv.ErrReplicaFailed, err) // The router retries on another replica.
	}
	return err
}

// counterError annotates an error from decoding a counter row and reports the error to Fail.
func (p *Publisher) counterError(err error, c *graph.CounterRef) error {
	if err == nil {
		return nil
	}
	return p.Fail(fmt.Errorf("shard %d: %v: %w", p.shard, codec.CounterRowRef(c), err))
}
