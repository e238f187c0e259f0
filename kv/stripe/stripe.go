// Package stripe provides counters that all cores can update without writing to the same cache line.
//
// A striped value has several parts, called stripes. A goroutine updates the stripe of the core on which it runs, and
// a reader adds all stripes. Updates are therefore cheap and reads are expensive, as with Java's LongAdder.
package stripe

import (
	"sync/atomic"
	_ "unsafe" // for go:linkname
)

// Count is the number of stripes. On a larger machine, several cores share a stripe.
const Count = 16

// Padding keeps the fields before and after it in different cache lines.
type Padding [56]byte

// Index returns the stripe of the current core, which is below Count. The goroutine may move to another core at any
// time, so the result is only a hint, and the stripe still needs atomic operations or a lock.
func Index() int {
	p := procPin()
	procUnpin()
	return p % Count
}

// The runtime has no public way to identify a processor, but it keeps these functions stable for other packages. See
// go.dev/issue/67401. A random stripe would not help, because its cache line would usually be on another core.

//go:linkname procPin runtime.procPin
func procPin() int

//go:linkname procUnpin runtime.procUnpin
func procUnpin()

// A Counter is a striped integer of about 1 KiB. It is safe for concurrent use, and its zero value is 0.
type Counter struct {
	stripes [Count]struct {
		_ Padding
		atomic.Int64
	}
	_ Padding
}

// Add adds n, which may be negative.
func (c *Counter) Add(n int64) { c.stripes[Index()].Add(n) }

// TryAdd adds n if that leaves the stripe of the current core between 0 and limit, and reports whether it has. It can
// also fail because of a concurrent update.
func (c *Counter) TryAdd(n, limit int64) bool {
	s := &c.stripes[Index()]
	old := s.Load()
	return old+n >= 0 && old+n <= limit && s.CompareAndSwap(old, old+n)
}

// Load returns the sum of all earlier updates. It may include any subset of the concurrent ones.
func (c *Counter) Load() (sum int64) {
	for i := range c.stripes {
		sum += c.stripes[i].Load()
	}
	return sum
}

// Take resets the counter and returns the amount that it has removed. No concurrent update is lost.
func (c *Counter) Take() (sum int64) {
	for i := range c.stripes {
		if s := &c.stripes[i]; s.Load() != 0 {
			sum += s.Swap(0)
		}
	}
	return sum
}
