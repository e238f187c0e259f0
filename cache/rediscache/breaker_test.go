package rediscache

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/sony/gobreaker/v2"

	"github.com/lianadb/liana/proto/clocktest"
)

// stubConn treats each key as a server name and replies with the error that respond returns.
type stubConn struct{ respond func() error }

func (stubConn) serverFor(key string) string { return key }
func (stubConn) allowsCrossSlot() bool       { return false }

func (c stubConn) do(context.Context, []call) []reply { return []reply{{err: c.respond()}} }

func succeed() error { return nil }
func fail() error    { return errLost }

// try makes one call and reports whether the server's breaker let it through.
func (b *breakers) try(server string, respond func() error) bool {
	replies := b.do(context.Background(), stubConn{respond}, []call{{keys: []string{server}}},
		func(err error) error { return err })
	return !errors.Is(replies[0].err, gobreaker.ErrOpenState)
}

func newReaderBreakers() *breakers { return newBreakers(readerCooldown, func(error) {}) }

func TestBreakerOpensAndProbes(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		b := newReaderBreakers()
		for i := range breakerFailures {
			if !b.try("a", fail) {
				t.Fatalf("breaker opened after %d failures, want %d", i, breakerFailures)
			}
		}
		if b.try("a", succeed) || !b.try("b", succeed) || b.numOpen() != 1 {
			t.Error("want an open breaker for the failing server only")
		}
		for range 3 {
			time.Sleep(readerCooldown)
			if b.try("a", succeed) {
				t.Error("probe allowed before the cooldown ended")
			}
			time.Sleep(time.Nanosecond)
			var second bool
			first := b.try("a", func() error {
				second = b.try("a", fail)
				return errLost
			})
			if !first || second {
				t.Errorf("concurrent probes allowed = %v, %v; want true, false", first, second)
			}
		}
		time.Sleep(2 * readerCooldown)
		for range 3 {
			if !b.try("a", succeed) || b.numOpen() != 0 {
				t.Error("breaker is still open after the server recovered")
			}
		}
	})
}

// After a failover the failed server owns no keys, so no probe ever closes its breaker.
func TestUnusedBreakerExpires(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		b := newReaderBreakers()
		for range breakerFailures {
			b.try("old", fail)
		}
		time.Sleep(breakerExpiry + time.Second)
		b.try("new", succeed)
		if n := b.failing.Load(); n > 0 || b.numOpen() > 0 {
			t.Errorf("got %d breakers, want 0", n)
		}
	})
}

func BenchmarkBreakers(b *testing.B) {
	br := newReaderBreakers()
	run := func(b *testing.B) {
		for b.Loop() {
			br.try("a", succeed)
		}
	}
	b.Run("AllHealthy", run)
	br.try("b", fail)
	b.Run("OtherServerFailing", run)
}
