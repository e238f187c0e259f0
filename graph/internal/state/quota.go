package state

import (
	"cmp"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/kv/counter"
)

// The usage of a quota is an ordinary counter. Its maximum is the quota's limit, and it expires at
// the end of the period. Its owner is the counter that is incremented, or the source vertex of edges.

// edgeQuotaOwner returns the owner of the quotas that are charged for the edges from v.
func edgeQuotaOwner(v graph.Vertex) counter.Ref {
	return counter.Ref{Slot: uint16(graph.SlotOf(v)), Row: codec.AppendVertexKey(nil, v)}
}

// consumeQuota adds cost, which must be positive, to owner's usage of q and returns 0. If that would
// exceed the limit, it adds nothing and returns the time at which the quota resets, in Unix microseconds.
func (cs *counterSet) consumeQuota(owner counter.Ref, q *graph.Quota, cost int64) (resetAt int64, err error) {
	const microsPerSecond = 1_000_000
	now := cs.meta.clock.Now
	period := q.PeriodSeconds * microsPerSecond
	local := now + q.UTCOffsetSeconds*microsPerSecond
	periodEnd := now + period - (local%period+period)%period

	key := codec.QuotaKey(owner, q)
	cs.work.charge(seekWork)
	edit := counter.Edit{
		Ref:      counter.Ref{Slot: owner.Slot, Row: key},
		Kind:     counter.Add,
		Value:    cost,
		Bounds:   counter.Bounds{Max: q.Limit, HasMax: true},
		ExpireAt: periodEnd,
	}

	res, err := cs.state.Edit(edit, now)
	if err == nil && res.Before.ExpireAt > now+period+clock.MaxOffset.Microseconds() {
		// The usage comes from a clock that was ahead, and would block its owner until that time.
		if _, err := cs.state.Edit(counter.Edit{Ref: edit.Ref, Kind: counter.Remove}, now); err != nil {
			return 0, err
		}
		res, err = cs.state.Edit(edit, now)
	}

	resetAt = cmp.Or(res.Before.ExpireAt, periodEnd)
	if !res.Changed {
		return resetAt, err
	}

	cs.log.appendState(key, codec.EncodeCounterState(codec.CounterState{Value: res.Value, ExpireAt: resetAt}))
	return 0, err
}
