package clocktest

import (
	"sync"
	"testing"
	"time"
)

// With synctest.Test in place of Run, this test crashes the race detector.
func TestGoroutinesStartExpiredTimersAtOnce(t *testing.T) {
	Run(t, func(*testing.T) {
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				for range 20_000 {
					<-time.After(0)
				}
			})
		}
		wg.Wait()
	})
}
