package sink

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	entries, failures *prometheus.CounterVec
	lag, state        *prometheus.Desc
}

func newMetrics() metrics {
	return metrics{
		entries: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "liana_sink_entries_total",
			Help: "Events of the shard that this node has published, including snapshots and duplicates.",
		}, []string{"shard"}),
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "liana_sink_errors_total",
			Help: "Failed attempts to read or publish the shard's changes.",
		}, []string{"shard"}),
		lag: prometheus.NewDesc("liana_sink_lag_seconds",
			"Time since the destination was last known to be up to date. It is about one second for an idle shard, "+
				"and restarts on a new leader.",
			[]string{"shard"}, nil),
		state: prometheus.NewDesc("liana_sink_state",
			"1 for the current publishing state of the shard. Other states have no series.",
			[]string{"shard", "state"}, nil),
	}
}

func shardLabel(shard uint32) string { return strconv.FormatUint(uint64(shard), 10) }

// Describe implements prometheus.Collector.
func (s *Sink) Describe(ch chan<- *prometheus.Desc) {
	s.entries.Describe(ch)
	s.failures.Describe(ch)
	ch <- s.lag
	ch <- s.state
}

// Collect implements prometheus.Collector.
func (s *Sink) Collect(ch chan<- prometheus.Metric) {
	s.entries.Collect(ch)
	s.failures.Collect(ch)
	for _, h := range s.Health() {
		ch <- prometheus.MustNewConstMetric(s.lag, prometheus.GaugeValue, h.Lag.Seconds(), shardLabel(h.Shard))
		ch <- prometheus.MustNewConstMetric(s.state, prometheus.GaugeValue, 1, shardLabel(h.Shard), string(h.State))
	}
}
