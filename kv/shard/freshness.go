package shard

import (
	"sync"
	"sync/atomic"
	"time"
)

// freshness tracks how stale a follower's data may be. Each heartbeat carries the leader's applied
// index. Once the follower has applied that index, it has every write that was acknowledged before
// the leader prepared the heartbeat. Receiving a heartbeat is not enough, because heartbeats also
// reach a follower that is far behind.
type freshness struct {
	since atomic.Pointer[time.Time] // all writes acknowledged before this time are applied

	mu      sync.Mutex
	applied uint64
	marks   []freshnessMark // leader indexes that this replica has not applied yet, oldest first
}

// freshnessMark pairs a Raft index with a time. A replica that has applied the index has every
// write that was acknowledged before that time.
type freshnessMark struct {
	applied uint64
	before  time.Time
}

// maxFreshnessMarks limits the freshnessMark values that a lagging follower keeps for Raft indexes
// that it has not applied yet. Discarding a mark is safe, because it only makes the follower
// overestimate its staleness.
const maxFreshnessMarks = 64

func (f *freshness) addMark(m freshnessMark) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.marks) < maxFreshnessMarks {
		f.marks = append(f.marks, m)
	}
	f.advance()
}

func (f *freshness) setApplied(applied uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.applied = applied
	f.advance()
}

func (f *freshness) advance() {
	n := 0
	for n < len(f.marks) && f.marks[n].applied <= f.applied {
		n++
	}
	if n > 0 {
		before := f.marks[n-1].before // Copy the time, because the slice is shifted below.
		f.since.Store(&before)
		f.marks = append(f.marks[:0], f.marks[n:]...)
	}
}

// age returns an upper bound on how stale the follower's data is.
func (f *freshness) age() time.Duration {
	if t := f.since.Load(); t != nil {
		return time.Since(*t)
	}
	return 1<<63 - 1
}
