package rediscache

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sony/gobreaker/v2"
)

const (
	// breakerFailures is the number of consecutive failed round trips that opens a breaker.
	breakerFailures = 3
	// An open circuit breaker allows one trial request after each cooldown. The Feeder uses a longer
	// cooldown than readers because, while it waits for a trial to time out, its updates to all other
	// Redis servers are delayed.
	readerCooldown = 250 * time.Millisecond
	feederCooldown = 2 * time.Second
	// breakerExpiry is how long a breaker is kept after its last failure. A server that was
	// replaced in a failover gets no more calls, so its breaker would otherwise stay open.
	breakerExpiry = time.Minute
)

// breakers holds one circuit breaker per failing Redis server. A breaker is created on the first
// failure and discarded on the next success, so calls take no lock while all servers are healthy.
type breakers struct {
	cooldown time.Duration
	onOpen   func(error)
	failing  atomic.Int64 // len(servers), readable without holding mu

	mu      sync.Mutex
	servers map[string]breaker
}

type breaker struct {
	*gobreaker.TwoStepCircuitBreaker[struct{}]
	lastFailure time.Time
}

func newBreakers(cooldown time.Duration, onOpen func(error)) *breakers {
	return &breakers{cooldown: cooldown, onOpen: onOpen, servers: map[string]breaker{}}
}

// roundTrip is the part of a pipeline that goes to one server. The server's circuit breaker counts
// it as one request, regardless of the number of calls in it.
type roundTrip struct {
	rejected bool        // the server's breaker is open
	done     func(error) // reports the outcome to the server's breaker; nil if it has none
	err      error
}

// do sends calls over c. Calls to servers with an open circuit breaker fail with
// gobreaker.ErrOpenState. classify decides how the breaker counts a call's error: nil is a success,
// and any other result is a failure.
func (b *breakers) do(ctx context.Context, c conn, calls []call, classify func(error) error) []reply {
	var replies []reply
	if b.failing.Load() == 0 {
		replies = c.do(ctx, calls)
		if b.failing.Load() == 0 && !slices.ContainsFunc(replies, func(r reply) bool { return r.err != nil }) {
			return replies
		}
	}

	byServer := map[string]*roundTrip{}
	byCall := make([]*roundTrip, len(calls))
	for i := range calls {
		server := c.serverFor(calls[i].keys[0])
		if byServer[server] == nil {
			byServer[server] = new(roundTrip)
		}
		byCall[i] = byServer[server]
	}

	if replies == nil {
		b.admit(byServer)
		replies = sendAdmitted(ctx, c, calls, byCall)
	}

	for i, trip := range byCall {
		if trip.err == nil && replies[i].err != nil {
			trip.err = classify(replies[i].err)
		}
	}

	for server, trip := range byServer { // any order: servers are independent
		if !trip.rejected && b.record(server, trip) {
			b.onOpen(trip.err)
		}
	}

	return replies
}

func (b *breakers) admit(trips map[string]*roundTrip) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for server, trip := range trips { // any order: servers are independent
		if br, ok := b.servers[server]; ok {
			done, err := br.Allow()
			trip.done = done
			trip.rejected = err != nil
		}
	}
}

func sendAdmitted(ctx context.Context, c conn, calls []call, trips []*roundTrip) []reply {
	replies := make([]reply, len(calls))
	var admitted []call
	var indexes []int
	for i := range calls {
		if trips[i].rejected {
			replies[i].err = gobreaker.ErrOpenState
		} else {
			admitted, indexes = append(admitted, calls[i]), append(indexes, i)
		}
	}
	if len(admitted) > 0 {
		for j, r := range c.do(ctx, admitted) {
			replies[indexes[j]] = r
		}
	}
	return replies
}

// record reports the outcome of a round trip, and returns true if that opened the breaker.
func (b *breakers) record(server string, trip *roundTrip) (opened bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	defer b.expireLocked()

	if trip.err == nil {
		delete(b.servers, server)
		return false
	}

	br, ok := b.servers[server]
	if !ok {
		br.TwoStepCircuitBreaker = gobreaker.NewTwoStepCircuitBreaker[struct{}](gobreaker.Settings{
			Timeout:     b.cooldown,
			ReadyToTrip: func(c gobreaker.Counts) bool { return c.ConsecutiveFailures >= breakerFailures },
		})
	}
	br.lastFailure = time.Now()
	b.servers[server] = br

	wasOpen := br.State() == gobreaker.StateOpen
	if trip.done != nil {
		trip.done(trip.err)
	} else if done, err := br.Allow(); err == nil {
		done(trip.err)
	}
	return !wasOpen && br.State() == gobreaker.StateOpen
}

func (b *breakers) expireLocked() {
	maps.DeleteFunc(b.servers, func(_ string, br breaker) bool { return time.Since(br.lastFailure) > breakerExpiry })
	b.failing.Store(int64(len(b.servers)))
}

// numOpen returns the number of breakers that are open or half-open.
func (b *breakers) numOpen() (n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.expireLocked()
	for _, br := range b.servers { // any order: only counted
		if br.State() != gobreaker.StateClosed {
			n++
		}
	}
	return n
}
