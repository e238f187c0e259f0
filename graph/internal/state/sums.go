package state

import (
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// addDerived adds to a derived counter of this shard, or to one of its periods.
func (cs *counterSet) addDerived(c graph.CounterRef, delta graph.Sum) error {
	if cs.meta.schema.MetricDropped(c.Vertex.Type, c.Metric) {
		return nil // The delta was computed before the drop.
	}

	delta = delta.AtLevel(cs.meta.featureLevel)
	if c.Period != 0 {
		if delta.IsZero() || !cs.periodsOf(&c).Keeps(c.Period, cs.meta.clock.Now) {
			return nil
		}
		if err := cs.markTotalChanged(c, graph.CauseDerived); err != nil {
			return err
		}
	}

	before, err := cs.addToSum(&c, delta)
	if err != nil {
		return fmt.Errorf("derived counter %v metric %d: %w", c.Vertex, c.Metric, err)
	}
	cs.markChanged(c, before, graph.CauseDerived)
	return nil
}

// addToSum adds to the exact value of a derived counter, and returns what its row has held before.
func (cs *counterSet) addToSum(c *graph.CounterRef, delta graph.Sum) (before int64, _ error) {
	// The wrapped sum is nearly always the right one, so it is stored first and corrected if necessary.
	wrapped, err := cs.state.ApplyDerived(cs.ref(c), delta.Value)
	if err != nil {
		return 0, err
	}

	before = wrapped - delta.Value
	sum := graph.Sum{Value: before}.Plus(delta)
	fits := before != graph.Overflowed && sum.Wraps == 0
	if fits || cs.meta.featureLevel < graph.ExactSumsLevel {
		return before, nil
	}

	row := codec.ExcessRef(c)
	fields, err := cs.state.GetRow(row)
	if err != nil {
		return 0, err
	}
	excess, err := codec.ExcessOfFields(fields)
	if err != nil {
		return 0, err
	}

	sum = sum.Plus(excess)
	stored := sum.Value
	if sum.Wraps != 0 {
		stored = graph.Overflowed
	}

	if _, err := cs.state.ApplyDerived(cs.ref(c), stored-wrapped); err != nil {
		return 0, err
	}
	return before, cs.state.PutRow(row, codec.ExcessFields(sum.Minus(graph.Sum{Value: stored})))
}
