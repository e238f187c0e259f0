package router

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
)

const (
	// recentSlots is the number of exact positions that a session's token keeps. The other half of
	// the token is left for the slots of the next read and for merging in the client.
	recentSlots = graph.MaxTokenSlots / 2
	// maxUnresolved is the number of pending inverse edges that WaitForward writes accumulate before
	// one of them spends a round trip on resolving them.
	maxUnresolved = graph.MaxTokenSlots / 4

	// These timeouts limit how long an unavailable shard can delay a response. An unresolved token
	// is still correct, and the next call tries again.
	resolvePendingTimeout  = 100 * time.Millisecond
	resolveOverflowTimeout = time.Second
)

// ExtendToken adds result, the token of a completed call, to session, the token of its request. It
// also compacts session, so that caches and followers can serve a session of any length.
//
// The positions of a write are always added. Those of a read are added only if they are few,
// because a session should not have to track every vertex that it has displayed. If session
// predates a restore, result replaces it.
func (r *Router) ExtendToken(ctx context.Context, session, result *graph.Token, write bool) {
	if result.IsEmpty() {
		result = &graph.Token{Timeline: session.Timeline}
	}
	if result.Timeline != session.Timeline {
		if session.Merge(result); result.Timeline != session.Timeline {
			return
		}
	}
	// A write that did not wait for its inverse edges must not wait for them here either.
	async := write && result.Undelivered
	if async && !result.Overflow && (session.Overflow || len(session.Pending) >= maxUnresolved) {
		r.resolve(ctx, session, write)
	}
	if write {
		rest := *result
		rest.Seen = nil
		session.Merge(&rest)
	}
	newer := slices.DeleteFunc(slices.Clone(result.Seen), func(s graph.SlotPosition) bool {
		return s.Pos <= max(session.Position(s.Slot), session.Floor(s.Slot))
	})
	if write || !result.Overflow && len(newer) <= recentSlots {
		for _, s := range newer {
			observeRecent(session, s)
		}
	}
	if !async {
		r.resolve(ctx, session, write)
	}
	if old := len(session.Seen) - recentSlots; old > 0 {
		r.raiseFloors(session, session.Seen[:old])
		session.Seen = session.Seen[old:]
	}
}

// observeRecent is like Token.Observe, but moves the slot to the end and ignores the size limit.
func observeRecent(t *graph.Token, s graph.SlotPosition) {
	s.Pos = max(s.Pos, t.Position(s.Slot))
	t.Seen = append(slices.DeleteFunc(t.Seen, func(old graph.SlotPosition) bool { return old.Slot == s.Slot }), s)
}

// raiseFloors summarizes positions as one floor per shard. Outdated slot owners can make a floor
// higher than necessary, but never too low.
func (r *Router) raiseFloors(t *graph.Token, positions []graph.SlotPosition) {
	owners := r.meta.Owners()
	for _, s := range positions {
		if s.Pos > t.Floor(s.Slot) {
			shard := owners.OfSlot(s.Slot)
			t.RaiseFloor(shard.First, shard.Last, s.Pos)
		}
	}
}

// resolve replaces the entries of t that would make reads bypass caches.
func (r *Router) resolve(ctx context.Context, t *graph.Token, write bool) {
	switch {
	case t.Overflow:
		r.resolveOverflow(ctx, t)
	case len(t.Pending) == 0:
	case write: // Use the leaders, because followers may not have applied the write yet.
		r.resolvePending(ctx, graph.Linearizable, t)
	default:
		r.resolvePending(ctx, graph.AtLeastAsFresh, t)
	}
}

// resolvePending replaces the pending inverse edges that have arrived with positions.
func (r *Router) resolvePending(ctx context.Context, level graph.ReadLevel, t *graph.Token) {
	ctx, cancel := context.WithTimeout(ctx, resolvePendingTimeout)
	defer cancel()
	slots := make([]graph.Slot, len(t.Pending))
	for i, p := range t.Pending {
		slots[i] = p.Dst
	}
	for _, s := range r.positionsAfter(ctx, level, &graph.Token{Timeline: t.Timeline, Pending: t.Pending}, slots) {
		t.Pending = slices.DeleteFunc(t.Pending, func(p graph.PendingInverse) bool { return p.Dst == s.Slot })
		observeRecent(t, s)
	}
	t.Undelivered = t.Undelivered && len(t.Pending) > 0
}

// resolveOverflow replaces an overflowed token with the current position of every shard.
func (r *Router) resolveOverflow(ctx context.Context, t *graph.Token) {
	ctx, cancel := context.WithTimeout(ctx, resolveOverflowTimeout)
	defer cancel()
	slots := make([]graph.Slot, graph.NumSlots)
	for i := range slots {
		slots[i] = graph.Slot(i)
	}
	everything := graph.Token{Timeline: t.Timeline, Overflow: true, Undelivered: t.Undelivered}
	if positions := r.positionsAfter(ctx, graph.Linearizable, &everything, slots); len(positions) == len(slots) {
		*t = graph.Token{Timeline: t.Timeline}
		r.raiseFloors(t, positions)
	}
}

// positionsAfter returns a position for each slot at which the slot satisfies t. It omits the slots
// of shards that do not respond.
func (r *Router) positionsAfter(ctx context.Context, level graph.ReadLevel, t *graph.Token, slots []graph.Slot) []graph.SlotPosition {
	var mu sync.Mutex
	positions := make([]graph.SlotPosition, 0, len(slots))
	_ = r.lastChanges(ctx, graph.ReadOptions{Level: level, Token: t.Encode()}, slots, func(s graph.Slot, head graph.ShardHead, pos uint64) {
		mu.Lock()
		defer mu.Unlock()
		if head.Timeline == t.Timeline {
			positions = append(positions, graph.SlotPosition{Slot: s, Pos: pos})
		}
	})
	return positions
}
