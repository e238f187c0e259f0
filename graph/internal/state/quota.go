package state

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/kv/counter"
)

// A quota is stored in two ordinary counters. The first holds the usage, and expires at the end of the period.
// The second holds that end, and expires one length of the period later. It thereby keeps a caller who changes
// the time zone from ending the next period early. See graph.Quota for the guarantee.
//
// The owner of a quota is the counter that is incremented, or the source vertex of edges.

// edgeQuotaOwner returns the owner of the quotas that are charged for the edges from v.
func edgeQuotaOwner(v graph.Vertex) counter.Ref {
	return counter.Ref{Slot: uint16(graph.SlotOf(v)), Row: codec.AppendVertexKey(nil, v)}
}

// quotaPeriod is the current period of a quota, as one write sees it. Times are in Unix microseconds.
type quotaPeriod struct {
	usageRef, endRef counter.Ref
	limit, used      int64
	end, length      int64
	stored           bool // false until a write is charged in this period
}

func (p *quotaPeriod) status() graph.QuotaStatus {
	return graph.QuotaStatus{Remaining: max(0, p.limit-p.used), ResetAt: p.end}
}

// readQuota returns the running period of owner's quota q, or else the period that a write would start now.
func (cs *counterSet) readQuota(owner counter.Ref, q *graph.Quota) (*quotaPeriod, error) {
	now := cs.meta.clock.Now
	p := &quotaPeriod{limit: q.Limit}
	p.usageRef, p.endRef = codec.QuotaRefs(owner, q.Name)

	cs.work.charge(2 * seekWork)
	last, err := cs.state.Get(p.endRef, now)
	if err != nil {
		return nil, err
	}
	lastEnd := last.Value
	lastLength := last.ExpireAt - lastEnd

	// A period ends at most one length after any moment in it. A later end comes from a clock that was ahead,
	// and would block its owner until that time.
	known := last.Exists && lastEnd <= now+lastLength+clock.MaxOffset.Microseconds()
	if known && now < lastEnd {
		usage, err := cs.state.Get(p.usageRef, now)
		if err != nil {
			return nil, err
		}
		p.used = usage.Value
		p.end = lastEnd
		p.stored = true
		return p, nil
	}

	bounds := q.PeriodAt(cs.meta.schema, now)
	p.length = bounds.Until - bounds.Since
	p.end = bounds.Until
	if known {
		p.end = max(p.end, lastEnd+min(lastLength, p.length))
	}
	return p, nil
}

// chargeQuota adds cost, which must be positive, to the usage of p. If that would exceed the limit, it changes
// nothing and returns false.
func (cs *counterSet) chargeQuota(p *quotaPeriod, cost int64) (bool, error) {
	if cost > p.status().Remaining {
		return false, nil
	}

	if !p.stored {
		if err := cs.putState(p.endRef, p.end, p.end+p.length); err != nil {
			return false, err
		}
		p.stored = true
	}

	p.used += cost
	return true, cs.putState(p.usageRef, p.used, p.end)
}

// putState sets an internal counter, and logs it for the change archive.
func (cs *counterSet) putState(ref counter.Ref, value, expireAt int64) error {
	edit := counter.Edit{
		Ref:      ref,
		Kind:     counter.Put,
		Value:    value,
		ExpireAt: expireAt,
	}
	if _, err := cs.state.Edit(edit, cs.meta.clock.Now); err != nil {
		return err
	}

	cs.log.appendState(ref.Row, codec.EncodeCounterState(codec.CounterState{Value: value, ExpireAt: expireAt}))
	return nil
}
