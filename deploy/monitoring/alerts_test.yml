# Unit tests for alerts.yml. Run them with `promtool test rules deploy/monitoring/alerts_test.yml`.
# Each test starts at Unix time 0.
rule_files: [alerts.yml]
evaluation_interval: 5m
tests:
  - name: the alert fires an hour after the last backup turns 25 hours old, and ends with the next backup
    interval: 5m
    input_series:
      - series: 'liana_backup_last_success_timestamp_seconds{job="liana",instance="a"}'
        values: '0x11 3600x347 108000x24' # backups at 1 h and 30 h
      - series: 'liana_backup_last_success_timestamp_seconds{job="liana",instance="b"}'
        values: '0x384' # a node with an outdated cluster map
    alert_rule_test:
      - {eval_time: 26h50m, alertname: LianaBackupTooOld, exp_alerts: []}
      - eval_time: 27h10m
        alertname: LianaBackupTooOld
        exp_alerts: &tooOld
          - exp_labels: {job: liana, severity: warning}
            exp_annotations:
              summary: 'The cluster has no successful backup from the last 25 hours.'
              description: 'Check the log of liana backup run. This alert also fires if the cluster has never been backed up.'
      - {eval_time: 30h10m, alertname: LianaBackupTooOld, exp_alerts: []}
  - name: the alert fires if the cluster has never been backed up
    interval: 5m
    input_series:
      - series: 'liana_backup_last_success_timestamp_seconds{job="liana",instance="a"}'
        values: '0x330'
    alert_rule_test:
      - {eval_time: 27h, alertname: LianaBackupTooOld, exp_alerts: *tooOld}
  - name: an exhausted limit causes an alert only if it lasts
    interval: 5m
    input_series:
      - series: 'liana_health_problems{job="liana",instance="a",condition="limit_exhausted"}'
        values: '1 0 1 1'
    alert_rule_test:
      - {eval_time: 10m, alertname: LianaLimitExhausted, exp_alerts: []}
      - eval_time: 15m
        alertname: LianaLimitExhausted
        exp_alerts:
          - exp_labels: {job: liana, instance: a, condition: limit_exhausted, severity: warning}
            exp_annotations:
              summary: 'a rejects requests because a client has used up its share of a limit.'
              description: 'Run liana status to see the limit and the API keys that hold it.'
  - name: failing backups cause one alert for the cluster, until they work again
    interval: 5m
    input_series:
      - series: 'liana_health_problems{job="liana",instance="a",condition="backup_failing"}'
        values: '0 1 1 1 0'
      - series: 'liana_health_problems{job="liana",instance="b",condition="backup_failing"}'
        values: '0 1 1 1 0'
    alert_rule_test:
      - {eval_time: 5m, alertname: LianaBackupFailing, exp_alerts: []}
      - eval_time: 15m
        alertname: LianaBackupFailing
        exp_alerts:
          - exp_labels: {job: liana, severity: warning}
            exp_annotations:
              summary: 'The last minute cannot be restored, or a task of the backup service has failed.'
              description: 'Run liana status for the cause, and check the log of liana backup run.'
      - {eval_time: 20m, alertname: LianaBackupFailing, exp_alerts: []}
  - name: a certificate causes a warning before it expires, until it is renewed
    interval: 5m
    input_series:
      - series: 'liana_health_problems{job="liana",instance="a",condition="certificate_expiring"}'
        values: '0x11 1x23 0x12'
      - series: 'liana_certificate_expiry_timestamp_seconds{job="liana",instance="a",file="node.pem"}'
        values: '1213200x35 9000000x12' # expires after 14 days and 1 h, and is renewed at 3 h
    alert_rule_test:
      - {eval_time: 55m, alertname: LianaCertificateExpiring, exp_alerts: []}
      - eval_time: 2h
        alertname: LianaCertificateExpiring
        exp_alerts:
          - exp_labels: {job: liana, instance: a, condition: certificate_expiring, severity: warning}
            exp_annotations:
              summary: 'A certificate on a expires within 14 days. Run liana status for the file.'
              description: 'Renew it as security.md describes. If you already have, the log says why the node kept the old one.'
      - {eval_time: 3h10m, alertname: LianaCertificateExpiring, exp_alerts: []}
  - name: a critical alert replaces the warning when the certificate expires
    interval: 5m
    input_series:
      - series: 'liana_certificate_expiry_timestamp_seconds{job="liana",instance="a",file="node.pem"}'
        values: '3600x24'
      - series: 'liana_health_problems{job="liana",instance="a",condition="certificate_expiring"}'
        values: '1x24'
    alert_rule_test:
      - {eval_time: 55m, alertname: LianaCertificateExpired, exp_alerts: []}
      - {eval_time: 1h5m, alertname: LianaCertificateExpiring, exp_alerts: []}
      - eval_time: 1h5m
        alertname: LianaCertificateExpired
        exp_alerts:
          - exp_labels: {job: liana, instance: a, file: node.pem, severity: critical}
            exp_annotations:
              summary: 'A certificate from node.pem on a has expired.'
              description: 'New connections that depend on it fail. Renew it as security.md describes.'
  - name: a wrong clock causes a warning, and a log that is ahead is critical
    interval: 5m
    input_series:
      - series: 'liana_health_problems{job="liana",instance="a",condition="clock_offset"}'
        values: '0 1 1 1 0'
      - series: 'liana_health_problems{job="liana",instance="a",condition="log_time_ahead"}'
        values: '0 1 1 1 0'
    alert_rule_test:
      - {eval_time: 5m, alertname: LianaClockOffset, exp_alerts: []}
      - eval_time: 15m
        alertname: LianaClockOffset
        exp_alerts:
          - exp_labels: {job: liana, instance: a, condition: clock_offset, severity: warning}
            exp_annotations:
              summary: 'The clock of a is more than a second from the cluster time.'
              description: 'See liana_clock_offset_seconds, and check the time synchronization of the machine.'
      - eval_time: 15m
        alertname: LianaLogTimeAhead
        exp_alerts:
          - exp_labels: {job: liana, instance: a, condition: log_time_ahead, severity: critical}
            exp_annotations:
              summary: 'A shard on a has a log time that is ahead of the clocks, so expiry is paused.'
              description: 'Correct the clocks, and run liana cluster reset-clock.'
      - {eval_time: 20m, alertname: LianaLogTimeAhead, exp_alerts: []}
  - name: separate recoveries of one cluster are critical at once
    interval: 5m
    input_series:
      - series: 'liana_health_problems{job="liana",instance="a",condition="epoch_conflict"}'
        values: '0 1 0'
    alert_rule_test:
      - eval_time: 5m
        alertname: LianaEpochConflict
        exp_alerts:
          - exp_labels: {job: liana, instance: a, condition: epoch_conflict, severity: critical}
            exp_annotations:
              summary: 'a has met nodes of its cluster that were recovered separately.'
              description: 'Both sides accept writes. Stop the nodes of one side. See docs/recovery.md.'
      - {eval_time: 10m, alertname: LianaEpochConflict, exp_alerts: []}
  - name: an incompatible node is critical at once
    interval: 5m
    input_series:
      - series: 'liana_health_problems{job="liana",instance="a",condition="incompatible_peer"}'
        values: '0 1 0'
    alert_rule_test:
      - eval_time: 5m
        alertname: LianaIncompatiblePeer
        exp_alerts:
          - exp_labels: {job: liana, instance: a, condition: incompatible_peer, severity: critical}
            exp_annotations:
              summary: 'a refuses a node whose build of Liana it cannot understand.'
              description: 'Run liana status, and start the node that it names with the same build as the others.'
      - {eval_time: 10m, alertname: LianaIncompatiblePeer, exp_alerts: []}
  - name: unread changes that near their budget are critical
    interval: 5m
    input_series:
      - series: 'liana_health_problems{job="liana",instance="a",condition="change_log_filling"}'
        values: '0 1 1 1 0'
    alert_rule_test:
      - eval_time: 15m
        alertname: LianaChangeLogFilling
        exp_alerts:
          - exp_labels: {job: liana, instance: a, condition: change_log_filling, severity: critical}
            exp_annotations:
              summary: 'A shard on a will soon delete changes that the archive or the sink lacks.'
              description: 'Repair the backup service or the destination of the sink. See liana_change_log_unread_ratio.'
      - {eval_time: 20m, alertname: LianaChangeLogFilling, exp_alerts: []}
  - name: the problems of read replicas are only warnings
    interval: 5m
    input_series:
      - series: 'liana_health_problems{job="liana",instance="a",condition="non_voter_failed"}'
        values: '0 1 1 1'
      - series: 'liana_health_problems{job="liana",instance="a",condition="non_voter_disk_low"}'
        values: '0 1 1 1'
    alert_rule_test:
      - {eval_time: 15m, alertname: LianaDiskLow, exp_alerts: []}
      - eval_time: 15m
        alertname: LianaNonVoterFailed
        exp_alerts:
          - exp_labels: {job: liana, instance: a, condition: non_voter_failed, severity: warning}
            exp_annotations:
              summary: 'A read replica on a has failed.'
              description: 'Run liana status for details, and see docs/reference/health.md#non_voter_failed.'
      - eval_time: 15m
        alertname: LianaNonVoterDiskLow
        exp_alerts:
          - exp_labels: {job: liana, instance: a, condition: non_voter_disk_low, severity: warning}
            exp_annotations:
              summary: 'Free disk space on a is below the reserve.'
              description: 'Writes continue, because the node has no voters. Free some space.'
  - name: filling disks are reported before and after the read replicas are dropped
    interval: 5m
    input_series:
      - series: 'liana_read_replica_space_low_nodes{job="liana",instance="a"}'
        values: '0 2x7 0 0'
      - series: 'liana_read_replica_space_exhausted_nodes{job="liana",instance="a"}'
        values: '0 0x7 2 2'
    alert_rule_test:
      - {eval_time: 30m, alertname: LianaReadReplicaSpaceLow, exp_alerts: []}
      - {eval_time: 40m, alertname: LianaReadReplicaSpaceExhausted, exp_alerts: []}
      - {eval_time: 50m, alertname: LianaReadReplicaSpaceLow, exp_alerts: []}
      - eval_time: 40m
        alertname: LianaReadReplicaSpaceLow
        exp_alerts:
          - exp_labels: {job: liana, severity: warning}
            exp_annotations:
              summary: '2 nodes will drop their read replicas if their disks keep filling.'
              description: 'Their reads will then need several times the CPU. Enlarge the disks. See docs/troubleshooting.md#read-replicas-do-not-fit.'
      - eval_time: 50m
        alertname: LianaReadReplicaSpaceExhausted
        exp_alerts:
          - exp_labels: {job: liana, severity: warning}
            exp_annotations:
              summary: '2 nodes lack the disk space for read replicas.'
              description: 'Their reads need several times the CPU. Enlarge the disks. See docs/troubleshooting.md#read-replicas-do-not-fit.'
  - name: a standby that is down is only a warning
    interval: 5m
    input_series:
      - series: 'up{job="liana",instance="a"}'
        values: '1 0 0 0'
      - series: 'up{job="liana",instance="b"}'
        values: '1 0 0 0'
      - series: 'liana_standby_node{job="liana",instance="a"}'
        values: '0 stale'
      - series: 'liana_standby_node{job="liana",instance="b"}'
        values: '1 stale'
      - series: 'liana_health_problems{job="liana",instance="c",condition="standby_not_ready"}'
        values: '0 1 1 1'
    alert_rule_test:
      - eval_time: 15m
        alertname: LianaDown
        exp_alerts:
          - exp_labels: {job: liana, instance: a, severity: critical}
            exp_annotations:
              summary: 'Node a is down.'
              description: 'If /readyz says that the node waits for a cluster, it has no data: start its peers, or restore a backup. Otherwise restart it. If it stays down longer than cluster.dead_after, its replicas are rebuilt on spare nodes, if there are any.'
      - eval_time: 15m
        alertname: LianaStandbyNotReady
        exp_alerts:
          - exp_labels: {job: liana, severity: warning}
            exp_annotations:
              summary: 'A standby region could not take over.'
              description: 'Run liana status for the cause. This is expected while a new standby copies the data.'
  - name: the loss of all pods is critical, also if there never was one
    alert_rule_test:
      - eval_time: 10m
        alertname: LianaTargetsAbsent
        exp_alerts:
          - exp_labels: {job: liana, severity: critical}
            exp_annotations:
              summary: 'Prometheus finds no nodes.'
              description: &findPods 'Look for pending or deleted pods, and check the service discovery of Prometheus.'
  - name: the loss of all gateways is critical, but their replacement is not
    interval: 5m
    input_series:
      - series: 'up{job="liana",instance="a",namespace="social",service="liana-storage"}'
        values: '1x8'
      - series: 'up{job="liana",instance="old",namespace="social",service="liana"}'
        values: '1 stale'
      - series: 'up{job="liana",instance="new",namespace="social",service="liana"}'
        values: '_ 1 1 1 stale'
    alert_rule_test:
      - {eval_time: 15m, alertname: LianaTargetsAbsent, exp_alerts: []}
      - eval_time: 30m
        alertname: LianaTargetsAbsent
        exp_alerts:
          - exp_labels: {job: liana, namespace: social, service: liana, severity: critical}
            exp_annotations:
              summary: 'Prometheus finds no nodes of the Service liana.'
              description: *findPods
  - name: a pending pod is critical if it has voters, unless LianaDown reports it
    interval: 5m
    input_series:
      - series: 'liana_health_problems{job="liana",instance="a",condition="node_unreachable"}'
        values: '1x9'
      - series: 'liana_health_problems{job="liana",instance="a",condition="under_replicated"}'
        values: '0 0 0 2x6'
      - series: 'up{job="liana",instance="b"}'
        values: '_x6 0 0 0 0'
    alert_rule_test:
      - {eval_time: 10m, alertname: LianaNodeMissing, exp_alerts: []}
      - eval_time: 25m
        alertname: LianaNodeMissing
        exp_alerts:
          - exp_labels: {job: liana, severity: critical}
            exp_annotations:
              summary: 'A node with voters does not respond, although no target of Prometheus is down.'
              description: 'Run liana status to find the node. Look for a pending pod, or for a node that is cut off.'
      - {eval_time: 40m, alertname: LianaNodeMissing, exp_alerts: []}
  - name: it is critical if no node is ready, as after a failed restore
    interval: 5m
    input_series:
      - series: 'liana_ready{job="liana",instance="a"}'
        values: '0x5'
      - series: 'liana_ready{job="liana",instance="b"}'
        values: '1 1 1 0 0 0'
    alert_rule_test:
      - {eval_time: 10m, alertname: LianaNoNodeReady, exp_alerts: []}
      - eval_time: 25m
        alertname: LianaNoNodeReady
        exp_alerts:
          - exp_labels: {job: liana, severity: critical}
            exp_annotations:
              summary: 'No node is ready.'
              description: '/readyz gives the reason. If a restore is unfinished, run it again.'
  - name: a scrub is overdue after three intervals, unless scrubs are disabled or one is working
    interval: 5m
    input_series:
      - series: 'liana_scrub_last_success_timestamp_seconds{job="liana",instance="a"}'
        values: '0x131 39600x12' # a success at 11 h
      - series: 'liana_scrub_interval_seconds{job="liana",instance="a"}'
        values: '3600x144'
      - series: 'liana_scrub_last_success_timestamp_seconds{job="disabled",instance="b"}'
        values: '0x144'
      - series: 'liana_scrub_interval_seconds{job="disabled",instance="b"}'
        values: '0x144'
      - series: 'liana_scrub_running_seconds{job="liana",instance="a"}'
        values: '30x144' # Each attempt fails soon.
      - series: 'liana_scrub_last_success_timestamp_seconds{job="large",instance="c"}'
        values: '0x144'
      - series: 'liana_scrub_interval_seconds{job="large",instance="c"}'
        values: '3600x144'
      - series: 'liana_scrub_running_seconds{job="large",instance="c"}'
        values: '0+300x144'
    alert_rule_test:
      - {eval_time: 8h50m, alertname: LianaScrubOverdue, exp_alerts: []}
      - eval_time: 9h10m
        alertname: LianaScrubOverdue
        exp_alerts:
          - exp_labels: {job: liana, severity: warning}
            exp_annotations:
              summary: 'No consistency check of the cluster has succeeded for three scrub intervals.'
              description: 'liana cluster status shows what the scrub is waiting for. A clean liana check --repair also ends this alert.'
      - {eval_time: 11h10m, alertname: LianaScrubOverdue, exp_alerts: []}
  - name: a long repair causes one alert for the cluster, until it has ended
    interval: 5m
    input_series:
      - series: 'liana_health_problems{job="liana",instance="a",condition="needs_repair"}'
        values: '1x4 0x5'
      - series: 'liana_health_problems{job="liana",instance="b",condition="needs_repair"}'
        values: '1x4 0x5'
    alert_rule_test:
      - {eval_time: 5m, alertname: LianaRepairUnfinished, exp_alerts: []}
      - eval_time: 15m
        alertname: LianaRepairUnfinished
        exp_alerts:
          - exp_labels: {job: liana, severity: warning}
            exp_annotations:
              summary: 'Shards have needed a repair for 10 minutes, so counts may be wrong and vertex jobs wait.'
              description: 'liana status shows the step of the repair, and liana cluster status what it is waiting for.'
      - {eval_time: 30m, alertname: LianaRepairUnfinished, exp_alerts: []}
  - name: a lasting expiry lag causes a warning, until the shard has caught up
    interval: 5m
    input_series:
      - series: 'liana_health_problems{job="liana",instance="a",condition="expiry_lagging"}'
        values: '0 1 1 1 0'
    alert_rule_test:
      - {eval_time: 5m, alertname: LianaExpiryLagging, exp_alerts: []}
      - eval_time: 15m
        alertname: LianaExpiryLagging
        exp_alerts:
          - exp_labels: {job: liana, instance: a, condition: expiry_lagging, severity: warning}
            exp_annotations:
              summary: 'a deletes expired edges more than a minute late, so reads still return them.'
              description: 'See liana_shard_expiry_lag_seconds. Look for a burst of expiries or an unavailable shard.'
      - {eval_time: 20m, alertname: LianaExpiryLagging, exp_alerts: []}
