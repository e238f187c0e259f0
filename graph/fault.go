package graph

import (
	"errors"
	"fmt"

	"github.com/lianadb/liana/kv"
)

// failed remembers the first fault, for health and readers.
func (m *Machine) failed(err error) error {
	err = markDamage(err)
	if m.fault.CompareAndSwap(nil, &err) && m.cfg.Damaged != nil && m.cfg.Damaged(err) {
		m.stopped.Store(true)
	}
	return err
}

// listFault is an error of a read, and whose.
type listFault struct {
	list ListKey
	err  error
}

func (f *listFault) Error() string { return fmt.Sprintf("list %v: %v", f.list, f.err) }
func (f *listFault) Unwrap() error { return f.err }

// healed forgets the fault that reads of a list have met.
func (m *Machine) healed(l ListKey) {
	fault, of := m.fault.Load(), (*listFault)(nil)
	if fault != nil && errors.As(*fault, &of) && of.list == l {
		m.fault.CompareAndSwap(fault, nil)
	}
}

// faultOf adds the list to an error of a read, and marks corruption as such.
func (m *Machine) faultOf(err error, l ListKey) error {
	if err == nil {
		return nil
	}
	err = markDamage(fmt.Errorf("shard %d: %w", m.cfg.ID, &listFault{l, err}))
	if !errors.Is(err, kv.ErrCorruption) {
		return err
	}
	if err = m.failed(err); m.stopped.Load() {
		return fmt.Errorf("%w: %w", kv.ErrReplicaFailed, err) // another replica answers
	}
	return err
}
