package debezium

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics exports the last Status that a consumer has reported.
type metrics struct {
	last atomic.Pointer[timedStatus]
}

type timedStatus struct {
	Status
	at time.Time
}

func (m *metrics) set(s Status) { m.last.Store(&timedStatus{s, time.Now()}) }

// Describe implements prometheus.Collector.
func (m *metrics) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector. It sends nothing before the first report, because a lag of 0
// would be a guess.
func (m *metrics) Collect(out chan<- prometheus.Metric) {
	s := m.last.Load()
	if s == nil {
		return
	}
	send := func(kind prometheus.ValueType, name string, value float64, help string) {
		out <- prometheus.MustNewConstMetric(prometheus.NewDesc("liana_follower_"+name, help, nil, nil), kind, value)
	}
	const counter, gauge = prometheus.CounterValue, prometheus.GaugeValue
	send(counter, "events_total", float64(s.Events), "Events that were read.")
	send(counter, "changes_total", float64(s.Changed), "Writes that changed an edge.")
	send(counter, "rejected_total", float64(s.Rejected), "Bad events that were skipped.")
	send(gauge, "lag_events", float64(s.Lag), "Unread events in the topic.")
	send(gauge, "lag_seconds", s.LagSeconds, "Age of the last event that was read, or 0 if none is unread.")
	send(gauge, "last_event_timestamp_seconds", float64(max(s.LastEvent.Unix(), 0)),
		"Time of the last event that was read, or 0.")
	send(gauge, "last_report_timestamp_seconds", float64(s.at.Unix()), "Time at which these metrics were updated.")
}
