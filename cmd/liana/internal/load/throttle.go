package load

import (
	"context"
	"time"

	"golang.org/x/time/rate"
)

// Throttle limits the rate of a bulk transfer. The zero value is unlimited.
type Throttle struct{ limiter *rate.Limiter }

// NewThrottle returns a Throttle that allows perSecond units per second. Zero means no limit. Its token
// bucket starts empty and holds at most 100 ms worth of tokens, so a pause is not followed by a large burst.
func NewThrottle(perSecond int) Throttle {
	if perSecond == 0 {
		return Throttle{}
	}
	limiter := rate.NewLimiter(rate.Limit(perSecond), max(1, perSecond/10))
	limiter.AllowN(time.Now(), limiter.Burst())
	return Throttle{limiter}
}

// Wait blocks until the limit allows n more units. n may be arbitrarily large.
func (t Throttle) Wait(ctx context.Context, n int) error {
	for ; t.limiter != nil && n > 0; n -= t.limiter.Burst() {
		if err := t.limiter.WaitN(ctx, min(n, t.limiter.Burst())); err != nil {
			return err
		}
	}
	return nil
}
