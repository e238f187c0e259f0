package tiers

import (
	"testing"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
)

func TestMetricWithExpiryIsNotCached(t *testing.T) {
	fields := countsOf(&graph.Fill{Metrics: []graph.CounterValue{
		{Counter: graph.CounterRef{Metric: 1}, Value: 3, Exists: true},
		{Counter: graph.CounterRef{Metric: 2}, Value: 50, Exists: true, ExpireAt: 1_800_000_000_000_000},
	}}).Fields()

	if fields[cache.MetricField(1)] != 3 || fields[cache.MetricField(2)] != cache.Unknown {
		t.Errorf("got the fields %v, want 3 and an unknown one", fields)
	}
}
