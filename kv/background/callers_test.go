package background

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

const ms = time.Millisecond

// shareExpected makes calls with the given gaps, and returns the part of them that found background work slowed down.
func shareExpected(c *Callers, gap func() time.Duration, call func()) float64 {
	const calls = 1000
	expected := 0
	for range calls {
		time.Sleep(gap())
		if c.AreWaiting() {
			expected++
		}
		call()
	}
	return float64(expected) / calls
}

// timeUntilIdle waits until no caller is waiting.
func timeUntilIdle(c *Callers) time.Duration {
	start := time.Now()
	for c.AreWaiting() {
		time.Sleep(ms)
	}
	return time.Since(start)
}

func TestMostWritesOfASteadyLoadMeetSmallSteps(t *testing.T) {
	for _, mean := range []time.Duration{ms / 10, 10 * ms, 200 * ms, time.Second} {
		clocktest.Run(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(1, 2))
			randomGap := func() time.Duration { return time.Duration(rng.ExpFloat64() * float64(mean)) }

			c := NewCallers()
			if share := shareExpected(c, randomGap, c.NoteWrite); share < 0.85 {
				t.Errorf("with a write every %v, %.2f of them were expected, want at least 0.85", mean, share)
			}
		})
	}
}

func TestWorkSpeedsUpSoonAfterWrites(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c := NewCallers()
		if c.AreWaiting() {
			t.Error("a new node has callers")
		}

		for name, gap := range map[string]time.Duration{"a burst": ms, "rare writes": time.Minute} {
			shareExpected(c, func() time.Duration { return gap }, c.NoteWrite)
			if got := timeUntilIdle(c); got != 100*ms {
				t.Errorf("the node was idle %v after %s, want 100ms", got, name)
			}
		}
	})
}

func TestReadersWaitUnlessTheyOnlyPoll(t *testing.T) {
	for _, test := range []struct {
		took, pause time.Duration
		want        float64 // the part of the reads that find work slowed down
	}{
		{ms / 10, 0, 1},
		{ms, 5 * ms, 1},
		{50 * ms, 0, 1},
		{ms, 11 * ms, 0},
		{50 * ms, time.Second, 0},
	} {
		clocktest.Run(t, func(t *testing.T) {
			c := NewCallers()
			gap := func() time.Duration { return test.took + test.pause }
			share := shareExpected(c, gap, func() { c.NoteRead(test.took) })
			if share < 0.95*test.want || share > test.want {
				t.Errorf("%+v: work was slow for %.2f of the reads", test, share)
			}
			if got := timeUntilIdle(c); got > 100*ms {
				t.Errorf("%+v: the node was idle %v after the last read, want at most 100ms", test, got)
			}
		})
	}
}

func TestLaggingReaderWaits(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c := NewCallers()
		c.NoteLag()
		if got := timeUntilIdle(c); got != time.Second {
			t.Errorf("the node was idle after %v, want 1s", got)
		}
	})
}

// Two nodes would otherwise keep each other slow forever.
func TestCallersOfOtherNodesAreNotPassedOn(t *testing.T) {
	c := NewCallers()
	c.SetElsewhere(true)
	if !c.AreWaiting() || c.AreWaitingHere() {
		t.Errorf("AreWaiting is %t and AreWaitingHere is %t, want true and false", c.AreWaiting(), c.AreWaitingHere())
	}

	c.SetElsewhere(false)
	if c.AreWaiting() {
		t.Error("callers are waiting after the other nodes have become idle")
	}
}
