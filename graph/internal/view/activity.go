package view

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
)

// Activity tracks the hottest keys, the longest lists and the finished jobs of a node.
// It is cheap enough for hot paths and safe for concurrent use.
type Activity struct {
	slots   [graph.NumSlots]slotActivity
	hot     [hotBuckets]hotBucket
	longest longestLists
	deleted atomic.Uint64 // bytes deleted from lists

	// These times are cluster times in Unix microseconds. They stay 0 without Start.
	now         func() time.Time
	lastTake    atomic.Int64 // of TakeHotKeys
	oldestWrite atomic.Int64 // the commit time from which writes count as load

	jobsMu sync.Mutex
	jobs   []graph.FinishedJob
}

// slotActivity counts the accesses to a slot, to decide which ones are sampled.
type slotActivity struct{ reads, writes atomic.Uint64 }

// AddRead counts a read of a slot. key is the zero value if the read is not of a vertex or counter.
func (a *Activity) AddRead(s graph.Slot, key graph.HotKey) {
	if isSampled(s, a.slots[s].reads.Add(1)) && key != (graph.HotKey{}) {
		a.hot[s%hotBuckets].add(s, key, SampleInterval, 0)
	}
}

// AddSampledRead counts a read that the caller has chosen to stand for n reads.
func (a *Activity) AddSampledRead(s graph.Slot, key graph.HotKey, n uint64) {
	if key != (graph.HotKey{}) {
		a.hot[s%hotBuckets].add(s, key, n, 0)
	}
}

// Start makes AddWrite ignore old changes, which a replica applies when it replays its log or catches up. Those are
// the changes from before Start, and later from before the second to last call of TakeHotKeys. now returns the cluster
// time. Call Start before any other method.
func (a *Activity) Start(now func() time.Time) {
	a.now = now
	a.lastTake.Store(now().UnixMicro())
	a.oldestWrite.Store(a.lastTake.Load())
}

// AddWrite counts a change of a key in a slot. commitTime is in Unix microseconds.
func (a *Activity) AddWrite(s graph.Slot, key graph.HotKey, commitTime int64) {
	if isSampled(s, a.slots[s].writes.Add(1)) && commitTime >= a.oldestWrite.Load() {
		a.hot[s%hotBuckets].add(s, key, 0, SampleInterval)
	}
}

// maxFinishedJobs limits the jobs that wait for TakeFinishedJobs.
const maxFinishedJobs = 1024

// AddFinishedJob records that a job has finished. A replica that replays its log may record a job again.
func (a *Activity) AddFinishedJob(job graph.FinishedJob) {
	a.jobsMu.Lock()
	defer a.jobsMu.Unlock()
	if len(a.jobs) == maxFinishedJobs {
		a.jobs = slices.Delete(a.jobs, 0, maxFinishedJobs/2)
	}
	a.jobs = append(a.jobs, job)
}

// TakeFinishedJobs returns the jobs that were recorded since the previous call.
func (a *Activity) TakeFinishedJobs() (jobs []graph.FinishedJob) {
	a.jobsMu.Lock()
	defer a.jobsMu.Unlock()
	jobs = a.jobs
	a.jobs = nil
	return jobs
}

// ListCounted records the length of a list that was read.
func (a *Activity) ListCounted(l graph.ListKey, length uint64) { a.longest.observe(l, length) }

// ListWritten records the new length of a list and the number of bytes that were deleted from it.
func (a *Activity) ListWritten(l graph.ListKey, length, deletedBytes uint64) {
	a.longest.observe(l, length)
	if deletedBytes > 0 {
		a.deleted.Add(deletedBytes)
	}
}

// DeletedBytes returns the sum of the deleted bytes that ListWritten has recorded.
func (a *Activity) DeletedBytes() uint64 { return a.deleted.Load() }

// LongLists returns an approximate set of the longest edge lists seen, with their lengths. The
// caller must not modify the map.
func (a *Activity) LongLists() map[graph.ListKey]uint64 { return a.longest.candidates() }

// longestLists estimates which edge lists are the longest. It avoids a scan by observing the
// lengths of lists as they are accessed.
type longestLists struct {
	// threshold is the length of the most recently evicted list. Only longer lists are added.
	threshold atomic.Uint64
	known     atomic.Pointer[map[graph.ListKey]uint64] // copy-on-write; lengths when last recorded
	mu        sync.Mutex                               // serializes writers
}

const (
	maxCandidates   = 128
	shortListLength = 10 // lists up to this length are ignored
)

// observe starts tracking list l, which has n edges, if it may be among the longest.
func (t *longestLists) observe(l graph.ListKey, n uint64) {
	if n <= shortListLength || n <= t.threshold.Load() {
		return
	}

	// A list that kept its first recorded length would be evicted before shorter ones. Recording it only when
	// it has doubled keeps the copies of the map rare.
	if recorded := t.candidates()[l]; n >= 2*recorded {
		t.add(l, n)
	}
}

// candidates returns the tracked lists and their recorded lengths. The caller must not modify the map.
func (t *longestLists) candidates() map[graph.ListKey]uint64 {
	if known := t.known.Load(); known != nil {
		return *known
	}
	return nil
}

// add records the length of l. It evicts the shortest tracked list if there are more than maxCandidates.
func (t *longestLists) add(l graph.ListKey, n uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	known := map[graph.ListKey]uint64{}
	maps.Copy(known, t.candidates())
	known[l] = n
	if len(known) > maxCandidates {
		shortest := l
		for k, n := range known { // any order: ties may be broken either way
			if n < known[shortest] {
				shortest = k
			}
		}
		t.threshold.Store(known[shortest])
		delete(known, shortest)
	}
	t.known.Store(&known)
}
