package state

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

// summandLimitLevel is the feature level from which a shard enforces graph.MaxSummand.
const summandLimitLevel = 2

// isSummand reports whether graph.MaxSummand applies to c.
func (cs *counterSet) isSummand(c *graph.CounterRef) bool {
	if c.Key != "" || cs.meta.featureLevel < summandLimitLevel {
		return false
	}

	def, ok := cs.meta.schema.MetricByID(c.Vertex.Type, c.Metric)
	return ok && len(def.SummedBy) > 0
}

// isTooLargeToSum reports whether a change of c violates graph.MaxSummand. A value that is already beyond the limit
// may move toward it, so that it can be corrected.
func (cs *counterSet) isTooLargeToSum(c *graph.CounterRef, before, after int64) bool {
	isBeyond := after > max(before, graph.MaxSummand) || after < min(before, -graph.MaxSummand)
	return isBeyond && cs.isSummand(c)
}

// makesTotalTooLarge reports whether e would be applied, and would then violate graph.MaxSummand.
func (cs *counterSet) makesTotalTooLarge(e *graph.CounterEdit, bounds counter.Bounds) (bool, error) {
	if !cs.isSummand(&e.Counter) {
		return false, nil
	}

	now := cs.meta.clock.Now
	old, err := cs.state.Get(cs.ref(&e.Counter), now)
	if err != nil {
		return false, err
	}

	dryRun := counter.Edit{Kind: e.Kind, If: e.If, Value: e.Value, Bounds: e.Bounds, Limits: bounds}
	res, _ := dryRun.Evaluate(old, now)
	return cs.isTooLargeToSum(&e.Counter, old.Value, res.Value), nil
}
