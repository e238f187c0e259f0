package shard

import (
	"sync"
	"testing"
	"time"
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

// logTimeSince returns the current timestamp of c minus from. It first corrects c if a sample is due.
func logTimeSince(c *leaderClock, from int64) time.Duration {
	if c.sampleDue() {
		c.observe(localOffset(c.read))
	}
	wall, _ := c.timestamp()
	return time.Duration(wall-from) * time.Microsecond
}

func newTestLeaderClock() (*manualClock, *leaderClock, int64) {
	h := newManualClock()
	c := newLeaderClock(h.read, localOffset(h.read))
	from, _ := c.timestamp()
	return h, c, from
}

func TestClockIgnoresBriefJump(t *testing.T) {
	for _, jump := range []time.Duration{time.Hour, -time.Hour, 24 * 365 * time.Hour} {
		h, c, from := newTestLeaderClock()
		for i := range 150 {
			h.jump(jump) // The 150 s loop takes two samples, too few to accept the jump.
			h.advance(time.Second)
			if got, want := logTimeSince(c, from), time.Duration(i+1)*time.Second; got != want {
				t.Fatalf("jump %v: after %v log time had moved %v", jump, want, got)
			}
			h.jump(-jump)
			h.advance(0)
		}
	}
}

func TestClockAcceptsJumpAfterThreeSamples(t *testing.T) {
	h, c, from := newTestLeaderClock()
	h.jump(8 * time.Hour) // Simulate a suspended machine.
	for range 2 {
		h.advance(time.Minute)
		if got := logTimeSince(c, from); got > time.Hour {
			t.Fatalf("log time jumped by %v before the third sample", got)
		}
	}
	h.advance(time.Minute)
	if got, want := logTimeSince(c, from), 8*time.Hour+3*time.Minute; got != want {
		t.Fatalf("after three samples: got %v, want %v", got, want)
	}
}

func TestClockFollowsSmallCorrections(t *testing.T) {
	h, c, from := newTestLeaderClock()
	h.jump(400 * time.Millisecond)
	h.advance(time.Minute)
	if got, want := logTimeSince(c, from), time.Minute+400*time.Millisecond; got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func TestLogTimeAheadOfWallTimeRunsAtHalfSpeed(t *testing.T) {
	h := newManualClock()
	c := newLeaderClock(h.read, localOffset(h.read))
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
	if wall, inTerm := newLeaderClock(h.read, localOffset(h.read)).timestamp(); wall != 0 || inTerm != 0 {
		t.Errorf("timestamp = %d, %d; want 0, 0", wall, inTerm)
	}
}

// The leader's clock is an hour ahead for one entry. Entry.Now and Entry.Elapsed must not jump or
// stall.
func TestBriefClockJumpDoesNotAffectEntries(t *testing.T) {
	h := newManualClock()
	r := newMemNode(t, func(c *NodeConfig) { c.Clock = h.read }).start(1)
	r.add(1, "a")
	h.jump(time.Hour)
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

// Log time follows the majority of the clocks, both at the start of a term and during it.
func TestWrongLeaderClockIsOutvoted(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		clocks := map[string]*manualClock{}
		tc := newCluster(t, 3, func(c *NodeConfig) {
			h := newManualClock()
			clocks[c.NodeID] = h
			c.Clock = h.read
		})
		tc.bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		right, _ := clocks["n2"].read()
		tc.makeFirstLeader()
		clocks["n1"].jump(time.Hour)
		pass := func(d time.Duration) {
			for _, h := range clocks {
				h.advance(d)
			}
			right = right.Add(d)
		}
		check := func(when string) {
			t.Helper()
			tc.add("a")
			if got := tc.leader().Status().Now - right.UnixMicro(); got < -5_000_000 || got > 5_000_000 {
				t.Errorf("%s: log time is %v off", when, time.Duration(got)*time.Microsecond)
			}
		}
		for range 5 { // Take more samples than are needed to accept a clock jump.
			pass(61 * time.Second)
			tc.add("a")
			time.Sleep(20 * time.Millisecond) // Sampling is asynchronous.
		}
		check("in the same term")
		tc.makeLeader(tc.nodes[1].shards[1])
		check("under another leader")
		tc.makeFirstLeader()
		check("after reelection")
	})
}
