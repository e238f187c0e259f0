package admission

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

// server executes writes in order at a fixed rate, even if their callers have given up.
type server struct {
	rate int // items per second

	mu        sync.Mutex
	busyUntil time.Time
	longest   time.Duration // the longest result of submit
}

// submit queues a write and returns the time until it is done.
func (s *server) submit(items int) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	wait := max(time.Until(s.busyUntil), 0) + time.Duration(items)*time.Second/time.Duration(s.rate)
	s.busyUntil, s.longest = time.Now().Add(wait), max(s.longest, wait)
	return wait
}

// simulation models a server and its writers. Each writer sends one request at a time and retries immediately.
type simulation struct {
	rate           int // items per second
	writers, batch int
	deadline       time.Duration
}

// run returns the goodput as a share of the server's rate, and the rejections per second.
func (s simulation) run() (share, rejections float64) {
	const duration = time.Minute
	var (
		limiter = NewLimiter(16 << 10)
		pacer   Pacer
		srv     = server{rate: s.rate}
		done    atomic.Int64
		wg      sync.WaitGroup
	)
	end := time.Now().Add(duration)
	write := func() {
		ctx, cancel := context.WithTimeout(context.Background(), s.deadline)
		defer cancel()
		permit, err := limiter.Acquire(ctx, s.batch)
		if err != nil {
			pacer.Wait(ctx, 32*s.batch)
			return
		}
		defer permit.Release()
		select {
		case now := <-time.After(srv.submit(s.batch)):
			if now.Before(end) {
				done.Add(int64(s.batch))
			}
		case <-ctx.Done():
		}
	}
	for range s.writers {
		wg.Go(func() {
			for time.Now().Before(end) {
				write()
			}
		})
	}
	wg.Wait()
	return float64(done.Load()) / duration.Seconds() / float64(s.rate),
		float64(limiter.Stats().Rejected) / duration.Seconds()
}

func TestGoodputUnderLoad(t *testing.T) {
	for _, c := range []struct {
		name string
		simulation
		maxRejections float64 // per second
	}{
		{"400 writers", simulation{28_000, 400, 500, 5 * time.Second}, 300},
		{"1500 writers", simulation{28_000, 1500, 500, 5 * time.Second}, 750},
		{"1500 writers on a slow machine", simulation{1000, 1500, 500, 5 * time.Second}, 750},
		{"short deadlines", simulation{28_000, 100, 500, 600 * time.Millisecond}, 400},
		{"single writes on a slow machine", simulation{100, 64, 1, 5 * time.Second}, 0},
		{"bulk load", simulation{28_000, 16, 1000, 5 * time.Second}, 0},
		{"bulk load on a slow machine", simulation{1200, 16, 1000, 30 * time.Second}, 0},
		{"largest batches", simulation{28_000, 8, 10_000, 30 * time.Second}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				if share, rejections := c.run(); share < 0.95 || rejections > c.maxRejections {
					t.Errorf("goodput is %.2f of capacity with %.1f rejections per second, want 0.95 and at most %v",
						share, rejections, c.maxRejections)
				}
			})
		})
	}
}

// A shard rejects proposals once they have been queued for a second. Three nodes write to one shard,
// and each has its own limiter. Together, the limiters must keep the wait below that second.
func TestLimitersKeepASharedQueueShort(t *testing.T) {
	const rate, batch, writersPerNode = 35_000, 500, 100
	clocktest.Run(t, func(t *testing.T) {
		var wg sync.WaitGroup
		shard := server{rate: rate}
		end := time.Now().Add(30 * time.Second)
		write := func(l *Limiter) {
			permit, err := l.Acquire(t.Context(), batch)
			if err != nil {
				time.Sleep(time.Second)
				return
			}
			defer permit.Release()
			time.Sleep(shard.submit(batch))
		}
		for range 3 {
			l := NewLimiter(16 << 10)
			for range writersPerNode {
				wg.Go(func() {
					for time.Now().Before(end) {
						write(l)
					}
				})
			}
		}
		wg.Wait()
		if shard.longest > 900*time.Millisecond {
			t.Errorf("an admitted write waited for %v, want well under a second", shard.longest)
		}
	})
}

func TestLimiterRejectsBeforeTheDeadline(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		l := NewLimiter(100)
		running, _ := l.Acquire(t.Context(), maxLimit)
		wantRejection := func(after time.Duration) {
			ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
			defer cancel()
			start := time.Now()
			if _, err := l.Acquire(ctx, 100); !errors.Is(err, ErrOverloaded) || time.Since(start) != after {
				t.Errorf("%v after %v, want ErrOverloaded after %v", err, time.Since(start), after)
			}
		}
		var wg sync.WaitGroup
		wg.Go(func() { wantRejection(3 * time.Second) })
		time.Sleep(2500 * time.Millisecond)
		wantRejection(0)
		wg.Wait()

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := l.Acquire(ctx, 1); !errors.Is(err, context.Canceled) {
			t.Errorf("canceled request: %v", err)
		}
		running.Release()
		running.Release()
		if got, want := l.Stats(), (Stats{Limit: minLimit, Rejected: 2}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestLimitGrowsWhileRequestsAreFast(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		l := NewLimiter(16 << 10)
		var wg sync.WaitGroup
		for range 16 {
			wg.Go(func() {
				for range 5 {
					p, _ := l.Acquire(t.Context(), 1000)
					time.Sleep(100 * time.Millisecond)
					p.Release()
				}
			})
		}
		wg.Wait()
		if s := l.Stats(); s.Limit < 13_000 || s.Rejected > 0 {
			t.Errorf("%+v, want room for most of the callers", s)
		}
	})
}

func TestPacerDoesNotDelayOccasionalRejections(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		var p Pacer
		start := time.Now()
		for range 50 {
			p.Wait(t.Context(), 16<<10)
		}
		if took := time.Since(start); took != 0 {
			t.Errorf("delayed by %v", took)
		}
	})
}

func TestSlotOfAStalledHolderIsTakenBack(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		const slotLease = time.Second
		s, start := NewSlots(1), time.Now()
		stalled, _ := s.Acquire(t.Context(), slotLease)
		release, err := s.Acquire(t.Context(), slotLease)
		if err != nil || time.Since(start) != slotLease {
			t.Fatalf("%v after %v", err, time.Since(start))
		}
		defer release()
		stalled()
		ctx, cancel := context.WithTimeout(t.Context(), slotLease/2)
		defer cancel()
		if _, err := s.Acquire(ctx, slotLease); err == nil {
			t.Error("the late release freed the slot of the next holder")
		}
	})
}

func TestOneCallerCannotStarveAnother(t *testing.T) {
	for _, c := range []struct {
		name           string
		burst          int
		writers, batch int // of the greedy caller
		modestBatch    int // The other caller sends 1,000 items per second.
	}{
		{"small writes", 1 << 10, 2000, 16, 4},
		{"many batches", 16 << 10, 100, 1000, 100},
		{"a queue that keeps running empty", 16 << 10, 2, 4000, 100},
	} {
		t.Run(c.name, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				limiter, srv := NewLimiter(c.burst), server{rate: 10_000}
				write := func(caller string, items int, timeout time.Duration) error {
					ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), CallerKey{}, caller), timeout)
					defer cancel()

					permit, err := limiter.Acquire(ctx, items)
					if err != nil {
						return err
					}
					time.Sleep(srv.submit(items))
					permit.Release()
					return ctx.Err()
				}

				var wg sync.WaitGroup
				end := time.Now().Add(10 * time.Second)
				for range c.writers {
					wg.Go(func() {
						for time.Now().Before(end) {
							if write("greedy", c.batch, time.Minute) != nil {
								time.Sleep(time.Second)
							}
						}
					})
				}

				var sent, failed atomic.Int64
				for ; time.Now().Before(end); time.Sleep(time.Duration(c.modestBatch) * time.Millisecond) {
					wg.Go(func() {
						sent.Add(1)
						if write("modest", c.modestBatch, 3*time.Second) != nil {
							failed.Add(1)
						}
					})
				}
				wg.Wait()

				if failed.Load() > 0 {
					t.Errorf("%d of %d writes of the other caller failed", failed.Load(), sent.Load())
				}
			})
		})
	}
}
