package stripe

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
)

func TestCounterLosesNoUpdate(t *testing.T) {
	const adders, adds = 8, 100_000
	var c Counter
	var taken atomic.Int64
	var wg sync.WaitGroup
	for range adders {
		wg.Go(func() {
			for i := range adds {
				c.Add(1)
				if i%10 == 0 {
					taken.Add(c.Take())
				}
			}
		})
	}
	wg.Wait()

	if got := taken.Load() + c.Load(); got != adders*adds {
		t.Errorf("got a sum of %d, want %d", got, adders*adds)
	}
}

func TestTryAddKeepsStripesInRange(t *testing.T) {
	const limit = 5
	var c Counter
	for range 1000 {
		c.TryAdd(1, limit)
	}
	if n := c.Load(); n < limit || n > limit*Count {
		t.Errorf("got %d after adding, want %d to %d", n, limit, limit*Count)
	}

	for range 1000 {
		c.TryAdd(-1, limit)
	}
	if n := c.Load(); n < 0 {
		t.Errorf("got %d after subtracting, want at least 0", n)
	}
}

// Readers acquire and release references on all cores while the owner closes its own.
func TestRefsReportTheLastReferenceOnce(t *testing.T) {
	for range 2000 {
		var refs Refs
		var holders, lasts atomic.Int64
		noteLast := func(last bool) {
			if !last {
				return
			}
			lasts.Add(1)
			if n := holders.Load(); n > 0 {
				t.Errorf("the last reference was reported while %d readers had one", n)
			}
		}

		var readers sync.WaitGroup
		for range 4 {
			readers.Go(func() {
				for i := 0; i < 100 && refs.TryAcquire(); i++ {
					holders.Add(1)
					runtime.Gosched() // The release may happen on another core.
					holders.Add(-1)
					noteLast(refs.Release())
				}
			})
		}
		runtime.Gosched()
		noteLast(refs.Close())
		readers.Wait()

		if lasts.Load() != 1 || refs.InUse() || refs.TryAcquire() {
			t.Fatalf("got %d last references and InUse() = %v, want 1, false and no further reference",
				lasts.Load(), refs.InUse())
		}
	}
}

func TestRefsOutliveTheirOwner(t *testing.T) {
	var refs Refs
	if !refs.TryAcquire() || refs.Release() || !refs.TryAcquire() {
		t.Fatal("the owner's reference did not keep the object open")
	}
	if n := refs.shared.Load(); n != 0 {
		t.Errorf("readers have changed the shared counter to %d", n)
	}

	if refs.Close() || !refs.InUse() {
		t.Error("Close ignored the reference of a reader")
	}
	if !refs.Release() || refs.InUse() {
		t.Error("the reader's reference was not the last")
	}
}
