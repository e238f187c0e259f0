package sink

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	entries, failures *prometheus.CounterVec
	lag               *prometheus.Desc
}

func newMetrics() metrics {
	return metrics{
		entries: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "liana_sink_entries_total", Help: "Entries that this node appended to the shard's Redis stream.",
		}, []string{"shard"}),
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "liana_sink_errors_total", Help: "Failed attempts to read the shard's changes or to write its stream.",
		}, []string{"shard"}),
		lag: prometheus.NewDesc("liana_sink_lag_seconds",
			"Time since the shard's stream was last known to be up to date. About one second for an idle shard.", []string{"shard"}, nil),
	}
}

type streamMetrics struct {
	shardLabel      string
	written, failed prometheus.Counter
	caughtUpAt      atomic.Int64 // when the stream was last up to date, in Unix nanoseconds
}

func (m *metrics) forShard(shard string) streamMetrics {
	return streamMetrics{shardLabel: shard, written: m.entries.WithLabelValues(shard), failed: m.failures.WithLabelValues(shard)}
}

func (f *streamMetrics) markCaughtUp(at time.Time) { f.caughtUpAt.Store(at.UnixNano()) }

// Describe implements prometheus.Collector.
func (s *Sink) Describe(ch chan<- *prometheus.Desc) {
	s.entries.Describe(ch)
	s.failures.Describe(ch)
	ch <- s.lag
}

// Collect implements prometheus.Collector.
func (s *Sink) Collect(ch chan<- prometheus.Metric) {
	s.entries.Collect(ch)
	s.failures.Collect(ch)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.workers { // any order: metrics are sorted later
		lag := time.Since(time.Unix(0, w.caughtUpAt.Load()))
		ch <- prometheus.MustNewConstMetric(s.lag, prometheus.GaugeValue, lag.Seconds(), w.shardLabel)
	}
}
