package harness

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// verifiedCounters is the number of keys whose increments the callers record. Recording all would slow them down.
const verifiedCounters = 1000

// createCounters sets all keys of the "counters" workload to 1. Otherwise, a faster system would hold more keys
// than a slower one, and would create fewer in each round.
func createCounters(ctx context.Context, s *System, m *workload.Mix) error {
	session, err := s.Session(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close() }()

	keys := make([]uint64, m.Notes)
	for i := range keys {
		keys[i] = uint64(i)
	}
	for batch := range slices.Chunk(keys, fillBatchSize) {
		if err := session.(*target.CounterSession).Increment(ctx, batch); err != nil {
			return fmt.Errorf("create the counters of %s: %w", s.Name(), err)
		}
	}

	measure.WaitIdle(s.PIDs(), idleTimeout)
	return nil
}

// increment sends the prepared increment, or the prepared batch of increments.
func (c *caller) increment(ctx context.Context) (measure.Outcome, error) {
	c.keys = c.keys[:0]
	for _, e := range c.batch {
		c.keys = append(c.keys, e.Dst)
	}
	if c.batch == nil {
		c.keys = append(c.keys, c.op.Edge.Dst)
	}

	if err := c.session.(*target.CounterSession).Increment(ctx, c.keys); err != nil {
		return measure.Outcome{}, err
	}

	for _, key := range c.keys {
		if key < verifiedCounters {
			c.incremented = append(c.incremented, key)
		}
	}
	return measure.Outcome{Kind: int(workload.Increment), Units: len(c.keys)}, nil
}

// verifyCounters compares some counters with the acknowledged increments. It retries briefly, because a connection
// need not see the latest writes of another.
func (e *Entry) verifyCounters(ctx context.Context, s *target.CounterSession) error {
	values := slices.Repeat([]int64{1}, min(verifiedCounters, e.Mix.Notes))
	for _, c := range e.Pool.callers {
		for _, key := range c.incremented {
			values[key]++
		}
	}

	for key, want := range values {
		err := target.Poll(ctx, 100*time.Millisecond, 3*time.Second, func(ctx context.Context) error {
			got, err := s.Get(ctx, uint64(key))
			if err == nil && got != want {
				return fmt.Errorf("the value is %d, want %d", got, want)
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("%s returned wrong data for counter %d: %w", e.Label, key, err)
		}
	}
	return nil
}
