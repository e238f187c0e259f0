// Package health decides whether a cluster is healthy and whether a node is ready. The CLI, the readiness
// probes, the metrics and the console all use the same Report. The package performs no I/O.
//
// Every node polls all the others, because relying on a leader would leave no report when quorum is
// lost. A Raft voter counts as available only if it responded to a poll. Without a recent poll, the
// state is at best Unknown. Probes use the last poll and never wait for the network.
//
// A node can be ready while the cluster is unhealthy. Some conditions, such as low disk space, can
// affect all nodes at once while reads still work. They must not affect readiness, or the load
// balancer would remove every node. For the same reason, a node stays ready during a failover as long
// as it reaches a majority of the shard's voters. A standby region stays ready without the primary one, even
// if it cannot confirm the time, because it still serves the reads that accept older data.
//
// Seen from the primary region, a standby makes the cluster at worst Degraded.
//
// A new Condition needs an alert in deploy/monitoring/alerts.yml.
package health

import (
	"cmp"
	"errors"
	"slices"

	"github.com/lianadb/liana/graph"
)

// State summarizes a set of problems. A larger value is worse.
type State int

// The states, from best to worst.
const (
	Healthy   State = iota // Every node responded, and there is no problem.
	Degraded               // Requests succeed, but redundancy or capacity is reduced.
	Unknown                // Health could not be confirmed.
	Unhealthy              // Requests fail, or acknowledged changes are not delivered.
)

// States returns all states.
func States() []State { return []State{Healthy, Degraded, Unknown, Unhealthy} }

// String returns the name used in the API and in metrics.
func (s State) String() string { return [...]string{"healthy", "degraded", "unknown", "unhealthy"}[s] }

// Problem is one occurrence of a condition.
type Problem struct {
	Condition Condition
	Node      string  // empty if the problem is not specific to a node
	Shard     *uint32 // nil if the problem is not specific to a data shard
	Message   string  // one line that names the shard but not the node

	blocksReadiness bool
	lostLeader      bool // see graph.ReplicaHealth.LostLeader
	lacksTime       bool // the node has not confirmed the cluster time
}

// Report is the health of a cluster as seen by one node.
type Report struct {
	// Problems are sorted by severity, the worst first.
	Problems []Problem
	// NotReady is nil if load balancers should send requests to the node.
	NotReady error
	// NotCaughtUp is Cluster.NotCaughtUp, or an error if there is no recent poll. A rollout must not stop
	// the next node until both NotReady and NotCaughtUp are nil.
	NotCaughtUp error
	Standbys    []Standby
	// IsStandbyNode is true if the local node is one of Cluster.StandbyNodes.
	IsStandbyNode    bool
	ReadReplicaSpace ReadReplicaSpace

	self    string
	backups Backups
	checks  *Checks // nil if there is no recent poll
}

// Evaluate builds a Report from the local node's state and the results of polling the cluster.
// cluster is nil if there is no recent poll, in which case the report is never Healthy.
func Evaluate(self Node, cluster *Cluster) Report {
	r := Report{Problems: self.Problems(), NotCaughtUp: errors.New(noRecentPoll), self: self.ID}
	if cluster != nil {
		r.NotCaughtUp = cluster.NotCaughtUp
		r.backups = cluster.Backups
		r.checks = &cluster.Checks
		r.Standbys = cluster.Standbys
		r.ReadReplicaSpace = cluster.ReadReplicaSpace
		r.IsStandbyNode = cluster.StandbyNodes[self.ID]
	}

	// Readiness is decided before the problems of other nodes are added, because those must not affect it.
	r.NotReady = notReady(self, r.Problems, cluster)

	r.Problems = append(r.Problems, cluster.problems()...)
	r.Problems = withoutSymptoms(r.Problems)
	r.Problems = cluster.withStandbyProblems(self.ID, r.Problems)
	sortBySeverity(r.Problems)
	return r
}

// notReady returns the reason why load balancers should avoid the node, or nil. problems are the node's own.
// cluster is nil if there is no recent poll.
func notReady(self Node, problems []Problem, cluster *Cluster) error {
	// A standby region that is cut off from the primary one still serves the reads that accept older data.
	servesAlone := cluster.unavailable() && cluster.HasStandbyCopies

	for _, p := range problems {
		switch {
		case p.lacksTime && servesAlone:
			// Those reads need no confirmed time.
		case p.lostLeader && cluster.reachesMajority(*p.Shard):
			// The shard can elect a leader. All of its replicas have this problem until then, so a load balancer
			// would remove them all.
		case p.blocksReadiness:
			return errors.New(p.Message)
		}
	}

	// A voter reports a lost quorum as a problem of its own. Gateways and non-voters do not, so the poll decides
	// for them.
	hasVoter := slices.ContainsFunc(self.Replicas, func(r graph.ReplicaHealth) bool { return !r.NonVoter })
	if !hasVoter && !servesAlone && cluster.reachesNoMajority() {
		return errors.New("no shard has a quorum that this node can reach")
	}
	return nil
}

// sortBySeverity orders problems by their condition, the worst first, and then by their node.
func sortBySeverity(problems []Problem) {
	order := Conditions()
	slices.SortStableFunc(problems, func(a, b Problem) int {
		byCondition := cmp.Compare(slices.Index(order, a.Condition), slices.Index(order, b.Condition))
		return cmp.Or(byCondition, cmp.Compare(a.Node, b.Node))
	})
}

// withoutSymptoms removes the NotServing problems of shards that have lost quorum, because the
// NoQuorum problem already reports the cause.
func withoutSymptoms(problems []Problem) []Problem {
	lost := map[uint32]bool{}
	for _, p := range problems {
		if p.Condition == NoQuorum && p.Shard != nil {
			lost[*p.Shard] = true
		}
	}
	return slices.DeleteFunc(problems, func(p Problem) bool {
		return p.Condition == NotServing && p.Shard != nil && lost[*p.Shard]
	})
}

// State returns the state of the whole cluster.
func (r Report) State() State { return r.worst(func(Problem) bool { return true }) }

// NodeState returns the health of one node. It considers the node's own problems and those of the
// data shards that have a replica on it.
func (r Report) NodeState(id string, shards map[uint32]bool) State {
	return r.worst(func(p Problem) bool {
		ofHostedShard := p.Node == "" && p.Shard != nil && shards[*p.Shard]
		return p.Node == id || ofHostedShard
	})
}

// ShardState returns the state of one data shard.
func (r Report) ShardState(id uint32) State {
	return r.worst(func(p Problem) bool { return p.Shard != nil && *p.Shard == id })
}

// worst returns the worst state among the matching problems and the cluster-wide problems
// (Unconfirmed and Bootstrapping).
func (r Report) worst(matches func(Problem) bool) State {
	state := Healthy
	for _, p := range r.Problems {
		if p.Condition == Unconfirmed || p.Condition == Bootstrapping || matches(p) {
			state = max(state, p.Condition.State())
		}
	}
	return state
}

// Count returns the number of problems with condition c that the local node observed itself. It
// omits problems reported by other nodes, so that an alert such as low disk space fires only for
// the affected node. A standby node counts no problems of the primary region, because it cannot tell them
// from a broken link.
func (r Report) Count(c Condition) int {
	if r.IsStandbyNode && (c == NoQuorum || c == UnderReplicated || c == BackupFailing) {
		return 0
	}

	n := 0
	for _, p := range r.Problems {
		if p.Condition == c && (p.Node == "" || p.Node == r.self || c == NodeUnreachable) {
			n++
		}
	}
	return n
}
