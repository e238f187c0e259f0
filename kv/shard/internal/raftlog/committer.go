package raftlog

import (
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/kv"
)

const (
	// maxBatchBytes limits the size of one group commit. Writes that do not fit wait for the next commit.
	maxBatchBytes = 16 << 20
	// maxReservationWait is how long a batch waits for the writes that were announced with
	// Log.Reserve.
	maxReservationWait = 2 * time.Millisecond
	// maxSyncWait is how long a batch of log writes waits for the previous batch's disk sync. If the
	// sync takes longer, the two batches proceed concurrently.
	maxSyncWait = time.Second
)

// Committer implements group commit for all logs of a node. It syncs one batch at a time, and the
// writes that arrive during a sync form the next batch. A batch also waits for the writes that were
// announced with Log.Reserve. One of a batch's writers commits it on behalf of the others.
type Committer struct {
	store kv.Store

	mu       sync.Mutex
	next     uint64           // sequence number of the batch that is being collected
	waiting  []*appendRequest // writes of that batch
	reserved int              // writes that the batch is still waiting for
	syncing  bool             // whether batch next-1 is being synced
	synced   chan struct{}    // closed when that sync ends; nil if nobody is waiting

	timer    *time.Timer // calls expire
	deadline time.Time   // end of the wait for a sync or for reservations; zero when idle
}

// NewCommitter returns a Committer that writes to store.
func NewCommitter(store kv.Store) *Committer {
	c := &Committer{store: store, next: 1}
	c.timer = time.AfterFunc(maxSyncWait, c.expire)
	c.timer.Stop()
	return c
}

// appendRequest holds the rows of one StoreLogs call. Each log reuses one for all of its calls.
type appendRequest struct {
	data []byte // keys and values, alternating
	ends []int  // end of each key and value in data
	// reservation is the sequence number of the batch that expects this write. Committer.mu guards it.
	reservation uint64
	wake        chan wakeup
}

// wakeup gives a waiting writer either a batch to commit or the result of its write.
type wakeup struct {
	batch  []*appendRequest
	number uint64
	err    error
}

func newAppendRequest() *appendRequest { return &appendRequest{wake: make(chan wakeup, 1)} }

// extend replaces r.data with data, to which the caller has appended one key or value.
func (r *appendRequest) extend(data []byte) { r.data, r.ends = data, append(r.ends, len(data)) }

func (r *appendRequest) reset() {
	const maxRetainedBytes = 64 << 10
	if r.data, r.ends = r.data[:0], r.ends[:0]; cap(r.data) > maxRetainedBytes {
		r.data = nil
	}
}

// reserve implements Log.Reserve.
func (c *Committer) reserve(w *appendRequest) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w.reservation != c.next {
		w.reservation = c.next
		c.reserved++
	}
	if c.syncing && c.synced == nil {
		c.synced = make(chan struct{})
	}
	return c.synced
}

// cancel implements Log.CancelReservation.
func (c *Committer) cancel(w *appendRequest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.endReservation(w)
}

func (c *Committer) endReservation(w *appendRequest) {
	if w.reservation == c.next {
		w.reservation = 0
		c.reserved--
	}
	c.startIfReady()
}

// write returns once w is stored and synced.
func (c *Committer) write(w *appendRequest) error {
	c.mu.Lock()
	c.waiting = append(c.waiting, w)
	c.endReservation(w)
	c.mu.Unlock()

	turn := <-w.wake
	if turn.batch == nil {
		return turn.err
	}

	err := c.commit(turn.batch) // Never retry, because a sync can falsely succeed after a failed one.
	c.mu.Lock()
	if c.syncing && turn.number == c.next-1 {
		c.endSync()
	}
	c.mu.Unlock()

	for _, other := range turn.batch {
		if other != w {
			other.wake <- wakeup{err: err}
		}
	}
	return err
}

// startIfReady starts the commit of the next batch, unless the batch must wait. It assigns the
// commit to the writer that joined the batch last. That writer is usually the calling goroutine,
// which saves a context switch. c.mu must be held.
func (c *Committer) startIfReady() {
	if c.syncing || len(c.waiting) == 0 {
		return
	}
	if c.reserved > 0 {
		if c.deadline.IsZero() {
			c.expireAfter(maxReservationWait)
		}
		return
	}

	n := 1
	size := len(c.waiting[0].data)
	for ; n < len(c.waiting) && size+len(c.waiting[n].data) <= maxBatchBytes; n++ {
		size += len(c.waiting[n].data)
	}

	c.waiting[n-1].wake <- wakeup{batch: slices.Clone(c.waiting[:n]), number: c.next}
	c.waiting = slices.Delete(c.waiting, 0, n)
	c.next++
	c.syncing = true
	c.expireAfter(maxSyncWait)
}

// endSync lets the next batch start. c.mu must be held.
func (c *Committer) endSync() {
	if c.synced != nil {
		close(c.synced)
	}
	c.syncing = false
	c.synced = nil
	c.deadline = time.Time{}
	c.timer.Stop()
	c.startIfReady()
}

func (c *Committer) expireAfter(d time.Duration) {
	c.deadline = time.Now().Add(d)
	c.timer.Reset(d)
}

// expire runs when the deadline passes. It stops the next batch from waiting for a stalled sync or
// for reserved writes that have not arrived.
func (c *Committer) expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.deadline.IsZero() || time.Now().Before(c.deadline): // The wait ended just as the timer fired.
	case c.syncing:
		c.endSync()
	default:
		c.reserved = 0
		c.startIfReady()
	}
}

func (c *Committer) commit(batch []*appendRequest) error {
	b := c.store.NewBatch()
	defer b.Close()
	for _, w := range batch {
		for i, start := 0, 0; i < len(w.ends); i, start = i+2, w.ends[i+1] {
			if err := b.Set(w.data[start:w.ends[i]], w.data[w.ends[i]:w.ends[i+1]]); err != nil {
				return err
			}
		}
	}
	return b.Commit(kv.Sync)
}
