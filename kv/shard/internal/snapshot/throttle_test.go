package snapshot

import (
	"testing"
	"time"

	"github.com/lianadb/liana/kv/background"
)

func TestThrottle(t *testing.T) {
	const ms = time.Millisecond
	throttle, now := NewThrottle(background.Policy{Limit: 1000}), time.Unix(0, 0)
	for i, c := range []struct {
		after time.Duration
		bytes int
		want  time.Duration
	}{
		{0, 100, 0}, // The initial burst is not delayed.
		{0, 100, 100 * ms},
		{0, 500, 600 * ms}, // Concurrent transfers share the rate.
		{700 * ms, 50, 0},
		{10 * time.Second, 9000, maxDelay},
		{0, 1, maxDelay},
		{maxDelay, 1, ms},           // The wait that maxDelay cut short is not carried over.
		{time.Hour, 1000, 900 * ms}, // A long idle period allows only one burst.
		{0, 1000, 1900 * ms},
		{500 * ms, 1, 1401 * ms},
	} {
		now = now.Add(c.after)
		if got := throttle.reserve(c.bytes, now); got.Round(ms) != c.want {
			t.Errorf("step %d: delay = %v, want %v", i, got, c.want)
		}
	}
	unlimited := NewThrottle(background.Policy{})
	if unlimited.reserve(1<<40, now) != 0 || unlimited.reserve(1, now) != 0 {
		t.Error("an unlimited throttle imposed a delay")
	}
}

func TestFloorAppliesOnlyToWaitingCallers(t *testing.T) {
	callers := background.NewCallers()
	throttle, now := NewThrottle(background.Policy{Callers: callers, Floor: 1000}), time.Unix(0, 0)
	if got := throttle.reserve(1<<30, now); got != 0 {
		t.Errorf("without callers, the delay is %v, want none", got)
	}

	// The bytes that were sent at full speed leave no debt.
	callers.SetElsewhere(true)
	if got := throttle.reserve(600, now); got.Round(time.Millisecond) != 500*time.Millisecond {
		t.Errorf("beside callers, the delay is %v, want 500ms", got)
	}

	callers.SetElsewhere(false)
	if got := throttle.reserve(600, now); got != 0 {
		t.Errorf("after the callers have left, the delay is %v, want none", got)
	}
}
