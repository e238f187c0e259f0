package health

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/clock"
)

// Node holds what a node knows about itself without contacting others.
type Node struct {
	ID string
	// NotServing, if non-nil, says why the node does not serve, for example because it is starting.
	NotServing error
	// Bootstrapping is non-nil while a new cluster rejects writes, because its shards do not have enough
	// Raft voters yet or because it awaits a restore.
	Bootstrapping error
	// DiskLow is true while the free disk space is below the reserve.
	DiskLow  bool
	DiskFree uint64 // bytes
	Replicas []graph.ReplicaHealth
	// ClockProblem is the result of clock.Clock.Problem.
	ClockProblem string
	// ExpiringCertificate, if not empty, describes a certificate whose renewal is overdue.
	ExpiringCertificate string
	// HasSink is true if the node is configured to publish changes.
	HasSink bool
	Sinks   []Sink
	// BrokenLinks lists the nodes that this node cannot dial but still reaches in another way.
	BrokenLinks []BrokenLink
	// ExhaustedLimits describes each shared limit that rejects requests, and who holds it.
	ExhaustedLimits []string
	// MedianReadLatency describes the recent reads of clients. It is 0 if there were few.
	MedianReadLatency time.Duration
	// EpochConflict, if not empty, describes a separate recovery of the cluster whose nodes are running too.
	EpochConflict string
	// IncompatiblePeers describes each node that this one refuses because it cannot understand it.
	IncompatiblePeers []string
}

// BrokenLink describes a node whose peer port cannot be dialed.
type BrokenLink struct {
	Node, Addr string
	// Relay is the ID of the node that forwards the traffic. It is empty if Node opens the connections.
	Relay string
}

// String describes the link and its workaround. It abbreviates node IDs.
func (l BrokenLink) String() string {
	workaround := "using connections that it opens"
	if l.Relay != "" {
		workaround = fmt.Sprintf("relaying through node %.8s", l.Relay)
	}
	return fmt.Sprintf("cannot connect to node %.8s at %s; %s", l.Node, l.Addr, workaround)
}

// maxMessageBytes limits Problem.Message, so that a report on thousands of shards fits in a gRPC message.
const maxMessageBytes = 400

// maxExpiryLag is long enough that a burst of expiries is not a problem.
const maxExpiryLag = time.Minute

// maxMedianReadLatency is far above the latency of reads from a disk, so only reads that queue exceed it.
const maxMedianReadLatency = 500 * time.Millisecond

// maxHoldUsage is low enough to leave the operator time to act, even while the budget shrinks.
const maxHoldUsage = 0.5

// Problems returns the problems of the node.
func (n Node) Problems() []Problem {
	var out []Problem
	add := func(c Condition, shard *uint32, blocksReadiness bool, cause any) {
		out = append(out, Problem{
			Condition:       c,
			Node:            n.ID,
			Shard:           shard,
			Message:         formatMessage(shard, cause),
			blocksReadiness: blocksReadiness,
		})
	}

	slowDisk := ""
	explained := false
	for _, r := range n.Replicas {
		switch {
		case r.Failed && r.NonVoter:
			add(NonVoterFailed, &r.Shard, false, r.NotServing)
			continue
		case r.Failed:
			add(ReplicaFailed, &r.Shard, !r.KeptForQuorum, r.NotServing) // All nodes may have the same damage.
		case r.NotServing != nil:
			add(NotServing, &r.Shard, true, r.NotServing)
			out[len(out)-1].lostLeader = r.LostLeader
		}
		explained = explained || r.NotServing != nil

		if r.Stuck != nil {
			// This replica cannot deliver its queued changes to another shard. If the cause is that the
			// destination has no leader, keep this node ready. Every node has the same problem in that
			// case, and removing them all from the load balancer would cause a total outage.
			add(OutboxStuck, &r.Shard, !r.Stuck.NoLeader, r.Stuck)
		}
		if r.Mismatches > 0 && !r.NeedsRepair { // Mismatches are expected after a recovery.
			add(EdgeMismatch, &r.Shard, false, fmt.Sprintf("%d changes did not match the stored edges, "+
				"so counts may be wrong; run `liana check --repair`", r.Mismatches))
		}
		if r.ExhaustedJobShare != "" {
			add(LimitExhausted, &r.Shard, false, "requests are rejected at a limit: "+r.ExhaustedJobShare)
		}
		reportDelays(r, func(c Condition, cause string) { add(c, &r.Shard, false, cause) })
		if r.SlowDisk != "" {
			slowDisk = r.SlowDisk
		}
	}

	if n.NotServing != nil && !explained {
		add(NotServing, nil, true, n.NotServing)
		out[len(out)-1].lacksTime = errors.Is(n.NotServing, clock.ErrUnconfirmed)
	}
	if n.Bootstrapping != nil {
		add(Bootstrapping, nil, true, n.Bootstrapping)
	}
	if i := slices.IndexFunc(n.Replicas, func(r graph.ReplicaHealth) bool { return r.BulkLoad != "" }); i >= 0 {
		add(BulkLoad, nil, false,
			n.Replicas[i].BulkLoad+"; if the import was interrupted, run it again or run `liana import abort`")
	}

	if slowDisk != "" {
		add(DiskSlow, nil, false, slowDisk)
	}
	if n.ClockProblem != "" {
		add(ClockOffset, nil, false, n.ClockProblem)
	}
	if n.DiskLow {
		c, message := n.lowDiskProblem()
		add(c, nil, false, message)
	}

	if n.ExpiringCertificate != "" {
		add(CertificateExpiring, nil, false, n.ExpiringCertificate)
	}
	if n.EpochConflict != "" {
		add(EpochConflict, nil, false, n.EpochConflict)
	}
	for _, refusal := range n.IncompatiblePeers {
		add(IncompatiblePeer, nil, false, refusal+"; stop that node, and start it with the build of this one")
	}
	for _, l := range n.BrokenLinks {
		add(LinkBroken, nil, false, l)
	}
	for _, usage := range n.ExhaustedLimits {
		add(LimitExhausted, nil, false, "requests are rejected at a limit: "+usage)
	}

	if n.MedianReadLatency > maxMedianReadLatency {
		// The node stays ready. Only reads fill its caches, and after a bulk load all nodes have empty ones.
		add(ReadsSlow, nil, false, fmt.Sprintf("half of the recent reads took more than %v; "+
			"reduce the traffic until the caches have filled, or add nodes",
			n.MedianReadLatency.Round(100*time.Millisecond)))
	}

	for _, s := range n.Sinks {
		if c, message := s.problem(); c != "" {
			add(c, &s.Shard, false, message)
		}
	}
	return out
}

// lowDiskProblem describes the effect of low disk space. Only a leader rejects writes, and only a voter can lead.
func (n Node) lowDiskProblem() (c Condition, message string) {
	message = fmt.Sprintf("only %d bytes are free (see disk.reserve_bytes)", n.DiskFree)
	if slices.ContainsFunc(n.Replicas, func(r graph.ReplicaHealth) bool { return !r.NonVoter }) {
		return DiskLow, message + ", so any shard that this node has to lead rejects writes"
	}
	return NonVoterDiskLow, message + "; writes continue, because this node has no voter of a data shard"
}

// reportDelays calls add for each kind of work that is late on a replica. None of them affects readiness.
func reportDelays(r graph.ReplicaHealth, add func(c Condition, cause string)) {
	if r.ExpiryLag > maxExpiryLag {
		add(ExpiryLagging, fmt.Sprintf("expired edges are deleted %v late", r.ExpiryLag.Round(time.Second)))
	}
	if r.HoldUsage >= maxHoldUsage {
		add(ChangeLogFilling, fmt.Sprintf("changes that the archive or the sink lacks have used "+
			"%.0f%% of their space or time in the change log", 100*min(r.HoldUsage, 1)))
	}
	if r.SlowApply != "" {
		add(ApplySlow, r.SlowApply)
	}
	if r.LogAhead > 0 {
		add(LogTimeAhead, fmt.Sprintf("the log is %v ahead of the cluster time, so expiry is "+
			"paused; correct the clocks and run `liana cluster reset-clock`", r.LogAhead.Round(time.Second)))
	}
}

// formatMessage returns Problem.Message for a cause. shard may be nil.
func formatMessage(shard *uint32, cause any) string {
	message, _, _ := strings.Cut(fmt.Sprint(cause), "\n") // A stack trace may follow.
	message = strings.ToValidUTF8(message[:min(len(message), maxMessageBytes)], "")
	if shard == nil {
		return message
	}
	prefix := fmt.Sprintf("shard %d: ", *shard)
	return prefix + strings.TrimPrefix(message, prefix)
}
