package snapshot

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/lianadb/liana/kv/background"
)

// maxDelay caps the throttling delay for one block, so that the receiver does not time out and the shard
// can shut down promptly. A very large block may therefore be sent faster than the rate limit.
const maxDelay = 2 * time.Second

// Throttle limits the combined rate of the transfers that share it. The zero value is unlimited.
type Throttle struct {
	policy  background.Policy
	limiter *rate.Limiter // nil if the policy has no rate
}

// NewThrottle returns a Throttle that follows a policy in bytes per second. It allows bursts of 100 ms worth of data.
func NewThrottle(policy background.Policy) Throttle {
	bytesPerSecond := policy.SlowPace().Rate // A faster pace has this rate too, or none.
	if bytesPerSecond == 0 {
		return Throttle{}
	}
	return Throttle{policy, rate.NewLimiter(rate.Limit(bytesPerSecond), int(max(1, bytesPerSecond/10)))}
}

// reserve returns how long to wait before sending n bytes.
func (t Throttle) reserve(n int, now time.Time) (delay time.Duration) {
	if t.policy.Pace().Rate == 0 {
		return 0
	}

	for ; n > 0; n -= t.limiter.Burst() {
		r := t.limiter.ReserveN(now, min(n, t.limiter.Burst()))
		if delay = r.DelayFrom(now); delay > maxDelay {
			r.CancelAt(now)
			return maxDelay
		}
	}
	return delay
}

func (t Throttle) wait(n int) { time.Sleep(t.reserve(n, time.Now())) }
