package cli

import (
	"context"
	"time"

	"github.com/cenkalti/backoff/v6"
)

// NewBackOff returns an exponential backoff that starts at about 100 ms and doubles up to 2 s,
// including jitter.
func NewBackOff() backoff.BackOff {
	return &backoff.ExponentialBackOff{
		InitialInterval:     100 * time.Millisecond,
		MaxInterval:         1600 * time.Millisecond,
		Multiplier:          2,
		RandomizationFactor: 0.25,
	}
}

// RetryPolicy defines which errors are retried, and for how long. It is for SQL queries, Redis
// commands and streams. Package clients/go/client retries other calls to Liana.
type RetryPolicy struct {
	// Retryable reports whether an error is temporary.
	Retryable func(error) bool
	// Timeout limits the total time spent retrying. Zero means no limit.
	Timeout time.Duration
	// OnFirstRetry, if non-nil, receives the error that causes the first retry.
	OnFirstRetry func(error)
}

// Do calls op until it succeeds or the policy gives up, and returns op's last error. If ctx is
// canceled between attempts, Do returns context.Cause(ctx).
func (p RetryPolicy) Do(ctx context.Context, op func() error) error {
	attempt := func() (struct{}, error) {
		err := op()
		if err != nil && !p.Retryable(err) {
			err = backoff.Permanent(err)
		}
		return struct{}{}, err
	}
	notify := func(err error, _ time.Duration) {
		if p.OnFirstRetry != nil {
			p.OnFirstRetry(err)
			p.OnFirstRetry = nil
		}
	}
	_, err := backoff.Retry(ctx, attempt, backoff.WithBackOff(NewBackOff()), backoff.WithNotify(notify),
		backoff.WithMaxElapsedTime(p.Timeout))

	// backoff.Retry adds its reason for stopping to the message, which would only confuse the user.
	switch failure := backoff.AsRetryError(err); {
	case failure == nil:
		return nil
	case failure.Cause == context.Cause(ctx):
		return failure.Cause
	default:
		return failure.LastErr
	}
}
