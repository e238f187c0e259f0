package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/proto/callmux"
)

const (
	partlyDownTicks = int64(time.Minute / monitorTick)
	// The first quickAttempts attempts of a call are abandoned after abandonAfterTicks. The limit then doubles
	// with each attempt, so that a call that is merely slow can finish.
	abandonAfterTicks = 4
	quickAttempts     = 6
)

// attemptSet holds the attempts that wait for a response, except those that have only just started on a stream. The
// monitor ages them, so they need no timers.
//
// Behind a proxy that balances calls, one socket reaches several nodes, and it does not fall silent when one of
// them is paused. A lost probe reveals this, and the cluster then counts as partly down for a minute. Only during
// that time are slow attempts abandoned and retried, because doing so on direct connections would feed an overload.
type attemptSet struct {
	downTicks atomic.Int64 // how much longer the cluster counts as partly down; only the monitor changes it

	mu      sync.Mutex
	waiting []*attempt
}

// attemptConfig describes an attempt to the monitor.
type attemptConfig struct {
	channel *channel
	quiet   int // the ticks for which no response is expected
	limit   int // the further ticks after which the attempt may be abandoned, or 0 for never
	cancel  context.CancelCauseFunc
}

type attempt struct {
	attemptConfig
	index     int // in attemptSet.waiting
	ticks     int
	abandoned bool
}

// begin adds an attempt, which the caller must pass to end.
func (s *attemptSet) begin(cfg attemptConfig) *attempt {
	a := &attempt{attemptConfig: cfg}

	s.mu.Lock()
	defer s.mu.Unlock()
	a.index = len(s.waiting)
	s.waiting = append(s.waiting, a)
	return a
}

func (s *attemptSet) end(a *attempt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := len(s.waiting) - 1
	s.waiting[last].index = a.index
	s.waiting[a.index] = s.waiting[last]
	s.waiting[last] = nil
	s.waiting = s.waiting[:last]
}

// hasSlow reports whether an attempt on ch has waited long enough to look for a paused node.
func (s *attemptSet) hasSlow(ch *channel) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range s.waiting {
		if a.channel == ch && a.ticks >= a.quiet+probeAfterTicks {
			return true
		}
	}
	return false
}

func (s *attemptSet) partlyDown() bool { return s.downTicks.Load() > 0 }

func (s *attemptSet) markPartlyDown() {
	if s.downTicks.Swap(partlyDownTicks) > 0 {
		return
	}
	// A quiet watch may be on the paused node. Resuming it is faster than waiting for its heartbeat.
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range s.waiting {
		a.quiet = 0
	}
}

// openTimeout implements callmux.ClientConfig.OpenTimeout.
func (s *attemptSet) openTimeout() time.Duration {
	if s.partlyDown() {
		return abandonAfterTicks * monitorTick
	}
	return 0
}

// tick ages the attempts, and abandons the slow ones if the cluster is partly down.
func (s *attemptSet) tick() {
	down := s.partlyDown()
	if down {
		s.downTicks.Add(-1)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range s.waiting {
		a.ticks++
		if !down || a.abandoned || a.limit == 0 || a.ticks < a.quiet+a.limit {
			continue
		}
		a.abandoned = true
		a.cancel(callmux.ErrAbandoned)
	}
}

// attemptLimit returns attemptConfig.limit for the next attempt of c.
func (c *call) attemptLimit() int {
	safe := c.readOnly || c.hasID
	if !safe || !c.balanced || c.conn.cfg.DisableRetries {
		return 0
	}
	return abandonAfterTicks << max(c.abandoned+1-quickAttempts, 0)
}

// attemptError returns the error to report for an attempt that had the context ctx and ended with err.
func attemptError(ctx context.Context, err error) error {
	if status.Code(err) == codes.Canceled && context.Cause(ctx) == callmux.ErrAbandoned {
		return callmux.ErrAbandoned
	}
	return err
}
