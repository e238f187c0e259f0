package sqlsync

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// Status counts what this process has done.
type Status struct {
	// Changes counts the changes that were read from Liana.
	Changes uint64 `json:"changes"`
	Updated uint64 `json:"updated"`
	// Missing counts the updates of counts whose vertex has no row.
	Missing uint64 `json:"missing"`
	// Rejected counts the rows that were skipped because of the policy.
	Rejected uint64 `json:"rejected"`
}

// counters is the form of a Status that is safe for concurrent use.
type counters struct {
	changes, updated, missing, rejected atomic.Uint64
	// syncedAt is a time in Unix milliseconds, or 0. The tables have every change that was acknowledged before.
	syncedAt atomic.Int64
}

func (c *counters) snapshot() Status {
	return Status{
		Changes:  c.changes.Load(),
		Updated:  c.updated.Load(),
		Missing:  c.missing.Load(),
		Rejected: c.rejected.Load(),
	}
}

// Describe implements prometheus.Collector.
func (*counters) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c *counters) Collect(out chan<- prometheus.Metric) {
	send := func(kind prometheus.ValueType, name string, value float64, help string) {
		out <- prometheus.MustNewConstMetric(prometheus.NewDesc("liana_sync_"+name, help, nil, nil), kind, value)
	}

	const counter, gauge = prometheus.CounterValue, prometheus.GaugeValue
	s := c.snapshot()
	send(counter, "changes_total", float64(s.Changes), "Changes that were read from Liana.")
	send(counter, "writes_total", float64(s.Updated), "Rows that were updated.")
	send(counter, "missing_total", float64(s.Missing), "Updates of counts whose vertex has no row.")
	send(counter, "rejected_total", float64(s.Rejected), "Rows that were skipped.")
	send(gauge, "synced_timestamp_seconds", float64(c.syncedAt.Load())/1000,
		"Time up to which the tables have all changes, or 0.")
}
