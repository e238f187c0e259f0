package cache

import (
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

// These constants set the schedule of the rounds relative to the staleness bound.
const (
	roundsPerBound = 4
	// idleBounds is how long a shard is followed after its last read, in multiples of the staleness bound.
	idleBounds = 20
	// maxWakesPerBound caps the rate at which the first reads of idle shards trigger extra rounds.
	maxWakesPerBound = 100
)

// slotsPerGroup is the number of neighboring slots that share the time of their last read. It keeps those times in a
// few cache lines.
const slotsPerGroup = 16

// MarkRead keeps the shard of a slot followed.
func (f *LogFollower) MarkRead(slot graph.Slot, now Moment) {
	// Every read calls MarkRead. It stores the time at most once per round, because each store invalidates the cache
	// line on all other cores.
	lastRead := &f.lastRead[slot/slotsPerGroup]
	age := now - Moment(lastRead.Load())
	if age <= Moment(f.bound/roundsPerBound) {
		return
	}

	lastRead.Store(int64(now))
	if age > idleBounds*Moment(f.bound) {
		wait.Signal(f.wake)
	}
}

// wasRead reports whether a shard was read recently enough to be followed.
func (f *LogFollower) wasRead(shard *graph.ShardDescriptor, now Moment) bool {
	for group := shard.First / slotsPerGroup; group <= shard.Last/slotsPerGroup; group++ {
		if now-Moment(f.lastRead[group].Load()) <= idleBounds*Moment(f.bound) {
			return true
		}
	}
	return false
}

// PollOnce runs one round of each shard that was read recently.
func (f *LogFollower) PollOnce(ctx context.Context) error { return f.poll(ctx, 0) }

// poll runs a round of each shard that was read recently, and whose last round began at least minAge ago.
func (f *LogFollower) poll(ctx context.Context, minAge time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, f.bound)
	defer cancel()

	// The shards share one allowance, so that a busy one can use what the others leave.
	shards := f.logs.Shards()
	var numSlots int64
	for _, shard := range shards {
		numSlots += int64(shard.Last - shard.First + 1)
	}
	allowance := semaphore.NewWeighted(numSlots * changesPerSlot)

	now := f.Now()
	errs := make([]error, len(shards))
	var rounds sync.WaitGroup
	for i, shard := range shards {
		lastRound := &f.lastRound[shard.Shard]
		if f.wasRead(&shard, now) && now-Moment(lastRound.Load()) >= Moment(minAge) {
			lastRound.Store(int64(now))
			rounds.Go(func() { errs[i] = f.runRound(ctx, &shard, allowance) })
		}
	}

	rounds.Wait()
	return errors.Join(errs...)
}

// Run runs rounds until ctx is done, and passes their errors to onError. A slow round does not delay the next one.
func (f *LogFollower) Run(ctx context.Context, onError func(error)) {
	var polls sync.WaitGroup
	defer polls.Wait()
	tick := time.NewTicker(f.bound / roundsPerBound)
	defer tick.Stop()

	startPoll := func(minAge time.Duration) {
		polls.Go(func() {
			if err := f.poll(ctx, minAge); err != nil && ctx.Err() == nil {
				onError(err)
			}
		})
	}

	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			startPoll(0)
		case <-f.wake:
			// Only idle shards get an extra round. For the others, it would push usable rounds out of their lists.
			startPoll(f.bound)
		}
		_ = wait.Sleep(ctx, f.bound/maxWakesPerBound)
	}
}
