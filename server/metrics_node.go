package server

import (
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/server/internal/backend"
)

// emitter sends single samples to a collector's channel.
type emitter struct {
	ch chan<- prometheus.Metric
}

func (e emitter) gauge(name, help string, v float64, labels ...string) {
	e.send(prometheus.GaugeValue, name, help, v, labels)
}

func (e emitter) counter(name, help string, v float64, labels ...string) {
	e.send(prometheus.CounterValue, name, help, v, labels)
}

// send takes labels as pairs of name and value.
func (e emitter) send(kind prometheus.ValueType, name, help string, v float64, labels []string) {
	var names, values []string
	for i := 0; i+1 < len(labels); i += 2 {
		names, values = append(names, labels[i]), append(values, labels[i+1])
	}
	e.ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, names, nil), kind, v, values...)
}

func (e emitter) shard(st store.ShardStatus) {
	id := strconv.FormatUint(uint64(st.ID), 10)
	e.gauge("liana_shard_leader", "1 where this node leads the shard.", boolToFloat(st.Leader), "shard", id)
	e.gauge("liana_shard_failed", "1 where the shard has failed on this node.", boolToFloat(st.Fault != ""), "shard", id)
	e.gauge("liana_shard_disk_slow", "1 where the disk under the shard is sick: slow, or a call to it hangs.", boolToFloat(st.Raft.DiskProblem != ""), "shard", id)
	e.counter("liana_shard_slow_disk_leader_transfers_total", "Leaderships handed over because the disk is sick.", float64(st.Raft.SlowDiskTransfers), "shard", id)
	e.counter("liana_shard_snapshots_applied_total", "States taken over from other replicas since the start.", float64(st.Raft.SnapshotsInstalled), "shard", id)
	e.gauge("liana_shard_term", "Raft term of the replica. It rises with every election.", float64(st.Raft.Term), "shard", id)
	e.gauge("liana_shard_applied_index", "Index of the last applied log entry.", float64(st.Applied), "shard", id)
	e.gauge("liana_shard_position", "Number of the last change.", float64(st.Position), "shard", id)
	e.counter("liana_shard_inverse_mismatches_total", "Changes that did not fit the other end of their edge, which was made to fit.", float64(st.Misfits), "shard", id)
	e.gauge("liana_shard_staleness_seconds", "How old the state of the replica can be; 0 where it leads.", st.Raft.Age.Seconds(), "shard", id)
	e.counter("liana_shard_reads_total", "Lists and counters read from the replica.", float64(st.Reads), "shard", id)
	e.counter("liana_shard_commands_total", "Writes that the replica brought into the log as leader.", float64(st.Raft.Commands), "shard", id)
	e.counter("liana_shard_commands_rejected_total", "Writes refused because too many waited.", float64(st.Raft.Rejected), "shard", id)
	e.commitLatency(id, st.Raft.Latency)
	e.gauge("liana_change_log_entries", "Changes that the shard's log has.", float64(st.Log.Entries), "shard", id)
	e.gauge("liana_change_log_bytes", "What they take, uncompressed.", float64(st.Log.Bytes), "shard", id)
	if !st.Log.Since.IsZero() {
		e.gauge("liana_change_log_oldest_timestamp_seconds", "When the oldest of them was made, at the earliest.",
			float64(st.Log.Since.UnixMilli())/1000, "shard", id)
	}
	e.gauge("liana_shard_outbox_pending", "Changes that other shards have not taken yet.", float64(st.OutboxPending), "shard", id)
}

// commitLatency sends the times of a shard's log entries.
func (e emitter) commitLatency(shardID string, t shard.LatencyHistogram) {
	cumulative := map[float64]uint64{}
	for i, bound := range shard.LatencyBounds() {
		cumulative[bound.Seconds()] = t.Cumulative[i]
	}
	desc := prometheus.NewDesc("liana_shard_commit_seconds", "Time of the leader's log entries, from their proposal until they are applied.", []string{"shard"}, nil)
	e.ch <- prometheus.MustNewConstHistogram(desc, t.Count, t.Sum.Seconds(), cumulative, shardID)
}

// scrub tells of the checks in the background, on the node that has made one.
func (e emitter) scrub(s backend.ScrubStats) {
	if s.Ended.IsZero() {
		return
	}
	e.gauge("liana_scrub_ended_timestamp_seconds", "When the last check of the cluster in the background ended.", float64(s.Ended.Unix()))
	e.gauge("liana_scrub_duration_seconds", "How long it took.", s.Took.Seconds())
	e.gauge("liana_scrub_faults", "What it found and could not put right.", float64(s.Faults))
	e.counter("liana_scrub_repaired_total", "Faults that such checks have put right.", float64(s.Repaired))
}

func (e emitter) cache(f backend.CacheStat) {
	labels := []string{"tier", f.Tier}
	if f.Reason != "" {
		labels = append(labels, "reason", f.Reason)
	}
	kind := prometheus.GaugeValue
	if strings.HasSuffix(f.Name, "_total") {
		kind = prometheus.CounterValue
	}
	e.send(kind, "liana_cache_"+f.Name, f.Help, f.Value, labels)
}

func (e emitter) store(name string, s kv.Stats) {
	gauge := func(metric, help string, v float64) { e.gauge("liana_store_"+metric, help, v, "store", name) }
	counter := func(metric, help string, v float64) { e.counter("liana_store_"+metric, help, v, "store", name) }
	gauge("disk_bytes", "Size of live tables and logs.", float64(s.DiskBytes))
	gauge("memtable_bytes", "Memory of tables not yet flushed.", float64(s.MemTableBytes))
	gauge("block_cache_bytes", "Memory of the block cache.", float64(s.BlockCacheBytes))
	counter("block_cache_hits_total", "Reads answered by the block cache.", float64(s.BlockCacheHits))
	counter("block_cache_misses_total", "Reads that went to a file.", float64(s.BlockCacheMisses))
	counter("compactions_total", "Compactions.", float64(s.Compactions))
	gauge("compaction_debt_bytes", "Bytes that compactions still have to rewrite.", float64(s.CompactionDebt))
	counter("flushes_total", "Flushes.", float64(s.Flushes))
	gauge("l0_files", "Files in level 0.", float64(s.L0Files))
	gauge("read_amplification", "Levels that a read looks at.", float64(s.ReadAmplification))
	counter("write_stalls_total", "Times that writes had to wait for compactions.", float64(s.WriteStalls))
	counter("wal_written_bytes_total", "Bytes written to the write-ahead log.", float64(s.WALBytesWritten))
	counter("written_bytes_total", "Logical bytes written.", float64(s.BytesIn))
	counter("compacted_bytes_total", "Bytes written by compactions.", float64(s.BytesCompacted))
	counter("flushed_bytes_total", "Bytes written by flushes.", float64(s.BytesFlushed))
	gauge("open_snapshots", "Open snapshots.", float64(s.OpenSnapshots))
	gauge("oldest_snapshot_seconds", "Age of the oldest open snapshot.", float64(s.OldestSnapshotSecs))
	gauge("open_iterators", "Open iterators.", float64(s.OpenIterators))
	gauge("tombstones", "Deletion marks in the tables.", float64(s.TombstoneCount))
	counter("background_errors_total", "Failed flushes and compactions.", float64(s.BackgroundErrors))
}
