package diskmon

import (
	"runtime"
	"slices"
	"sync"
	"time"
)

// The comment on Gauge explains the rules that use these constants.
const (
	windowIntervals = 60
	ownRank         = 4
	reportedRank    = 2
	slowFactor      = 3
	minSlowDelay    = 20 * time.Millisecond
	holdFactor      = 4
	maxHoldWindows  = 64
)

// MuchSlower reports whether a disk with delay a is so much slower than one with delay b that it should not lead.
func MuchSlower(a, b time.Duration) bool { return a > slowFactor*b+minSlowDelay }

// A Gauge measures the delay of a disk, so that nodes can compare their disks. A fixed threshold would either miss a
// disk that is 50 times slower than the others, or move leaderships among disks that are equally slow.
//
// A Gauge takes one sample per interval: the mean duration of the calls, weighted by their duration. Many fast
// calls therefore cannot hide a slow one. The delay is the fourth highest of the last 60 samples, so recurring
// slow calls count and a single one does not. Three rules keep leaderships from moving needlessly:
//
//   - Other nodes see the second highest sample. If all disks slow down together, each node thus learns that
//     the others are slow before it counts as slow itself.
//   - A busy process also waits for a CPU during each call, and the leader is the busiest. The delay must
//     therefore be much longer than that wait as well.
//   - The load of a leader may be what slows its disk. After a node has transferred its leaderships, it keeps
//     reporting its old delay for one window, and four times as long after each relapse.
//
// A Gauge is safe for concurrent use.
type Gauge struct {
	interval time.Duration

	mu           sync.Mutex
	sum, squares float64 // of the durations of the calls in this interval
	disk, cpu    window
	latest       time.Duration // the latest sample of an interval that had calls

	heldDelay time.Duration // see Hold
	heldFor   time.Duration
	heldUntil time.Time
}

// window holds the latest samples, from the oldest to the newest.
type window [windowIntervals]time.Duration

func (w *window) add(sample time.Duration) {
	copy(w[:], w[1:])
	w[len(w)-1] = sample
}

// highest returns the sample with the given rank, which starts at 1.
func (w *window) highest(rank int) time.Duration {
	sorted := *w
	slices.Sort(sorted[:])
	return sorted[len(sorted)-rank]
}

// Record adds a call that has ended.
func (g *Gauge) Record(d time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sum += float64(d)
	g.squares += float64(d) * float64(d)
}

// Sample ends an interval, and reports whether the window has a sample that may be slow.
func (g *Gauge) Sample() (suspect bool) {
	start := time.Now()
	runtime.Gosched()
	cpuWait := time.Since(start)

	g.mu.Lock()
	defer g.mu.Unlock()

	var sample time.Duration
	if g.sum > 0 {
		sample = time.Duration(g.squares / g.sum)
		g.latest = sample
	}
	g.sum, g.squares = 0, 0

	g.disk.add(sample)
	g.cpu.add(cpuWait)
	return MuchSlower(g.disk.highest(1), 0)
}

// Delay returns the delay of the disk, or 0 if a shortage of CPU may explain it.
func (g *Gauge) Delay() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if delay := g.disk.highest(ownRank); MuchSlower(delay, g.cpu.highest(reportedRank)) {
		return delay
	}
	return 0
}

// Reported returns the delay with which other nodes compare their own.
func (g *Gauge) Reported() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()

	// The window of a node with few writes may be empty, although its disk is no faster than the others.
	delay := max(g.disk.highest(reportedRank), g.latest)
	if time.Now().Before(g.heldUntil) {
		return max(delay, g.heldDelay)
	}
	return delay
}

// Hold records that the node has transferred a leadership because of its delay.
func (g *Gauge) Hold() {
	g.mu.Lock()
	defer g.mu.Unlock()

	now := time.Now()
	window := windowIntervals * g.interval
	switch {
	case now.Before(g.heldUntil): // The node has already transferred another shard.
		return
	case now.Before(g.heldUntil.Add(holdFactor * g.heldFor)): // The other nodes may have led in between.
		g.heldFor = min(holdFactor*g.heldFor, maxHoldWindows*window)
	default:
		g.heldFor = window
	}

	g.heldDelay = g.disk.highest(ownRank)
	g.heldUntil = now.Add(g.heldFor)
}
