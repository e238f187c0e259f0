package shard

import (
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/clock"
)

// manualClock is a Clock that the test controls.
type manualClock struct {
	mu   sync.Mutex
	wall time.Time
	mono time.Duration
}

func newManualClock() *manualClock {
	return &manualClock{wall: time.UnixMicro(1_700_000_000_000_000), mono: time.Hour}
}

func (c *manualClock) read() (time.Time, time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.wall, c.mono
}

func (c *manualClock) move(wall, mono time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wall, c.mono = c.wall.Add(wall), c.mono+mono
}

// advance moves both clocks forward by d.
func (c *manualClock) advance(d time.Duration) { c.move(d, d) }

// jump moves only the wall clock.
func (c *manualClock) jump(d time.Duration) { c.move(d, 0) }

func TestLogTimeAheadOfWallTimeRunsAtHalfSpeed(t *testing.T) {
	h := newManualClock()
	c := newLeaderClock(h.read)
	now, _ := c.timestamp()
	ahead := now + time.Hour.Microseconds()
	c.advanceTo(ahead) // an earlier leader's clock was an hour ahead
	for minute := 1; minute <= 240; minute++ {
		h.advance(time.Minute)
		got, _ := c.timestamp()
		want := max(ahead+int64(minute)*time.Minute.Microseconds()/2, now+int64(minute)*time.Minute.Microseconds())
		if got != want {
			t.Fatalf("minute %d: log time %d, want %d", minute, got-now, want-now)
		}
	}
}

func TestClockBefore1970ReadsAs1970(t *testing.T) {
	h := &manualClock{wall: time.UnixMicro(-5), mono: 0}
	if wall, inTerm := newLeaderClock(h.read).timestamp(); wall != 0 || inTerm != 0 {
		t.Errorf("timestamp = %d, %d; want 0, 0", wall, inTerm)
	}
}

// The leader's clock is an hour ahead for one entry. Entry.Now and Entry.Elapsed must not jump or
// stall.
func TestBriefClockJumpDoesNotAffectEntries(t *testing.T) {
	h := newManualClock()
	cluster := clock.New(h.read, "n1")
	cluster.Observe(nil, 0)
	r := newMemNode(t, func(c *NodeConfig) { c.Clock = cluster.Read }).start(1)
	r.add(1, "a")
	h.jump(time.Hour)
	cluster.Observe(nil, 0)
	r.add(1, "a")
	h.jump(-time.Hour)
	h.advance(5 * time.Second)
	r.add(1, "a")
	r.close()
	history := r.machines[1].history
	first, last := history[len(history)-3], history[len(history)-1]
	if got := last.Now - first.Now; got != 5_000_000 {
		t.Errorf("log time moved %d µs in 5 s", got)
	}
	if got := last.Elapsed - first.Elapsed; got != 5_000_000 {
		t.Errorf("dedupe clock moved %d µs in 5 s", got)
	}
}

// A wrong wall time at the start of a term stays in the log. The deduplication clock must ignore
// it, and log time must keep advancing.
func TestDeduplicationClockIgnoresWrongWallTime(t *testing.T) {
	h := newManualClock()
	h.jump(time.Hour)
	r := newMemNode(t, func(c *NodeConfig) { c.Clock = h.read }).start(1)
	r.add(1, "a")
	before := r.machines[1].history[len(r.machines[1].history)-1]
	r.close()
	h.jump(-time.Hour)
	r.start(1)
	h.advance(10 * time.Second)
	r.add(1, "a")
	r.close()
	after := r.machines[1].history[len(r.machines[1].history)-1]
	if got := after.Elapsed - before.Elapsed; got < 0 || got > 10_000_000 {
		t.Errorf("dedupe clock moved %d µs in 10 s", got)
	}
	if got := after.Now - before.Now; got != 5_000_000 {
		t.Errorf("log time ahead of the clock moved %d µs in 10 s, want half", got)
	}
}

// A rewind survives a restart, and does not shorten the time for which retries are recognized.
func TestRewindClockKeepsElapsedTime(t *testing.T) {
	h := newManualClock()
	h.jump(time.Hour)
	r := newMemNode(t, func(c *NodeConfig) { c.Clock = h.read }).start(1)
	h.advance(5 * time.Second)
	r.add(1, "a")
	h.jump(-time.Hour)
	if got := r.shards[1].LogAhead(); got != time.Hour {
		t.Errorf("LogAhead = %v, want 1h", got)
	}
	if err := r.shards[1].RewindClock(ctx(t)); err != nil {
		t.Fatal(err)
	}
	r.close()
	history := r.machines[1].history
	before, rewind := history[len(history)-2], history[len(history)-1]
	now, _ := h.read()
	if rewind.Now != now.UnixMicro() || rewind.RewoundFrom != before.Now || rewind.Elapsed != before.Elapsed {
		t.Errorf("got the entry %+v after %+v", rewind, before)
	}
	r.start(1)
	if got := r.shards[1].LogAhead(); got != 0 {
		t.Errorf("LogAhead = %v after a restart, want 0", got)
	}
}
