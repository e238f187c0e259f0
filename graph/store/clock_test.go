package store

import "testing"

// Timestamps keep increasing across small backward steps of the clock, but follow large
// corrections.
func TestEdgeClock(t *testing.T) {
	const now, hour = int64(1_700_000_000_000_000), int64(3_600_000_000)
	var clock edgeClock
	for _, c := range []struct{ now, want int64 }{
		{now, now},
		{now, now + 1},           // in the same microsecond
		{now - 500_000, now + 2}, // half a second back
		{now + 10, now + 10},     // moving forward again
		{now + hour, now + hour}, // an hour ahead
		{now + 20, now + 20},     // corrected
		{now + 20, now + 21},     // increasing again
		{now - hour, now - hour}, // an hour behind
		{now + 30, now + 30},     // corrected
		{now + 30 - maxClockLeadMicros, now + 30 - maxClockLeadMicros},
	} {
		if got := clock.next(c.now); got != c.want {
			t.Errorf("at %d: %d, want %d", c.now-now, got-now, c.want-now)
		}
	}
}
