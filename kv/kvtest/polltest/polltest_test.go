package polltest

import (
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

// failureRecorder records a failure instead of ending the test.
type failureRecorder struct {
	testing.TB
	failure string
}

func (r *failureRecorder) Fatalf(format string, args ...any) {
	r.failure = fmt.Sprintf(format, args...)
}

func TestUntilFailsOnlyAfterTheTimeout(t *testing.T) {
	poll := Poller{Interval: time.Second}.Within(time.Minute)
	for _, c := range []struct {
		trueAfter, wantElapsed time.Duration
		wantFailure            string
	}{
		{0, 0, ""},
		{time.Minute, time.Minute, ""},
		{time.Hour, 61 * time.Second, `timed out after 1m0s waiting for "a leader": the condition is false`},
	} {
		clocktest.Run(t, func(t *testing.T) {
			r := &failureRecorder{TB: t}
			start := time.Now()
			poll.Until(r, "a leader", func() bool { return time.Since(start) >= c.trueAfter })
			if elapsed := time.Since(start); elapsed != c.wantElapsed || r.failure != c.wantFailure {
				t.Errorf("got %q after %v, want %q after %v", r.failure, elapsed, c.wantFailure, c.wantElapsed)
			}
		})
	}
}
