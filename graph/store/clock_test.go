package store

import "testing"

// Timestamps keep increasing across small backward steps of the clock, but follow large
// corrections.
func TestEdgeClock(t *testing.T) {
	const now, hour = int64(1_700_000_000_000_000), int64(3_600_000_000)
	var clock edgeClock
	for _, c := range []struct{ now, want int64 }{
		{now, now},
		{now, now + 1},           // the clock has not advanced
		{now - 500_000, now + 2}, // the clock steps back by half a second
		{now + 10, now + 10},     // the clock advances again
		{now + hour, now + hour}, // the clock jumps an hour ahead
		{now + 20, now + 20},     // the clock is corrected
		{now + 20, now + 21},     // timestamps keep increasing after the correction
		{now - hour, now - hour}, // the clock jumps an hour back
		{now + 30, now + 30},     // the clock is corrected
		{now + 30 - maxClockLeadMicros, now + 30 - maxClockLeadMicros},
	} {
		if got := clock.next(c.now); got != c.want {
			t.Errorf("at %d: %d, want %d", c.now-now, got-now, c.want-now)
		}
	}
}
