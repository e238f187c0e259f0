package commands

import (
	"context"
	"time"
)

// throttled yields the batches of a source at most at a rate of rows.
type throttled struct {
	batchSource
	perSecond float64
	// When the rows read so far are paid for.
	paid time.Time
}

// throttle bounds the rows a second of a source; 0 is no bound.
func throttle(source batchSource, perSecond int) batchSource {
	if perSecond == 0 {
		return source
	}
	return &throttled{batchSource: source, perSecond: float64(perSecond)}
}

// throttledBatch is how many rows a batch may have so that no wait is longer than a
// tenth of a second: answers are waiting meanwhile.
func (f *importFlags) throttledBatch() int {
	if f.rate == 0 {
		return f.batch
	}
	return min(f.batch, max(1, f.rate/10))
}

func (t *throttled) next(ctx context.Context) (*batch, error) {
	if err := wait(ctx, time.Until(t.paid)); err != nil {
		return nil, err
	}
	b, err := t.batchSource.next(ctx)
	if err != nil {
		return nil, err
	}
	// Time in which nothing was read is not saved up: the source would feel a burst.
	if now := time.Now(); t.paid.Before(now) {
		t.paid = now
	}
	t.paid = t.paid.Add(time.Duration(float64(b.rows) / t.perSecond * float64(time.Second)))
	return b, nil
}
