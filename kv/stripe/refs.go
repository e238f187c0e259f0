package stripe

import "sync/atomic"

// Refs counts the references to an object that has one owner and many readers, like percpu_ref in Linux. While the
// owner has its reference, the count cannot reach zero, so readers update only their stripes. Close moves the sum of
// the stripes to one shared counter, which the remaining readers then decrement.
//
// The zero value has only the owner's reference. Refs is safe for concurrent use.
type Refs struct {
	open   Counter
	shared atomic.Int64
	unused atomic.Bool
}

// closed is the value to which Close sets each stripe. Later updates cannot bring a stripe back above closed/2.
const closed = -1 << 62

// TryAcquire adds a reference and reports whether it has. It fails after Close.
func (r *Refs) TryAcquire() bool { return r.open.stripes[Index()].Add(1) > closed/2 }

// Release drops a reference from TryAcquire, on any core. It reports whether that was the last one.
func (r *Refs) Release() (last bool) {
	return r.open.stripes[Index()].Add(-1) <= closed/2 && r.addShared(-1)
}

// Close drops the owner's reference, and reports whether that was the last one. It must be called only once.
func (r *Refs) Close() (last bool) {
	// Readers decrement the shared counter as soon as their stripe is closed. The offset keeps it from reaching zero
	// before it has the sum of all stripes.
	const offset = 1 << 62
	r.shared.Add(offset)

	var sum int64
	for i := range r.open.stripes {
		sum += r.open.stripes[i].Swap(closed)
	}
	return r.addShared(sum - offset)
}

func (r *Refs) addShared(n int64) (last bool) {
	if r.shared.Add(n) != 0 {
		return false
	}
	r.unused.Store(true)
	return true
}

// InUse reports whether any reference remains.
func (r *Refs) InUse() bool { return !r.unused.Load() }
