package rediscache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
)

// maxPipelinedFills limits the fills of one round trip. A script takes Redis far longer than a read of a key, so the
// fills of a whole lookup would time out while the cache is cold, and would open the circuit breaker.
const maxPipelinedFills = 64

var errLoadPanicked = errors.New("loading cache entries panicked")

// A shardLoad loads the entries of one shard that a lookup has missed, and stores them in Redis. Each shard has its
// own, so that a slow shard delays only the callers that need it.
type shardLoad struct {
	tier    *Tier
	reqs    []cache.Request
	results []*result // results[i] belongs to reqs[i]
	err     error
	done    chan struct{} // closed when results and err are set
}

func (s *shardLoad) run(ctx context.Context) {
	defer close(s.done)

	// No handler is on this stack, so a panic in a read of local storage would end the process.
	defer func() {
		if cause := recover(); cause != nil {
			s.err = fmt.Errorf("%w: %v", errLoadPanicked, cause)
		}
	}()

	loadCtx, cancel := context.WithTimeout(ctx, s.tier.cfg.LoadTimeout)
	defer cancel()
	found := make([]cache.Entry, len(s.reqs))
	if s.err = s.tier.next.Load(loadCtx, s.reqs, found); s.err != nil {
		return
	}

	for i, r := range s.results {
		if found[i].IsZero() { // Storage does not consider this entry worth caching.
			s.tier.rebuilds.Postpone(s.reqs[i].Key)
			continue
		}
		r.entry = found[i]
		r.entry.Origin = cache.FromStorage
	}
	s.fill(ctx)
}

// wait returns the error of the load, or that of ctx if it ends first.
func (s *shardLoad) wait(ctx context.Context) error {
	// The caller may have spent its time on another shard. It can still use a load that has finished.
	select {
	case <-s.done:
		return s.err
	default:
	}

	select {
	case <-s.done:
		return s.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// fill stores the loaded entries in Redis. An entry that Redis rejects is still valid for the callers.
func (s *shardLoad) fill(ctx context.Context) {
	t := s.tier
	var calls []call
	var called []*result

	// Each fill includes the nonce that the lookup saw. Redis rejects it if the slot has since been reset, or has
	// received a change that the entry may lack.
	for i, r := range s.results {
		if r.entry.IsZero() || r.outcome == unavailable || r.entry.At > cache.MaxPosition {
			continue
		}

		key := &s.reqs[i].Key
		if r.outcome == corrupt { // A fill does not replace a value that seems to be as new.
			_ = t.InvalidateSlot(ctx, key.Slot) // The next read of the entry tries again.
			continue
		}

		name := layout.EntryKey(r.header.Nonce, key)
		value := layout.EncodeEntry(&r.entry)
		if !t.admission.shouldStore(key.Kind, len(value), t.cfg.Rand) {
			t.admission.recordMiss(name)
			t.stats.Throttled.Add(1)
			continue
		}

		called = append(called, r)
		calls = append(calls, call{
			scriptFill,
			[]string{layout.HeaderKey(t.namespace(), key.Slot), name},
			[]string{layout.EncodeNumber(uint64(r.header.Nonce)), value, millis(t.randomTTL())},
		})
	}

	var replies []reply
	for pipeline := range slices.Chunk(calls, maxPipelinedFills) {
		replies = append(replies, t.do(ctx, pipeline)...)
	}

	for i, reply := range replies {
		if reply.err != nil {
			continue
		}

		called[i].reachedRedis = true
		if string(reply.values[0]) != "1" {
			t.stats.FillsRejected.Add(1)
			continue
		}

		// Only now is the miss certain. If the entry had been stored by a concurrent caller,
		// recordMiss would mistake the miss for an eviction.
		t.admission.recordMiss(calls[i].keys[1])
		t.admission.recordStore(calls[i].keys[1])
		t.stats.Fills.Add(1)
	}
}

func millis(d time.Duration) string { return strconv.FormatInt(max(d.Milliseconds(), 1), 10) }
