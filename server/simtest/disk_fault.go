package simtest

import (
	"syscall"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/server/node"
)

// DiskFault describes a disk that misbehaves without losing data. The zero value is a healthy disk.
//
// The fault acts on the calls to the storage engines, because Pebble holds mutexes during some of its own calls to
// the file system. It does not affect other files, such as the one for Raft's terms and votes.
type DiskFault struct {
	// Paused holds back every call that syncs. SyncDelay slows each of them down.
	Paused    bool
	SyncDelay time.Duration
	// BlocksCommits extends a pause to commits without a sync, as when the memtables are full.
	BlocksCommits bool
	// Failing makes commits and point reads return an I/O error.
	Failing bool
}

// diskState is a fault and a channel that is closed when another fault replaces it.
type diskState struct {
	DiskFault
	replaced chan struct{}
}

// SetDiskFault replaces the fault of the machine's disk. The fault takes effect at once and outlasts restarts.
func (m *Machine) SetDiskFault(f DiskFault) {
	if old := m.diskState.Swap(&diskState{f, make(chan struct{})}); old != nil {
		close(old.replaced)
	}
}

// faultyEngine applies the disk fault of a machine to a storage engine.
type faultyEngine struct {
	node.Engine
	machine *Machine
	exited  <-chan struct{} // closed when the process has exited
}

// waitForDisk blocks for as long as the fault delays a write.
func (e faultyEngine) waitForDisk(sync kv.Durability) {
	state := e.machine.diskState.Load()
	for state.Paused && (sync == kv.Sync || state.BlocksCommits) {
		select {
		case <-state.replaced:
			state = e.machine.diskState.Load()
		case <-e.exited:
			return
		}
	}

	if sync == kv.Sync && state.SyncDelay > 0 {
		time.Sleep(state.SyncDelay)
	}
}

func (e faultyEngine) failure() error {
	if e.machine.diskState.Load().Failing {
		return syscall.EIO
	}
	return nil
}

func (e faultyEngine) Get(dst, key []byte) ([]byte, error) {
	if err := e.failure(); err != nil {
		return dst, err
	}
	return e.Engine.Get(dst, key)
}

func (e faultyEngine) Flush() error {
	e.waitForDisk(kv.Sync)
	return e.Engine.Flush()
}

func (e faultyEngine) Ingest(rows []kv.Row) error {
	e.waitForDisk(kv.Sync)
	return e.Engine.Ingest(rows)
}

func (e faultyEngine) NewBatch() kv.Batch { return faultyBatch{e.Engine.NewBatch(), e} }

func (e faultyEngine) Replace(spans kv.SpanSet) (kv.Replacement, error) {
	r, err := e.Engine.Replace(spans)
	if err != nil {
		return nil, err
	}
	return faultyReplacement{r, e}, nil
}

type faultyBatch struct {
	kv.Batch
	engine faultyEngine
}

func (b faultyBatch) Commit(sync kv.Durability) error {
	b.engine.waitForDisk(sync)
	if err := b.engine.failure(); err != nil {
		return err
	}
	return b.Batch.Commit(sync)
}

type faultyReplacement struct {
	kv.Replacement
	engine faultyEngine
}

func (r faultyReplacement) Commit(rows []kv.Row) error {
	r.engine.waitForDisk(kv.Sync)
	if err := r.engine.failure(); err != nil {
		return err
	}
	return r.Replacement.Commit(rows)
}
