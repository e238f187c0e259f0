# Prometheus alerting rules. They assume that every node is a target of the job "liana". Adjust the
# thresholds to your service level objectives. docs/reference/health.md explains how to respond to
# each health condition, and docs/reference/metrics.md describes the metrics.
groups:
  - name: liana
    rules:
      # A node that waits for a cluster counts as down, because it cannot authenticate a scrape.
      - alert: LianaDown
        expr: 'up{job="liana"} == 0 unless on (job, instance) last_over_time(liana_standby_node[7d]) == 1'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Node {{ $labels.instance }} is down.'
          description: 'If /readyz says that the node waits for a cluster, it has no data: start its peers, or restore a backup. Otherwise restart it. If it stays down longer than cluster.dead_after, its replicas are rebuilt on spare nodes, if there are any.'
      # A pod that is pending or deleted is not a target, so LianaDown cannot fire for it. The second
      # clause finds a Kubernetes Service, such as that of the gateways, that has lost all its pods.
      - alert: LianaTargetsAbsent
        expr: 'absent(up{job="liana"}) or (group by (job, namespace, service) (last_over_time(up{job="liana",service!=""}[1d])) unless group by (job, namespace, service) (up{job="liana"}))'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Prometheus finds no nodes{{ with $labels.service }} of the Service {{ . }}{{ end }}.'
          description: 'Look for pending or deleted pods, and check the service discovery of Prometheus.'
      - alert: LianaNodeMissing
        expr: 'max by (job) (liana_health_problems{condition="node_unreachable"}) > 0 and on (job) liana_health_problems{condition="under_replicated"} > 0 unless on (job) ALERTS{alertname="LianaDown"}'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'A node with voters does not respond, although no target of Prometheus is down.'
          description: 'Run liana status to find the node. Look for a pending pod, or for a node that is cut off.'
      - alert: LianaNoNodeReady
        expr: 'max by (job) (liana_ready) == 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'No node is ready.'
          description: '/readyz gives the reason. If a restore is unfinished, run it again.'
      - alert: LianaNoQuorum
        expr: 'max by (job) (liana_health_problems{condition="no_quorum"}) > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} Raft groups have no quorum and reject requests.'
          description: 'Restart the unreachable nodes. Run liana status for details, and see docs/reference/health.md#no_quorum.'
      - alert: LianaBootstrapping
        expr: 'max by (job) (liana_health_problems{condition="bootstrapping"}) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The new cluster rejects writes until its shards have their voters.'
          description: 'Start the remaining nodes.'
      - alert: LianaOutboxStuck
        expr: 'liana_health_problems{condition="outbox_stuck"} > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'An outbox on {{ $labels.instance }} is stuck: inverse edges and derived counters are out of date.'
          description: 'Run liana status for details, and see docs/reference/health.md#outbox_stuck.'
      - alert: LianaReplicaFailed
        expr: 'liana_health_problems{condition="replica_failed"} > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'A replica on {{ $labels.instance }} has failed.'
          description: 'Run liana status for details, and see docs/reference/health.md#replica_failed.'
      - alert: LianaDiskLow
        expr: 'liana_health_problems{condition="disk_low"} > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Free disk space on {{ $labels.instance }} is below the reserve.'
          description: 'Free some space, or add a node and rebalance.'
      - alert: LianaSinkStopped
        expr: 'liana_health_problems{condition="sink_stopped"} > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} cannot publish changes to Kafka or Redis.'
          description: 'Run liana sink status, and fix the error before the change log is trimmed.'
      - alert: LianaSinkResumeRequired
        expr: 'liana_health_problems{condition="sink_resume_required"} > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} stopped publishing changes after a trimmed change log, a bulk load or a restore.'
          description: 'Run liana sink status, and then liana sink resume.'
      - alert: LianaSinkLagging
        expr: 'liana_health_problems{condition="sink_lagging"} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The changes that {{ $labels.instance }} publishes are more than a minute behind.'
          description: 'Run liana sink status. This is expected while a large snapshot is published.'
      - alert: LianaExpiryLagging
        expr: 'liana_health_problems{condition="expiry_lagging"} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} deletes expired edges more than a minute late, so reads still return them.'
          description: 'See liana_shard_expiry_lag_seconds. Look for a burst of expiries or an unavailable shard.'
      - alert: LianaChangeLogFilling
        expr: 'liana_health_problems{condition="change_log_filling"} > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'A shard on {{ $labels.instance }} will soon delete changes that the archive or the sink lacks.'
          description: 'Repair the backup service or the destination of the sink. See liana_change_log_unread_ratio.'
      - alert: LianaEdgeMismatch
        expr: 'liana_health_problems{condition="edge_mismatch"} > 0'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'A write contradicted the edges on {{ $labels.instance }}, so counts may be wrong.'
          description: 'Run liana check --repair.'
      - alert: LianaClockOffset
        expr: 'liana_health_problems{condition="clock_offset"} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The clock of {{ $labels.instance }} is more than a second from the cluster time.'
          description: 'See liana_clock_offset_seconds, and check the time synchronization of the machine.'
      - alert: LianaLogTimeAhead
        expr: 'liana_health_problems{condition="log_time_ahead"} > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'A shard on {{ $labels.instance }} has a log time that is ahead of the clocks, so expiry is paused.'
          description: 'Correct the clocks, and run liana cluster reset-clock.'
      - alert: LianaEpochConflict
        expr: 'liana_health_problems{condition="epoch_conflict"} > 0'
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has met nodes of its cluster that were recovered separately.'
          description: 'Both sides accept writes. Stop the nodes of one side. See docs/recovery.md.'
      - alert: LianaIncompatiblePeer
        expr: 'liana_health_problems{condition="incompatible_peer"} > 0'
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} refuses a node whose build of Liana it cannot understand.'
          description: 'Run liana status, and start the node that it names with the same build as the others.'
      - alert: LianaHealthUnknown
        expr: 'liana_health_problems{condition="unconfirmed"} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot confirm the health of the cluster.'
          description: 'Read the log of the node.'
      - alert: LianaNodeUnreachable
        expr: 'max by (job) (liana_health_problems{condition="node_unreachable"}) > 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} nodes do not respond on their peer port.'
          description: 'Run liana status for details, and see docs/reference/health.md#node_unreachable.'
      - alert: LianaLinkBroken
        expr: 'liana_health_problems{condition="link_broken"} > 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot connect to {{ $value }} nodes and uses indirect paths.'
          description: 'Run liana status to list the links. Check the firewalls and routes between those nodes.'
      - alert: LianaLimitExhausted
        expr: 'liana_health_problems{condition="limit_exhausted"} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} rejects requests because a client has used up its share of a limit.'
          description: 'Run liana status to see the limit and the API keys that hold it.'
      - alert: LianaReadsSlow
        expr: 'liana_health_problems{condition="reads_slow"} > 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Half of the reads of {{ $labels.instance }} take more than 0.5 s.'
          description: 'Its caches are empty, or it lacks CPU time. Reduce the traffic or add nodes. Do not restart it.'
      - alert: LianaUnderReplicated
        expr: 'max by (job) (liana_health_problems{condition="under_replicated"}) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} Raft groups have fewer voters than configured.'
          description: 'Run liana status for details, and see docs/reference/health.md#under_replicated.'
      - alert: LianaNonVoterFailed
        expr: 'liana_health_problems{condition="non_voter_failed"} > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'A read replica on {{ $labels.instance }} has failed.'
          description: 'Run liana status for details, and see docs/reference/health.md#non_voter_failed.'
      - alert: LianaNonVoterDiskLow
        expr: 'liana_health_problems{condition="non_voter_disk_low"} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Free disk space on {{ $labels.instance }} is below the reserve.'
          description: 'Writes continue, because the node has no voters. Free some space.'
      - alert: LianaReadReplicaSpaceLow
        expr: 'max by (job) (liana_read_replica_space_low_nodes) > 0'
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} nodes will drop their read replicas if their disks keep filling.'
          description: 'Their reads will then need several times the CPU. Enlarge the disks. See docs/troubleshooting.md#read-replicas-do-not-fit.'
      - alert: LianaReadReplicaSpaceExhausted
        expr: 'max by (job) (liana_read_replica_space_exhausted_nodes) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} nodes lack the disk space for read replicas.'
          description: 'Their reads need several times the CPU. Enlarge the disks. See docs/troubleshooting.md#read-replicas-do-not-fit.'
      - alert: LianaPrimaryUnreachable
        expr: 'max by (job) (liana_health_problems{condition="primary_unreachable"}) > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'A standby region cannot reach the primary one, so its writes fail.'
          description: 'Find out whether the link or the primary region is down. Promote the standby only if the region is lost.'
      - alert: LianaStandbyNotReady
        expr: 'max by (job) (liana_health_problems{condition="standby_not_ready"}) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'A standby region could not take over.'
          description: 'Run liana status for the cause. This is expected while a new standby copies the data.'
      - alert: LianaStandbyLagging
        expr: 'max by (job) (liana_health_problems{condition="standby_lagging"}) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'A failover to a standby region could lose more than 10 s of writes.'
          description: 'See liana_standby_lag_seconds. Check the link to the region, and the disks and CPUs of its nodes.'
      - alert: LianaStandbyNodeProblem
        expr: 'max by (job) (liana_health_problems{condition="standby_node_problem"}) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'A standby node has a problem that would be severe after a failover.'
          description: 'Run liana status for details, and see docs/reference/health.md#standby_node_problem.'
      - alert: LianaDiskSlow
        expr: 'liana_health_problems{condition="disk_slow"} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The disk of {{ $labels.instance }} is slow or stalled.'
          description: 'Run liana status for details, and see docs/reference/health.md#disk_slow.'
      - alert: LianaApplySlow
        expr: 'liana_health_problems{condition="apply_slow"} > 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has been applying one log entry for more than 30 s.'
          description: 'Run liana status for details, and see docs/reference/health.md#apply_slow.'
      - alert: LianaNotServing
        expr: 'liana_health_problems{condition="not_serving"} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has replicas that do not serve.'
          description: 'Run liana status for details, and see docs/reference/health.md#not_serving.'
      - alert: LianaBulkLoadUnfinished
        expr: 'max by (job) (liana_health_problems{condition="bulk_load"}) > 0'
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'A bulk load has blocked writes to an edge type for more than an hour.'
          description: 'If the import was interrupted, run it again or run liana import abort.'
      - alert: LianaDiskFillingUp
        expr: 'predict_linear(liana_disk_free_bytes[6h], 86400) < 0'
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'The disk of {{ $labels.instance }} is predicted to be full within 24 hours.'
          description: 'Add a node and rebalance.'
      - alert: LianaHighErrorRate
        expr: 'sum(rate(liana_grpc_calls_total{code=~"Unknown|DeadlineExceeded|ResourceExhausted|Internal|Unavailable|DataLoss"}[5m])) / sum(rate(liana_grpc_calls_total[5m])) > 0.01'
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanizePercentage }} of calls are failing.'
          description: 'Open /console/ on the node to find the failing methods, and check the node logs.'
      - alert: LianaSlowCommits
        expr: 'histogram_quantile(0.99, sum by (shard, le) (rate(liana_shard_commit_seconds_bucket[5m]))) > 0.5'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The p99 commit latency of shard {{ $labels.shard }} is {{ $value | humanizeDuration }}.'
          description: 'Unless liana status names a slow disk, check the disks and the network of all nodes that hold the shard.'
      - alert: LianaOutboxBacklog
        expr: 'liana_shard_outbox_pending > 100000'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Shard {{ $labels.shard }} has {{ $value }} undelivered changes in its outbox.'
          description: 'Inverse edges and derived counters are delayed. Look for slow or unavailable shards.'
      - alert: LianaPanic
        expr: 'increase(liana_grpc_panics_total[10m]) + increase(liana_resp_panics_total[10m]) > 0'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'A request handler on {{ $labels.instance }} panicked.'
          description: 'This is a bug. Please report it with the stack trace from the log.'
      - alert: LianaEngineErrors
        expr: 'increase(liana_store_background_errors_total[10m]) > 0 unless on (job, instance) liana_standby_node == 1'
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'A flush or compaction on {{ $labels.instance }} failed.'
          description: 'Check the disk and the log of the node.'
      - alert: LianaWriteStalls
        expr: 'increase(liana_store_write_stalls_total[10m]) > 5'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Writes on {{ $labels.instance }} are stalled by compactions.'
          description: 'The disk is too slow for the load: add a node and rebalance.'
      - alert: LianaScrubFaults
        expr: 'max by (job) (liana_scrub_faults) > 0'
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'The last scrub found {{ $value }} faults that it could not repair.'
          description: 'Run liana check --cluster to list the faults.'
      - alert: LianaScrubOverdue
        expr: 'time() - max by (job) (liana_scrub_last_success_timestamp_seconds) > 3 * max by (job) (liana_scrub_interval_seconds > 0) unless max by (job) (liana_scrub_running_seconds) > 600'
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: 'No consistency check of the cluster has succeeded for three scrub intervals.'
          description: 'liana cluster status shows what the scrub is waiting for. A clean liana check --repair also ends this alert.'
      - alert: LianaRepairUnfinished
        expr: 'max by (job) (liana_health_problems{condition="needs_repair"}) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Shards have needed a repair for 10 minutes, so counts may be wrong and vertex jobs wait.'
          description: 'liana status shows the step of the repair, and liana cluster status what it is waiting for.'
      - alert: LianaBackupTooOld
        expr: 'time() - max by (job) (liana_backup_last_success_timestamp_seconds) > 25 * 3600'
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'The cluster has no successful backup from the last 25 hours.'
          description: 'Check the log of liana backup run. This alert also fires if the cluster has never been backed up.'
      - alert: LianaBackupFailing
        expr: 'max by (job) (liana_health_problems{condition="backup_failing"}) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The last minute cannot be restored, or a task of the backup service has failed.'
          description: 'Run liana status for the cause, and check the log of liana backup run.'
      - alert: LianaCertificateExpiring
        expr: 'liana_health_problems{condition="certificate_expiring"} > 0 unless on (job, instance) liana_certificate_expiry_timestamp_seconds <= time()'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'A certificate on {{ $labels.instance }} expires within 14 days. Run liana status for the file.'
          description: 'Renew it as security.md describes. If you already have, the log says why the node kept the old one.'
      - alert: LianaCertificateExpired
        expr: 'liana_certificate_expiry_timestamp_seconds <= time()'
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'A certificate from {{ $labels.file }} on {{ $labels.instance }} has expired.'
          description: 'New connections that depend on it fail. Renew it as security.md describes.'
      - alert: LianaCacheMismatch
        expr: 'increase(liana_cache_audit_mismatches_total[10m]) > 0'
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'A cached entry differed from storage.'
          description: 'The node has discarded the entry, and its log names the vertex. Unless somebody has changed Redis by hand, report a bug.'
      - alert: LianaCacheDiverged
        expr: 'liana_cache_diverged > 0'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} bypasses its cache, because the cluster has lost changes that it has read.'
          description: 'The cluster has probably returned to a disk snapshot. Follow recovery.md, and restart this node.'
      - alert: LianaCacheLag
        expr: 'liana_cache_lag_seconds > 60'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Cache updates from {{ $labels.instance }} are not reaching Redis.'
          description: 'Reads remain correct, but the load on storage increases. Check Redis.'
      - alert: LianaRedisCircuitOpen
        expr: 'liana_cache_breakers_open > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is bypassing an unresponsive Redis server.'
          description: 'Reads remain correct, but the load on storage increases. Check Redis.'
