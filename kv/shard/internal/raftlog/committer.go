package raftlog

import (
	"runtime"
	"sync"
	"time"

	"github.com/lianadb/liana/kv"
)

const (
	// maxBatchBytes limits the size of one group commit. Writes that do not fit wait for the next commit.
	maxBatchBytes = 16 << 20
	// A batch stops collecting writes after maxYields calls to runtime.Gosched without a new write,
	// or after maxGatherTime in total.
	maxYields     = 6
	maxGatherTime = 100 * time.Microsecond
	// maxSyncWait is how long a batch of log writes waits for the previous batch's disk sync. If the
	// sync takes longer, the two batches proceed concurrently.
	maxSyncWait = time.Second
)

// Committer implements group commit for all logs of a node. It syncs one batch at a time, and the
// writes that arrive during a sync form the next batch.
type Committer struct {
	store kv.Store

	mu      sync.Mutex
	busy    bool   // whether a writer is gathering or syncing a batch
	syncing uint64 // sequence number of the batch being synced, or 0
	last    uint64 // sequence number of the most recent batch
	waiting []*pendingWrite
	wakeups []func() // called when the current sync ends
}

// NewCommitter returns a Committer that writes to store.
func NewCommitter(store kv.Store) *Committer { return &Committer{store: store} }

// pendingWrite holds the rows of one StoreLogs call.
type pendingWrite struct {
	keys, values [][]byte
	size         int
	// turn wakes the goroutine that is waiting for this write. The goroutine receives true if it must
	// commit the next batch itself, or false once the write is done.
	turn chan bool
	err  error
}

func (w *pendingWrite) set(key, value []byte) {
	w.keys, w.values = append(w.keys, key), append(w.values, value)
	w.size += len(key) + len(value)
}

// write returns once w is stored and synced.
func (c *Committer) write(w *pendingWrite) error {
	w.turn = make(chan bool, 1)
	c.mu.Lock()
	c.waiting = append(c.waiting, w)
	first := !c.busy
	c.busy = true
	c.mu.Unlock()
	if first || <-w.turn {
		c.commitNext()
		<-w.turn
	}
	return w.err
}

// commitNext gathers and commits one batch on behalf of all its writers.
func (c *Committer) commitNext() {
	c.gather()
	batch, number := c.take()
	timer := time.AfterFunc(maxSyncWait, func() { c.release(number) })
	err := c.commit(batch)
	timer.Stop()
	c.release(number)
	for _, w := range batch { // Never retry, because a sync can falsely succeed after a failed one.
		w.err = err
		w.turn <- false
	}
}

// release lets the next batch start. It is called when the disk sync of the batch with the given
// number finishes or times out.
func (c *Committer) release(number uint64) {
	c.mu.Lock()
	if c.syncing != number {
		c.mu.Unlock()
		return
	}
	wakeups := c.wakeups
	c.syncing, c.wakeups = 0, nil
	c.busy = len(c.waiting) > 0
	if c.busy {
		c.waiting[0].turn <- true
	}
	c.mu.Unlock()
	for _, wake := range wakeups {
		wake()
	}
}

// gather yields the CPU while writes keep arriving, so that they can share the next sync.
func (c *Committer) gather() {
	start := time.Now()
	for n, yields := 0, 0; yields < maxYields && time.Since(start) < maxGatherTime; yields++ {
		c.mu.Lock()
		now := len(c.waiting)
		c.mu.Unlock()
		if now > n {
			n, yields = now, 0
		}
		runtime.Gosched()
	}
}

// take dequeues the next batch, which has at least one write, and assigns it a sequence number.
func (c *Committer) take() (batch []*pendingWrite, number uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, size := 1, c.waiting[0].size
	for n < len(c.waiting) && size+c.waiting[n].size <= maxBatchBytes {
		size += c.waiting[n].size
		n++
	}
	batch = append(batch, c.waiting[:n]...)
	rest := copy(c.waiting, c.waiting[n:])
	clear(c.waiting[rest:])
	c.waiting = c.waiting[:rest]
	c.last++
	c.syncing = c.last
	return batch, c.last
}

func (c *Committer) commit(batch []*pendingWrite) error {
	b := c.store.NewBatch()
	defer b.Close()
	for _, w := range batch {
		for i, key := range w.keys {
			if err := b.Set(key, w.values[i]); err != nil {
				return err
			}
		}
	}
	return b.Commit(kv.Sync)
}

// ShouldWait reports whether the caller should delay proposing a log entry until the current disk
// sync ends. The entry could not be written sooner anyway, and the delay lets it include more
// commands. If ShouldWait returns true, wake is called when the sync ends.
//
// *awaited records which sync the caller is waiting for, so that it never waits for two in a row.
// The caller must initialize it to 0 and preserve it between calls.
func (c *Committer) ShouldWait(wake func(), awaited *uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.syncing == 0 || *awaited != 0 && *awaited != c.syncing:
		*awaited = 0
		return false
	case *awaited == 0:
		*awaited = c.syncing
		c.wakeups = append(c.wakeups, wake)
	}
	return true
}
