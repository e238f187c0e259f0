package edgefilter

import (
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

func TestScansPauseUnlessAddsWaitForThem(t *testing.T) {
	for reads, want := range map[int]time.Duration{scanAfterReads: 2 * time.Second, urgentAfterReads: time.Second} {
		clocktest.Run(t, func(t *testing.T) {
			s, start := &slot{reads: reads}, time.Now()
			new(Pool).throttle(s.isUrgent(), func() { time.Sleep(time.Second) })
			if got := time.Since(start); got != want {
				t.Errorf("after %d reads, a scan of one second and its pause took %v, want %v", reads, got, want)
			}
		})
	}
}
