package shard

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// A disk that fails ends the shard that meets it (guard) or the process (the engine).
// One that is only sick does neither, and a leader on it would keep its group waiting:
// heartbeats need no disk. So a node watches how long its stores take, and hands its
// leaderships over. It measures what it needs by Limits.StoreTimeout.
const (
	// stallPart is the part of StoreTimeout after which a call that has not returned
	// makes the disk sick. It is less than the time after which its own shard fails: the
	// others have given way by then.
	stallPart = 2
	// applyTimes * StoreTimeout is the time limit for applying one entry. Applying is mostly CPU
	// work, so its duration says little about the disk. The bound only catches a read that hangs.
	applyTimes = 3
	// slowPart is the part of it that storing entries takes on a slow disk, if it does so
	// for all of it.
	slowPart = 10
	// restTimes is how many times StoreTimeout a shard is not handed over again because
	// the disk is slow: where all disks are, one has to do.
	restTimes = 30
	// forgetTimes is after how many of it without a call a slow disk is no more known to
	// be slow.
	forgetTimes = 6
	// watchPart is the part of it between two looks.
	watchPart = 10
)

// work is a call to a store that may be under way.
type work struct{ began atomic.Int64 } // by the clock of disk, 0: none

// works are the calls of one replica that the watch looks at. Each is of one goroutine.
type works struct{ log, stable, commit, apply work }

// disk is what a node knows of the disk under its stores.
type disk struct {
	patience time.Duration // Limits.StoreTimeout
	base     time.Time

	mu    sync.Mutex
	last  time.Duration // when the clock was looked at, since base
	stood time.Duration // how long the process stood still

	slowSince atomic.Int64 // by the clock, 0: it is not slow
	lastSync  atomic.Int64 // when entries were stored last
	syncTime  atomic.Int64 // how long it took, ns
	sick      atomic.Pointer[string]
}

func newDisk(timeout time.Duration) *disk {
	return &disk{patience: timeout, base: time.Now().Add(-1)}
}

// now is the time of the disk's clock, more than 0. The clock stands where the process stood still,
// as its machine was paused: no call could return meanwhile, whatever the disk did. While a call
// is under way somebody looks at it often enough to tell that.
func (d *disk) now() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Since(d.base)
	if pause := now - d.last; pause > d.patience/stallPart {
		d.stood += pause
	}
	d.last = now
	return max(1, int64(now-d.stood)) // 0 means that no call is under way
}

func (d *disk) begin(w *work) (start int64) {
	start = d.now()
	w.began.Store(start)
	return start
}

func (d *disk) end(w *work) { w.began.Store(0) }

// callTimer times one kind of call for disk stall detection. The zero value does nothing.
type callTimer struct {
	disk *disk
	work *work
}

func (t callTimer) begin() {
	if t.disk != nil {
		t.disk.begin(t.work)
	}
}

func (t callTimer) end() {
	if t.disk != nil {
		t.disk.end(t.work)
	}
}

// watch calls failed once a call that began then takes longer than the patience with it.
func (d *disk) watch(w *work, start int64, failed func()) *time.Timer {
	return time.AfterFunc(d.patience/watchPart, func() {
		switch {
		case w.began.Load() != start: // it has returned
		case time.Duration(d.now()-start) >= d.patience:
			failed()
		default:
			d.watch(w, start, failed)
		}
	})
}

// stored takes how long storing entries took: it is a sync of the disk.
func (d *disk) stored(elapsed time.Duration) {
	now := d.now()
	d.lastSync.Store(now)
	d.syncTime.Store(int64(elapsed))
	switch slow := d.patience / slowPart; {
	case elapsed >= slow:
		d.slowSince.CompareAndSwap(0, now-int64(elapsed))
	case elapsed < slow/2:
		d.slowSince.Store(0)
	}
}

// stalled returns the longest of the calls that have exceeded their limit, or "" if none has.
func (d *disk) stalled(shards []*Shard) (what string, elapsed time.Duration) {
	now, ioLimit := d.now(), d.patience/stallPart
	for _, s := range shards {
		for _, w := range []struct {
			*work
			name  string
			limit time.Duration
		}{
			{&s.timers.log, "storing log entries", ioLimit},
			{&s.timers.stable, "storing a term or vote", ioLimit},
			{&s.timers.commit, "writing the state after applying entries", ioLimit},
			{&s.timers.apply, "applying an entry", applyTimes * d.patience},
		} {
			if start := w.began.Load(); start > 0 && time.Duration(now-start) >= max(elapsed, w.limit) {
				what, elapsed = fmt.Sprintf("%s of shard %d", w.name, s.id), time.Duration(now-start)
			}
		}
	}
	return what, elapsed
}

// look finds out whether the disk is sick, and how: stalled is true where a call hangs.
func (d *disk) look(shards []*Shard) (reason string, stalled bool) {
	now := d.now()
	if what, elapsed := d.stalled(shards); what != "" {
		return fmt.Sprintf("%s has not returned for %v", what, elapsed.Round(time.Millisecond)), true
	}
	if now-d.lastSync.Load() > int64(forgetTimes*d.patience) {
		d.slowSince.Store(0)
	}
	if since := d.slowSince.Load(); since > 0 && now-since >= int64(d.patience) {
		return fmt.Sprintf("storing log entries takes %v, and has been slow for %v",
			time.Duration(d.syncTime.Load()).Round(time.Millisecond), time.Duration(now-since).Round(time.Second)), false
	}
	return "", false
}

// watchDisk looks again and again, until the node is closed.
func (n *Node) watchDisk() {
	t := time.NewTicker(n.disk.patience / watchPart)
	defer t.Stop()
	var giving sync.WaitGroup
	defer giving.Wait()
	for {
		select {
		case <-t.C:
		case <-n.stop:
			return
		}
		n.mu.Lock()
		shards := n.runningShards()
		n.mu.Unlock()
		reason, stalled := n.disk.look(shards)
		n.tell(reason)
		if reason == "" {
			continue
		}
		for _, s := range shards {
			giving.Go(func() { s.giveWay(reason, stalled) })
		}
	}
}

// tell keeps why the disk is sick, and logs a change.
func (n *Node) tell(reason string) {
	old := n.disk.sick.Swap(&reason)
	switch was := old != nil && *old != ""; {
	case reason != "" && !was:
		n.cfg.Logger.Error("the disk is sick; leaderships are handed over", "why", reason)
	case reason == "" && was:
		n.cfg.Logger.Info("the disk is well again", "was", *old)
	}
}

// DiskProblem returns what is wrong with the disk, "" where nothing is known to be.
func (n *Node) DiskProblem() string {
	if reason := n.disk.sick.Load(); reason != nil {
		return *reason
	}
	return ""
}

// giveWay hands the leadership of a shard over because of a sick disk, where this
// replica has it and there is somebody else.
func (s *Shard) giveWay(reason string, stalled bool) {
	if s.raft().State() != raft.Leader || s.fault.get() != nil || !s.givingWay.CompareAndSwap(false, true) {
		return
	}
	defer s.givingWay.Store(false)
	now, last := s.node.disk.now(), s.gaveWay.Load()
	switch {
	case stalled && (s.timers.log.began.Load() > 0 || s.timers.stable.began.Load() > 0):
		return // Raft is in that call itself, and the shard fails unless it returns
	case !stalled && last > 0 && now-last < int64(restTimes*s.node.disk.patience):
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.node.disk.patience)
	defer cancel()
	to := s.pickSuccessor(ctx)
	if to == "" || s.checkTransferTarget(ctx, to) != nil {
		return
	}
	if err := await(ctx, s.transferTo(to)); err != nil {
		s.logger.Warn("the leadership was not handed over", "why", reason, "err", err)
		return
	}
	s.gaveWay.Store(now)
	s.handovers.Add(1)
	s.logger.Warn("the leadership was handed over: the disk is sick", "why", reason)
}

// pickSuccessor returns the voter that has come furthest of those that answer, "" where
// none does.
func (s *Shard) pickSuccessor(ctx context.Context) (replica string) {
	if others, _ := s.voters(); len(others) == 0 {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, 2*s.heartbeat())
	defer cancel()
	last := uint64(0)
	for _, m := range s.Progress(ctx) {
		if m.Voter && m.Replica != s.replica && m.LastIndex > last {
			replica, last = m.Replica, m.LastIndex
		}
	}
	return replica
}
