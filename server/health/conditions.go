package health

// Condition is a kind of problem. Its value appears in the API and in metrics.
type Condition string

// The conditions. `make references` generates docs/reference/health.md from their comments, which tell an operator
// what a condition means, whether it makes a node unready, and what to do.
const (
	// EpochConflict means that nodes of this cluster were recovered separately, and both sides accept writes.
	//
	// Stop the nodes of one side. See docs/recovery.md.
	EpochConflict Condition = "epoch_conflict"

	// IncompatiblePeer means that a node refuses another one, because their builds of Liana cannot understand each
	// other. Each of them counts the other as unreachable.
	//
	// Stop the node that the message names, and start it with the same build as the others. See docs/CHANGELOG.md
	// for the upgrades that need a stop of all nodes.
	IncompatiblePeer Condition = "incompatible_peer"

	// PrimaryUnreachable means that a node of a standby region reaches no voter, so its writes fail. The node stays
	// ready if its region has a copy of every shard, because it still serves the reads that accept older data.
	//
	// Repair the link. Promote the standby only if the primary region is lost. See docs/regions.md.
	PrimaryUnreachable Condition = "primary_unreachable"

	// NoQuorum means that a shard or the catalog has no reachable leader or majority. This is normal during an
	// election.
	//
	// A node with a voter of such a data shard is not ready. During a failover, however, it stays ready for up to
	// 10 s if it reaches a majority of the shard's voters. A node without voters stays ready as long as it reaches
	// a data shard that has a quorum.
	//
	// Restart the failed nodes. See docs/troubleshooting.md#a-node-is-down, or docs/recovery.md if most of them
	// have lost their data.
	NoQuorum Condition = "no_quorum"

	// Bootstrapping means that a new cluster is waiting for its replicas or for its restore. Its nodes are not
	// ready.
	//
	// Start the remaining nodes, or run `liana restore` again if it has failed.
	Bootstrapping Condition = "bootstrapping"

	// OutboxStuck means that a shard has delivered none of its pending changes to another shard for 10 s, so
	// inverse edges and derived counters are stale. The node is not ready, unless the cause is that the destination
	// has no leader.
	//
	// Restart the failed nodes of the destination shard. If that shard is rejecting the changes, report a bug.
	OutboxStuck Condition = "outbox_stuck"

	// ReplicaFailed means that a voter has stopped or is corrupt. The node is not ready, unless the replica keeps
	// running because its shard needs it for a quorum.
	//
	// The message and the node's log give the cause. See docs/troubleshooting.md#a-shard-has-stopped.
	ReplicaFailed Condition = "replica_failed"

	// DiskLow means that the free space of a node with voters is below `disk.reserve_bytes`. The node gives up its
	// leaderships, but it still stores writes as a follower, and exits if the disk fills up. A shard rejects writes
	// with `DISK_FULL` if too few of its replicas have space to form a quorum.
	//
	// Enlarge the disk, delete data or drain the node. Never delete files in the data directory. See
	// docs/troubleshooting.md#a-disk-is-full.
	DiskLow Condition = "disk_low"

	// SinkResumeRequired means that a shard has stopped publishing to its sink after a trimmed change log, a bulk
	// load or a restore.
	//
	// Run `liana sink status`, and then `liana sink resume`. See docs/changes.md#publish-to-kafka-or-redis.
	SinkResumeRequired Condition = "sink_resume_required"

	// SinkStopped means that a shard's sink has not advanced for 10 s, or only some storage nodes have a sink
	// configured.
	//
	// Fix the error that `liana sink status` reports before the change log is trimmed. Publishing then continues by
	// itself.
	SinkStopped Condition = "sink_stopped"

	// LogTimeAhead means that a shard's log is more than a minute ahead of the clocks, so expiry is paused.
	//
	// Correct the clocks if they are wrong, and run `liana cluster reset-clock`. See
	// docs/troubleshooting.md#a-clock-is-wrong.
	LogTimeAhead Condition = "log_time_ahead"

	// Unconfirmed means that the node has no recent report on the cluster, usually because it is starting or
	// stopping.
	//
	// If the condition lasts, read the node's log.
	Unconfirmed Condition = "unconfirmed"

	// NodeUnreachable means that another node does not respond on its peer port.
	//
	// Restart or remove it. A node that is only a gateway is removed automatically. See
	// docs/troubleshooting.md#a-node-is-down.
	NodeUnreachable Condition = "node_unreachable"

	// LinkBroken means that a node cannot connect to the peer port of another running node, and uses an indirect
	// path. The message names the path, and the node's log has the error.
	//
	//   - "using connections that it opens": one direction is blocked. If all nodes name the same node, check its
	//     inbound firewall rules and its `peer_addr`. If one node names all others, check its outbound rules and
	//     its DNS.
	//   - "relaying through node": neither node can connect to the other. Check the routes and firewalls between
	//     them.
	//
	// Repair the link before you restart or remove a relay, because it may be the only path. The nodes return to
	// the direct link a few seconds after it works again. A backup, export or check that runs during a change of
	// path may fail, and must then be repeated.
	LinkBroken Condition = "link_broken"

	// UnderReplicated means that a shard has fewer available voters than the replication factor.
	//
	// Restart or add nodes. See docs/troubleshooting.md#a-node-is-down and docs/troubleshooting.md#a-disk-is-lost.
	UnderReplicated Condition = "under_replicated"

	// NeedsRepair means that a promotion or a log recovery has cut the shards at different moments, or that a
	// damaged list is being refilled. Counts may be wrong, and vertex jobs do not end.
	//
	// The repair runs by itself, usually for seconds. `liana cluster status` shows what it is waiting for. See
	// docs/recovery.md.
	NeedsRepair Condition = "needs_repair"

	// EdgeMismatch means that a write contradicted the stored edges, for example because a like had an inverse edge
	// but no forward edge. The replica has merged the edge, but counts and derived counters may be wrong.
	//
	// Run `liana check --repair`, and then empty the cache if you use Redis. Report a bug unless a disk has failed.
	// See docs/troubleshooting.md#a-check-finds-a-difference.
	EdgeMismatch Condition = "edge_mismatch"

	// DiskSlow means that the node's disk is slow or stalled. A disk is slow if, in four seconds of the last minute,
	// its writes took 1 s, or 20 ms more than three times as long as those of another voter. The node then transfers
	// its leaderships to voters with faster disks. The condition ends within a minute of the disk's recovery.
	//
	// If a write stalls for 5 s, the node leaves all its leaderships to the other voters. It resumes by itself when
	// the write returns.
	//
	// Fix the disk. See docs/troubleshooting.md#a-disk-is-slow.
	DiskSlow Condition = "disk_slow"

	// ApplySlow means that a replica has been applying one log entry for 30 s. The node tries to transfer the
	// leadership of that shard.
	//
	// If only one node reports it, check whether that node lacks CPU time, is swapping, or has reads that hang. If
	// all replicas report the same entry, let it finish, because a restart applies it again. If it never does, see
	// docs/troubleshooting.md#a-shard-has-stopped.
	ApplySlow Condition = "apply_slow"

	// ClockOffset means that the node's clock is more than a second from the cluster time. The node keeps serving
	// with the cluster time, and its leaderships move to other nodes.
	//
	// Correct the clock. See docs/troubleshooting.md#a-clock-is-wrong.
	ClockOffset Condition = "clock_offset"

	// NonVoterFailed means that a read replica or another replica that does not vote has stopped or is corrupt.
	//
	// The cluster rebuilds it. Read the node's log for the cause.
	NonVoterFailed Condition = "non_voter_failed"

	// NonVoterDiskLow means that the free space of a node that has no voter of a data shard is below
	// `disk.reserve_bytes`. No write is rejected.
	//
	// Free some space before the node is needed. See docs/troubleshooting.md#a-disk-is-full.
	NonVoterDiskLow Condition = "non_voter_disk_low"

	// StandbyNotReady means that a standby region could not take over. It lacks a working copy of a shard or of the
	// catalog, is low on disk space, or has mostly wrong clocks. This is normal while it copies the data.
	//
	// Otherwise fix the cause that the message gives. See docs/regions.md.
	StandbyNotReady Condition = "standby_not_ready"

	// StandbyLagging means that a promotion of a standby region could lose more than 10 s of writes, or an unknown
	// amount.
	//
	// Check the link to the region, and the disks and CPUs of its nodes.
	StandbyLagging Condition = "standby_lagging"

	// StandbyNodeProblem means that a standby node has a problem that would make a node of the primary region
	// unhealthy.
	//
	// The message ends with that condition, whose remedy applies.
	StandbyNodeProblem Condition = "standby_node_problem"

	// SinkLagging means that a shard's sink is more than a minute behind. This is normal during a large snapshot.
	//
	// Otherwise check the throughput of the destination.
	SinkLagging Condition = "sink_lagging"

	// ExpiryLagging means that a shard is more than a minute behind in deleting expired edges, so reads still
	// return them. A leader spends at most half of its time on them, and pauses while it has a backlog for another
	// shard.
	//
	// Look for an unavailable shard, or for millions of edges with the same expiry time. If
	// `liana_shard_expiry_lag_seconds` keeps growing under a steady load, split the shard or add nodes. See
	// docs/scale.md.
	ExpiryLagging Condition = "expiry_lagging"

	// ChangeLogFilling means that the changes that the backup archive or the sink lacks have used half of their
	// budget. When the budget is used up, the shard deletes them.
	//
	// Repair the backup service or the sink's destination. To gain time, free disk space, or raise
	// `storage.change_log_unread_bytes` and `storage.change_log_age`.
	ChangeLogFilling Condition = "change_log_filling"

	// BackupFailing means that the last minute cannot be restored, or a task of the backup service has failed.
	// This is normal until its first backup is complete, and after a gap.
	//
	// Otherwise check that `liana backup run` is running, and read its log. See docs/backup.md.
	BackupFailing Condition = "backup_failing"

	// CertificateExpiring means that a certificate of the node has expired, or has less than 14 days and less than
	// a fifth of its lifetime left.
	//
	// Renew it. If you already have, the node's log says why it kept the old one. See docs/security.md.
	CertificateExpiring Condition = "certificate_expiring"

	// LimitExhausted means that an API key has used up its share of a limit, or the limit rejected a request
	// in the last 5 s. The message names the largest holders.
	//
	// Fix or revoke a client that holds too much, or raise the setting. See docs/reference/settings.md#limits.
	LimitExhausted Condition = "limit_exhausted"

	// ReadsSlow means that the median latency of the node's reads exceeded 0.5 s in the last 10 s. The node lacks
	// CPU time, or its caches are empty, as they are after a bulk load or a restore.
	//
	// Reduce the reads to a tenth, and add more while the cluster stays healthy. Do not restart the node, because
	// that empties its caches again. If the caches are full, add nodes. See
	// docs/troubleshooting.md#the-cluster-is-overloaded.
	ReadsSlow Condition = "reads_slow"

	// NotServing means that the node is starting or stopping, or one of its voters is catching up, has no
	// leader or waits for a stalled disk. The node is not ready, except during a failover.
	//
	// Wait for it to catch up. If the condition lasts, read the node's log.
	NotServing Condition = "not_serving"

	// BulkLoad means that a bulk load is blocking writes to an edge type. This is normal while the import runs.
	//
	// If it was interrupted, run the same import command again, or run `liana import abort`. See docs/migration.md.
	BulkLoad Condition = "bulk_load"
)

// Conditions returns all conditions, the most severe first.
func Conditions() []Condition {
	return []Condition{
		EpochConflict, IncompatiblePeer, PrimaryUnreachable,
		NoQuorum, Bootstrapping, OutboxStuck, ReplicaFailed, DiskLow, SinkResumeRequired, SinkStopped, LogTimeAhead,
		Unconfirmed, NodeUnreachable, LinkBroken, UnderReplicated, NeedsRepair, EdgeMismatch, DiskSlow, ApplySlow,
		ClockOffset, NonVoterFailed, NonVoterDiskLow, StandbyNotReady, StandbyLagging, StandbyNodeProblem,
		SinkLagging, ExpiryLagging, ChangeLogFilling, BackupFailing, CertificateExpiring, LimitExhausted, ReadsSlow,
		NotServing, BulkLoad,
	}
}

// State returns the health state that the condition implies. It returns Unknown for an unrecognized
// condition, such as one reported by a node that runs a newer version.
func (c Condition) State() State {
	switch c {
	case EpochConflict, IncompatiblePeer, PrimaryUnreachable,
		NoQuorum, Bootstrapping, OutboxStuck, ReplicaFailed, DiskLow, SinkResumeRequired, SinkStopped, LogTimeAhead:
		return Unhealthy
	case NodeUnreachable, LinkBroken, UnderReplicated, NeedsRepair, EdgeMismatch, DiskSlow, ApplySlow,
		ClockOffset, NonVoterFailed, NonVoterDiskLow, StandbyNotReady, StandbyLagging, StandbyNodeProblem,
		SinkLagging, ExpiryLagging, ChangeLogFilling, BackupFailing, CertificateExpiring, LimitExhausted, ReadsSlow,
		NotServing, BulkLoad:
		return Degraded
	}
	return Unknown
}
