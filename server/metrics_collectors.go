package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/server/internal/backend"
)

// ClusterMetrics returns a collector of the metrics of the backup archive, scrubs and automatic splits.
func ClusterMetrics(cluster backend.ClusterStats) prometheus.CollectorFunc {
	return func(ch chan<- prometheus.Metric) {
		emit := emitter{ch}
		emit.archiveRange(cluster.ArchiveRange())
		emit.scrub(cluster.ScrubStats())
		emit.autoSplits(cluster.AutoSplitStats())
	}
}

// RouterStats provides the statistics of a router.
type RouterStats interface {
	ReadStats() graph.ReadStats
	AdmissionStats() (small, batch admission.Stats)
}

// RouterMetrics returns a collector of the metrics of routed reads and admission control.
func RouterMetrics(router RouterStats) prometheus.CollectorFunc {
	return func(ch chan<- prometheus.Metric) {
		emit := emitter{ch}
		emit.reads(router.ReadStats())

		small, batch := router.AdmissionStats()
		emit.admission("small", small)
		emit.admission("batch", batch)
	}
}

// PeerMetrics returns a collector of the requests from other nodes. calls returns their number by kind.
func PeerMetrics(calls func() map[string]uint64) prometheus.CollectorFunc {
	return func(ch chan<- prometheus.Metric) {
		for kind, n := range calls() { // any order: the registry sorts metrics
			emitter{ch}.counter("liana_peer_calls_total",
				"Requests received from other nodes: a forwarded read or write, a delivery of inverse edges, "+
					"or a control request such as a read of the change log.",
				float64(n), "kind", kind)
		}
	}
}

func (e emitter) archiveRange(start, end int64) {
	e.gauge("liana_backup_archive_start_timestamp_seconds",
		"Unix time of the earliest moment that the backups can restore, or 0 if no range is confirmed.",
		float64(start))
	e.gauge("liana_backup_archive_timestamp_seconds",
		"Unix time of the latest moment that the backups are confirmed to restore, or 0 without backups.",
		float64(end))
}

func (e emitter) reads(s graph.ReadStats) {
	e.counter("liana_reads_merged_total", "Calls whose lookups joined the batch of another call.",
		float64(s.Merged))
	e.counter("liana_reads_hedged_total", "Slow remote reads that were also sent to another replica.",
		float64(s.Hedged))
	e.counter("liana_reads_hedges_won_total", "Hedged reads that the second replica answered first.",
		float64(s.HedgesWon))
	e.counter("liana_reads_hedges_denied_total", "Slow remote reads that exceeded the budget for hedges.",
		float64(s.HedgesDenied))
	e.counter("liana_reads_behind_token_total", "Reads that found a replica behind their token and were retried.",
		float64(s.Behind))
	e.counter("liana_reads_cross_region_total", "Read requests that were sent to another region.",
		float64(s.CrossRegion))
}

func (e emitter) autoSplits(s backend.AutoSplitStats) {
	e.counter("liana_auto_splits_total",
		"Automatic splits that this node started as the catalog leader. Add up the values of all nodes.",
		float64(s.Started))
	e.gauge("liana_auto_splits_waiting",
		"Automatic splits that are needed but have to wait. Only the catalog leader counts them, "+
			"and liana cluster status shows the cause.",
		float64(s.Waiting))
}

func (e emitter) scrub(s backend.ScrubStats) {
	e.gauge("liana_scrub_interval_seconds",
		"Time between scrubs, which grows with their duration, or 0 if they are disabled.", s.Interval.Seconds())
	e.gauge("liana_scrub_running_seconds",
		"Time for which this node has been running a scrub without an interruption, or 0 if it is stuck.",
		s.Running.Seconds())
	e.gauge("liana_scrub_last_success_timestamp_seconds",
		"Unix time at which the last complete scrub without faults finished, or 0 if there is none.",
		float64(s.SuccessTime))
	e.gauge("liana_scrub_ended_timestamp_seconds",
		"Unix time at which the last scrub finished, or 0 if there is none.", float64(s.EndTime))
	e.gauge("liana_scrub_duration_seconds", "Duration of the last scrub.", s.Duration.Seconds())
	e.gauge("liana_scrub_faults", "Faults that the last scrub could not repair.", float64(s.Faults))
	e.counter("liana_scrub_repaired_total", "Faults repaired by the scrubs that this node has run.",
		float64(s.Repaired))
}
