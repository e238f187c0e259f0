package server

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/backend"
)

// emitter sends samples to the channel of a prometheus.Collector. `make references` generates
// docs/reference/metrics.md from the help strings.
type emitter struct {
	ch chan<- prometheus.Metric
}

func (e emitter) gauge(name, help string, v float64, labels ...string) {
	e.send(prometheus.GaugeValue, name, help, v, labels)
}

func (e emitter) counter(name, help string, v float64, labels ...string) {
	e.send(prometheus.CounterValue, name, help, v, labels)
}

// send emits one sample. labels holds alternating names and values.
func (e emitter) send(kind prometheus.ValueType, name, help string, v float64, labels []string) {
	var names, values []string
	for i := 0; i+1 < len(labels); i += 2 {
		names, values = append(names, labels[i]), append(values, labels[i+1])
	}
	e.ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, names, nil), kind, v, values...)
}

func (e emitter) callers(usage map[string]auth.Usage) {
	for caller, u := range usage { // any order: the registry sorts the samples
		e.counter("liana_key_requests_total",
			"Requests by API key. A call, a request on a stream and a Redis command each count as one, "+
				"whatever their size.",
			float64(u.Requests), "caller", caller)
		e.counter("liana_key_rate_limited_total", "Requests that exceeded the rate limit of their API key.",
			float64(u.RateLimited), "caller", caller)
	}
}

func (e emitter) shard(st replica.Status) {
	id := strconv.FormatUint(uint64(st.ID), 10)
	e.gauge("liana_shard_leader", "1 if this node leads the shard.", boolToFloat(st.Leader), "shard", id)
	e.gauge("liana_shard_failed", "1 if the replica on this node has failed. /readyz shows the cause.",
		boolToFloat(st.Fault != ""), "shard", id)
	e.gauge("liana_shard_disk_slow", "1 if the replica's disk is slow or stalled.",
		boolToFloat(st.Raft.DiskProblem != ""), "shard", id)
	e.counter("liana_shard_slow_disk_leader_transfers_total", "Leadership transfers caused by a slow disk.",
		float64(st.Raft.SlowDiskTransfers), "shard", id)

	e.counter("liana_shard_snapshots_applied_total", "Raft snapshots received from other replicas and applied.",
		float64(st.Raft.SnapshotsInstalled), "shard", id)
	e.gauge("liana_shard_raft_log_bytes", "Estimated size of the Raft log. It grows while another replica is down.",
		float64(st.Raft.LogBytes), "shard", id)
	e.gauge("liana_shard_term", "Raft term of the replica. It increases with every election.", float64(st.Raft.Term),
		"shard", id)
	e.counter("liana_shard_apply_seconds_total",
		"Time spent applying Raft log entries. A rate near 1 means that the shard's apply thread is saturated.",
		st.Raft.ApplyTime.Seconds(), "shard", id)

	e.gauge("liana_shard_applied_index",
		"Index of the last applied Raft log entry. Subtract it from the leader's value to get the lag.",
		float64(st.Applied), "shard", id)
	e.gauge("liana_shard_position", "Position of the latest change to a list or counter.", float64(st.Position),
		"shard", id)
	e.counter("liana_shard_apply_reads_total",
		"Rows that were neither cached nor prefetched when an entry was applied.", float64(st.ApplyReads), "shard", id)
	e.counter("liana_shard_inverse_mismatches_total",
		"Inverse edges (destination copies) corrected because they conflicted with an update from the source shard.",
		float64(st.InverseMismatches), "shard", id)
	e.counter("liana_shard_early_deliveries_total",
		"Deliveries from other shards that arrived out of order and waited for an earlier one.",
		float64(st.EarlyDeliveries), "shard", id)
	e.gauge("liana_shard_staleness_seconds", "Upper bound on the staleness of the replica. It is 0 on the leader.",
		st.Raft.Age.Seconds(), "shard", id)

	e.counter("liana_shard_reads_total", "Lists and counters read from the replica. Cache hits are not included.",
		float64(st.Reads), "shard", id)
	e.counter("liana_shard_commands_total",
		"Write commands that the replica proposed as leader, including the inverse edges that other shards deliver.",
		float64(st.Raft.Commands), "shard", id)
	e.counter("liana_shard_commands_rejected_total", "Write commands rejected because the proposal queue was full.",
		float64(st.Raft.Rejected), "shard", id)
	e.counter("liana_shard_appends_received_total",
		"Raft messages with entries or a commit index from the leader. Heartbeats are not included.",
		float64(st.Raft.AppendsReceived), "shard", id)
	e.commitLatency(id, st.Raft.Latency)

	e.gauge("liana_change_log_entries", "Changes retained in the shard's change log.", float64(st.Log.Entries),
		"shard", id)
	e.gauge("liana_change_log_bytes", "Uncompressed size of the shard's change log.", float64(st.Log.Bytes),
		"shard", id)
	e.gauge("liana_change_log_unread_ratio",
		"How close the changes that the backup archive or the sink lacks are to deletion, from 0 to about 1.",
		st.Log.HoldUsage, "shard", id)
	if !st.Log.Since.IsZero() {
		e.gauge("liana_change_log_oldest_timestamp_seconds",
			"Lower bound on the Unix time of the oldest retained change.",
			float64(st.Log.Since.UnixMilli())/1000, "shard", id)
	}

	e.gauge("liana_shard_outbox_pending", "Changes waiting for delivery to other shards.", float64(st.OutboxPending),
		"shard", id)
	e.gauge("liana_shard_expiry_lag_seconds",
		"How far the leader is behind in deleting expired edges. It is 0 on a follower, and restarts on a new leader.",
		st.ExpiryLag.Seconds(), "shard", id)
}

func (e emitter) commitLatency(shardID string, t shard.LatencyHistogram) {
	cumulative := map[float64]uint64{}
	for i, bound := range shard.LatencyBounds() {
		cumulative[bound.Seconds()] = t.Cumulative[i]
	}
	desc := prometheus.NewDesc("liana_shard_commit_seconds",
		"Latency of Raft log entries on the leader, from proposal to apply. One entry holds many writes.",
		[]string{"shard"}, nil)
	e.ch <- prometheus.MustNewConstHistogram(desc, t.Count, t.Sum.Seconds(), cumulative, shardID)
}

func (e emitter) cache(stat backend.CacheStat) {
	labels := []string{"tier", stat.Tier}
	if stat.Reason != "" {
		labels = append(labels, "reason", stat.Reason)
	}
	kind := prometheus.GaugeValue
	if strings.HasSuffix(stat.Name, "_total") {
		kind = prometheus.CounterValue
	}
	e.send(kind, "liana_cache_"+stat.Name, stat.Help, stat.Value, labels)
}

func (e emitter) store(name string, s kv.Stats) {
	gauge := func(metric, help string, v float64) { e.gauge("liana_store_"+metric, help, v, "store", name) }
	counter := func(metric, help string, v float64) { e.counter("liana_store_"+metric, help, v, "store", name) }

	gauge("disk_bytes", "Size of the live SSTables and write-ahead logs.", float64(s.DiskBytes))
	gauge("memtable_bytes", "Memory used by memtables.", float64(s.MemTableBytes))
	gauge("block_cache_bytes", "Memory used by the block cache.", float64(s.BlockCacheBytes))
	counter("block_cache_hits_total", "Block cache hits.", float64(s.BlockCacheHits))
	counter("block_cache_misses_total", "Block cache misses.", float64(s.BlockCacheMisses))
	counter("compactions_total", "Completed compactions.", float64(s.Compactions))
	gauge("compaction_debt_bytes", "Estimated bytes that need to be compacted.", float64(s.CompactionDebt))
	counter("flushes_total", "Completed memtable flushes.", float64(s.Flushes))
	gauge("l0_files", "SSTables in level 0. Hundreds mean that compaction is falling behind.", float64(s.L0Files))
	gauge("read_amplification", "LSM levels that a read may have to search.", float64(s.ReadAmplification))
	counter("write_stalls_total", "Write stalls caused by pending flushes or compactions.", float64(s.WriteStalls))
	counter("syncs_total", "Commits that waited for the disk.", float64(s.Syncs))
	counter("wal_written_bytes_total", "Bytes written to the write-ahead log.", float64(s.WALBytesWritten))
	counter("written_bytes_total", "Logical bytes written.", float64(s.BytesIn))
	counter("compacted_bytes_total", "Bytes written by compactions.", float64(s.BytesCompacted))
	counter("flushed_bytes_total", "Bytes written by flushes.", float64(s.BytesFlushed))
	gauge("open_snapshots", "Open snapshots.", float64(s.OpenSnapshots))
	gauge("oldest_snapshot_seconds", "Age of the oldest open snapshot. Exports and checks can hold one for minutes.",
		float64(s.OldestSnapshotSecs))
	gauge("open_iterators", "Open iterators.", float64(s.OpenIterators))
	gauge("tombstones", "Tombstones in SSTables.", float64(s.TombstoneCount))
	counter("background_errors_total", "Failed flushes and compactions.", float64(s.BackgroundErrors))
}

// certificates emits one sample per file, although several settings can name the same file.
func (e emitter) certificates(expiries []auth.Expiry) {
	slices.SortFunc(expiries, func(a, b auth.Expiry) int {
		return cmp.Or(cmp.Compare(a.File, b.File), a.Time.Compare(b.Time))
	})
	for _, x := range slices.CompactFunc(expiries, func(a, b auth.Expiry) bool { return a.File == b.File }) {
		e.gauge("liana_certificate_expiry_timestamp_seconds",
			"Unix time at which the first of the certificates that were loaded from a file expires. "+
				"It covers every certificate and CA file in the configuration.",
			float64(x.Time.Unix()), "file", x.File)
	}
}
