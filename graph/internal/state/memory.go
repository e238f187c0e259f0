package state

import (
	"cmp"
	"sync/atomic"

	"github.com/lianadb/liana/graph/internal/edgefilter"
)

const defaultMemoryBytes = 32 << 20

// Memory is the budget for changes that are not yet in the store, which the state machines of a node
// share. It also coordinates their edge filters. It is safe for concurrent use.
type Memory struct {
	bufferBytes int
	filters     edgefilter.Pool
	machines    atomic.Int64
}

// NewMemory returns a budget of the given size. Zero selects 32 MiB.
func NewMemory(bytes int) *Memory { return &Memory{bufferBytes: cmp.Or(bytes, defaultMemoryBytes)} }

// SetMachines sets the number of state machines that share the budget.
func (mem *Memory) SetMachines(n int) { mem.machines.Store(int64(n)) }

func (mem *Memory) maxUnwrittenBytes() int { return mem.bufferBytes / max(1, int(mem.machines.Load())) }
