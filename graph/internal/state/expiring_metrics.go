package state

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// No write can give a metric an expiry, but a store can have such metrics from earlier builds. They keep their meaning:
// the metric is absent from that time on, for all readers and for the next increment.

// expiredMetricsLevel is the feature level from which the removal of an expired metric is logged, and lowers the
// derived counters that sum it.
const expiredMetricsLevel = 2

// counterExpired is called when an expired counter leaves its row.
func (cs *counterSet) counterExpired(row []byte, field uint16, value int64) error {
	v, isMetric := codec.ParseMetricsKey(row)
	if !isMetric || cs.meta.featureLevel < expiredMetricsLevel {
		return nil
	}

	c := graph.CounterRef{Vertex: v, Metric: graph.Metric(field + 1)}
	if cs.meta.schema.MetricDropped(v.Type, c.Metric) {
		return nil
	}

	// The former value in the record is 0, because that is what readers have seen since the time of the expiry.
	cs.markChanged(c, 0, graph.CauseExpiry)
	return cs.onMetricChanged(c, graph.Difference(0, value))
}

// summedValue returns what the total of a metric adds to derived counters. An expired one counts until counterExpired
// subtracts it.
func (cs *counterSet) summedValue(c graph.CounterRef) (int64, error) {
	now := cs.meta.clock.Now
	if cs.meta.featureLevel >= expiredMetricsLevel {
		now = 0
	}

	total, err := cs.state.Get(cs.ref(&c), now)
	return total.Value, err
}
