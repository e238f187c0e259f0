package load

import (
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

func TestThrottleAcceptsMoreThanItsBurst(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		for perSecond, want := range map[int]time.Duration{0: 0, 5: 510 * time.Second, 1000: 2550 * time.Millisecond} {
			start := time.Now()
			err := NewThrottle(perSecond).Wait(t.Context(), 2550)
			if got := time.Since(start).Round(time.Millisecond); err != nil || got != want {
				t.Errorf("%d per second: waited %s with error %v, want %s", perSecond, got, err, want)
			}
		}
	})
}
