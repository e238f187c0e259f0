package router

import (
	"sync/atomic"
	"time"
)

const (
	// A read is hedged after hedgeFactor times the node's mean latency plus minHedgeDelay. The constant
	// part covers ordinary pauses, such as those of the scheduler.
	hedgeFactor   = 3
	minHedgeDelay = 10 * time.Millisecond

	// readsPerHedge is the number of remote reads that pay for one hedge, so hedges add at most 5%.
	readsPerHedge = 20
	// maxHedgeBurst is the number of hedges that can be saved up. It covers the reads that are sent to a
	// stalled node before the first hedge reveals the stall.
	maxHedgeBurst = 200
	// itemsPerRead is the number of items for which a large read counts as one more read in the budget.
	itemsPerRead = 128
)

// meanLatency is a moving average of the latency of one kind of read on one node.
type meanLatency struct{ nanos atomic.Int64 }

func (m *meanLatency) hedgeDelay() time.Duration {
	return minHedgeDelay + hedgeFactor*time.Duration(m.nanos.Load())
}

// add records the latency of a read. It clips the sample, so that one stall does not hide the next.
// Concurrent calls may lose a sample.
func (m *meanLatency) add(sample time.Duration) {
	sample = min(sample, m.hedgeDelay())
	mean := m.nanos.Load()
	m.nanos.Store(mean + (int64(sample)-mean)/8)
}

// hedgeBudget limits hedges to a fraction of the successful reads. Time does not refill it, so hedging
// stops if an overload makes all reads slow. The zero value is a full budget.
type hedgeBudget struct {
	debt atomic.Int64 // in reads
}

func readWeight(items int) int64 { return int64(1 + items/itemsPerRead) }

func (b *hedgeBudget) earn(items int) {
	for {
		debt := b.debt.Load()
		if debt == 0 || b.debt.CompareAndSwap(debt, max(0, debt-readWeight(items))) {
			return
		}
	}
}

// spend reports whether a read with the given number of items may be hedged.
func (b *hedgeBudget) spend(items int) bool {
	for {
		debt := b.debt.Load()
		next := debt + readsPerHedge*readWeight(items)
		if next > maxHedgeBurst*readsPerHedge {
			return false
		}
		if b.debt.CompareAndSwap(debt, next) {
			return true
		}
	}
}
