package sqlsync

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
)

// Status counts what this process has done for a target.
type Status struct {
	Target string `json:"target"`
	// Changes counts the changes that were read from Liana.
	Changes  uint64 `json:"changes"`
	Inserted uint64 `json:"inserted"`
	Updated  uint64 `json:"updated"`
	Deleted  uint64 `json:"deleted"`
	// Missing counts the updates of counts whose vertex has no row.
	Missing uint64 `json:"missing"`
	// Rejected counts the rows that were skipped because of the policy.
	Rejected uint64 `json:"rejected"`
}

// counters is the form of a Status that is safe for concurrent use.
type counters struct {
	changes, missing, rejected atomic.Uint64
	edits                      [sqltable.Delete + 1]atomic.Uint64
	// syncedAt is a time in Unix milliseconds, or 0. The tables have every change that was acknowledged before.
	syncedAt atomic.Int64
}

func (c *counters) snapshot(target string) Status {
	return Status{
		Target:   target,
		Changes:  c.changes.Load(),
		Inserted: c.edits[sqltable.Insert].Load(),
		Updated:  c.edits[sqltable.Update].Load(),
		Deleted:  c.edits[sqltable.Delete].Load(),
		Missing:  c.missing.Load(),
		Rejected: c.rejected.Load(),
	}
}

// metrics exports the counters of the workers.
type metrics []*worker

// Describe implements prometheus.Collector.
func (metrics) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (m metrics) Collect(out chan<- prometheus.Metric) {
	for _, w := range m {
		send := func(kind prometheus.ValueType, name string, value float64, help string) {
			desc := prometheus.NewDesc("liana_sync_"+name, help, []string{"target"}, nil)
			out <- prometheus.MustNewConstMetric(desc, kind, value, w.label)
		}

		const counter, gauge = prometheus.CounterValue, prometheus.GaugeValue
		s := w.status.snapshot(w.label)
		send(counter, "changes_total", float64(s.Changes), "Changes that were read from Liana.")
		send(counter, "writes_total", float64(s.Inserted+s.Updated+s.Deleted), "Inserted, updated and deleted rows.")
		send(counter, "missing_total", float64(s.Missing), "Updates of counts whose vertex has no row.")
		send(counter, "rejected_total", float64(s.Rejected), "Rows that were skipped.")
		send(gauge, "synced_timestamp_seconds", float64(w.status.syncedAt.Load())/1000,
			"Time up to which the tables have all changes, or 0.")
	}
}
