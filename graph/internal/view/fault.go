package view

import (
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// fault is the first error of a replica.
type fault struct {
	err     error
	decided chan struct{} // closed once stopped is set
	stopped bool
}

// Fail records err if it is the replica's first fault. It returns err, marked as corruption if
// applicable.
func (p *Publisher) Fail(err error) error {
	err = codec.MarkCorruption(err)
	p.fail(err)
	return err
}

// fail records err unless the replica has a fault, and reports whether the recorded fault has stopped the replica.
func (p *Publisher) fail(err error) (stopped bool) {
	f := &fault{err: err, decided: make(chan struct{})}
	for !p.fault.CompareAndSwap(nil, f) {
		if first := p.fault.Load(); first != nil {
			<-first.decided
			return first.stopped
		}
	}

	defer close(f.decided)
	f.stopped = p.onCorrupt != nil && p.onCorrupt(err)
	return f.stopped
}

// Fault returns the first error that was passed to Fail, or nil.
func (p *Publisher) Fault() error {
	if f := p.fault.Load(); f != nil {
		return f.err
	}
	return nil
}

// Tolerate reports whether the replica should keep running although err says that list l is corrupt. It
// returns true if the shard would lose its quorum without this replica, and otherwise stops the replica. In both
// cases, the replica has a Fault afterward. For errors other than corruption, it only returns false.
func (p *Publisher) Tolerate(l graph.ListKey, err error) bool {
	if err = codec.MarkCorruption(err); p.onCorrupt == nil || !errors.Is(err, kv.ErrCorruption) {
		return false
	}
	return !p.fail(fmt.Errorf("shard %d: %w", p.shard, &listFault{l, err}))
}

// UncheckedMismatches returns the number of UnexpectedMismatches that no clean check has followed.
func (p *Publisher) UncheckedMismatches() uint64 {
	checked := p.CheckedMismatches.Load()
	return p.UnexpectedMismatches.Load() - checked
}

// listFault is a read error of a specific list.
type listFault struct {
	list graph.ListKey
	err  error
}

func (f *listFault) Error() string { return fmt.Sprintf("list %v: %v", f.list, f.err) }
func (f *listFault) Unwrap() error { return f.err }

// ClearListFault clears the error recorded by Fail if that error came from list l. A change can affect
// both the visible and the hidden edges of a vertex, so their lists count as one.
func (p *Publisher) ClearListFault(l graph.ListKey) {
	f := p.fault.Load()
	listErr := (*listFault)(nil)
	if f != nil && errors.As(f.err, &listErr) && listErr.list.WithDir(graph.In) == l.WithDir(graph.In) &&
		listErr.list.IsInverse() == l.IsInverse() {
		p.fault.CompareAndSwap(f, nil)
	}
}

// listError annotates a read error with the list's key. If the error indicates corruption,
// listError also reports it to Fail.
func (p *Publisher) listError(err error, l graph.ListKey) error {
	err = codec.MarkCorruption(fmt.Errorf("shard %d: %w", p.shard, &listFault{l, err}))
	if !errors.Is(err, kv.ErrCorruption) {
		return err
	}
	isFollower := p.onCorrupt != nil && !p.IsLeader()
	if stopped := p.fail(err); stopped || isFollower {
		return fmt.Errorf("%w: %w", kv.ErrReplicaFailed, err) // The router retries on another replica.
	}
	return err
}
