# Rules for Prometheus; each node is a target of the job "liana". The thresholds are a
# beginning: adapt them to what your users notice.
groups:
  - name: liana
    rules:
      - alert: LianaDown
        expr: 'up{job="liana"} == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Node {{ $labels.instance }} does not answer.'
          description: 'Its replicas are made anew on other nodes after cluster.dead_after. operations.md: A node that fails.'
      - alert: LianaNoQuorum
        expr: 'max by (job) (liana_health_problems{condition="no_quorum"}) > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} Raft groups have no quorum and reject requests.'
          description: 'Run liana status for details. operations.md: A node that fails.'
      - alert: LianaBootstrapping
        expr: 'max by (job) (liana_health_problems{condition="bootstrapping"}) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The new cluster rejects writes until its shards have their voters.'
          description: 'Start the remaining nodes. operations.md: Start.'
      - alert: LianaOutboxStuck
        expr: 'liana_health_problems{condition="outbox_stuck"} > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'An outbox on {{ $labels.instance }} is stuck: inverse edges and derived counters are out of date.'
          description: 'Run liana status for details. operations.md: Health.'
      - alert: LianaReplicaFailed
        expr: 'liana_health_problems{condition="replica_failed"} > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'A replica on {{ $labels.instance }} has failed.'
          description: 'Run liana status for details. operations.md: Data that is damaged.'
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
          summary: '{{ $labels.instance }} does not write changes to its Redis streams.'
          description: 'Run liana status for details. operations.md: Changes in Redis streams.'
      - alert: LianaHealthUnknown
        expr: 'liana_health_problems{condition="unconfirmed"} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot confirm the health of the cluster.'
          description: 'Read the log of the node. operations.md: Health.'
      - alert: LianaNodeUnreachable
        expr: 'max by (job) (liana_health_problems{condition="node_unreachable"}) > 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} nodes do not respond on their peer port.'
          description: 'Run liana status for details. operations.md: A node that fails.'
      - alert: LianaUnderReplicated
        expr: 'max by (job) (liana_health_problems{condition="under_replicated"}) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} Raft groups have fewer voters than configured.'
          description: 'Run liana status for details. operations.md: A node that fails.'
      - alert: LianaDiskSlow
        expr: 'liana_health_problems{condition="disk_slow"} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The disk of {{ $labels.instance }} is slow or stalled.'
          description: 'Run liana status for details. operations.md: A node whose disk is sick.'
      - alert: LianaNotServing
        expr: 'liana_health_problems{condition="not_serving"} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has replicas that do not serve.'
          description: 'Run liana status for details. operations.md: Health.'
      - alert: LianaDiskSoonFull
        expr: 'predict_linear(liana_disk_free_bytes[6h], 86400) < 0'
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'The disk of {{ $labels.instance }} is full within a day, at the rate of the last hours.'
          description: 'Add a node and rebalance.'
      - alert: LianaCallsFail
        expr: 'sum(rate(liana_grpc_calls_total{code=~"Unknown|DeadlineExceeded|ResourceExhausted|Internal|Unavailable|DataLoss"}[5m])) / sum(rate(liana_grpc_calls_total[5m])) > 0.01'
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanizePercentage }} of all calls fail.'
          description: 'The log of the nodes has the reasons; liana top shows the methods.'
      - alert: LianaSlowCommits
        expr: 'histogram_quantile(0.99, sum by (shard, le) (rate(liana_shard_commit_seconds_bucket[5m]))) > 0.5'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Writes to shard {{ $labels.shard }} take {{ $value | humanizeDuration }} to be durable.'
          description: 'Look at the disks of its nodes and at the network between them.'
      - alert: LianaDeliveriesBehind
        expr: 'liana_shard_outbox_pending > 100000'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Shard {{ $labels.shard }} has {{ $value }} changes that other shards have not taken.'
          description: 'Inverse edges and derived counters are late. Look at the shards that lag.'
      - alert: LianaPanic
        expr: 'increase(liana_grpc_panics_total[10m]) + increase(liana_resp_panics_total[10m]) > 0'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'A call on {{ $labels.instance }} ended in a panic.'
          description: 'It is a bug: please report the stack in the log.'
      - alert: LianaEngineErrors
        expr: 'increase(liana_store_background_errors_total[10m]) > 0'
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'A flush or compaction on {{ $labels.instance }} failed.'
          description: 'Look at the disk and at the log.'
      - alert: LianaWriteStalls
        expr: 'increase(liana_store_write_stalls_total[10m]) > 5'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Writes on {{ $labels.instance }} wait for compactions.'
          description: 'The disk is too slow for the load: add a node and rebalance.'
      - alert: LianaFaultsFound
        expr: 'liana_scrub_faults > 0'
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'The check in the background found {{ $value }} faults that it could not put right.'
          description: 'The log of {{ $labels.instance }} has them. operations.md: Checks and repairs.'
      - alert: LianaCacheWrong
        expr: 'increase(liana_cache_audit_mismatches_total[10m]) > 0'
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'A cached entry was not what the storage holds.'
          description: 'The log names it. liana cache drop has the vertex read anew; please report it.'
      - alert: LianaCacheBehind
        expr: 'liana_cache_lag_seconds > 60'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Changes on {{ $labels.instance }} do not come to Redis.'
          description: 'Answers stay right; the storage has more to do. Look at Redis.'
      - alert: LianaRedisLeftAlone
        expr: 'liana_cache_breakers_open > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} leaves a Redis server alone, as it does not answer.'
          description: 'Answers stay right; the storage has more to do. Look at Redis.'
