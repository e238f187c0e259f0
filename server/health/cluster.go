package health

import (
	"fmt"
	"slices"
)

// Cluster holds what a node learned by polling all nodes once.
type Cluster struct {
	// Replication is the configured number of voters per Raft group.
	Replication int
	Groups      []Group
	// Unreachable lists the IDs of the nodes that did not respond.
	Unreachable []string
	// Reported holds the problems that the other nodes reported about themselves.
	Reported []Problem
	// HasSink is true if any node outside StandbyNodes is configured to publish changes. WithoutSink lists
	// the IDs of the storage nodes that are not.
	HasSink     bool
	WithoutSink []string
	// NotCaughtUp is non-nil from the start of the polling node until its replicas have caught up, and the
	// replicas of any node that it replaces have been rebuilt.
	NotCaughtUp error
	// HasStandbyCopies is true if the polling node is in a standby region that runs a copy of every data shard.
	HasStandbyCopies bool
	Backups          Backups
	Checks           Checks
	ReadReplicaSpace ReadReplicaSpace

	Standbys []Standby
	// StandbyNodes is true for the IDs of the nodes that are outside the primary region and have no voter.
	StandbyNodes map[string]bool
}

// ReadReplicaSpace lists the IDs of the nodes whose disks are too small for read replicas. That is not a Condition,
// because it costs only CPU time and must not hold up a split or an upgrade.
type ReadReplicaSpace struct {
	Low       []string // these nodes will drop their read replicas if the data keeps growing
	Exhausted []string // these nodes have dropped them, or cannot get them
}

const noRecentPoll = "this node has no recent view of the cluster"

// Group describes the Raft group of a data shard or of the catalog.
type Group struct {
	Shard     *uint32 // nil for the catalog
	HasLeader bool
	Voters    int
	// Available counts the voters that responded and have not failed.
	Available int
}

// hasQuorum reports whether g has a leader and a live majority. Both checks are needed, because a
// leader that has lost its majority does not step down immediately.
func (g Group) hasQuorum() bool { return g.HasLeader && g.hasMajority() }

func (g Group) hasMajority() bool { return 2*g.Available > g.Voters }

// reachesMajority reports whether most voters of a data shard responded, so that they can elect a leader.
// c may be nil.
func (c *Cluster) reachesMajority(shard uint32) bool {
	return c != nil && slices.ContainsFunc(c.Groups, func(g Group) bool {
		return g.Shard != nil && *g.Shard == shard && g.hasMajority()
	})
}

// reachesNoMajority reports whether all data shards are known to lack the voters for an election. c may be nil.
func (c *Cluster) reachesNoMajority() bool {
	return c != nil && !slices.ContainsFunc(c.Groups, func(g Group) bool { return g.Shard != nil && g.hasMajority() })
}

// unavailable reports whether all data shards are known to lack a quorum. c may be nil.
func (c *Cluster) unavailable() bool {
	return c != nil && !slices.ContainsFunc(c.Groups, func(g Group) bool { return g.Shard != nil && g.hasQuorum() })
}

func (c *Cluster) problems() []Problem {
	if c == nil {
		return []Problem{{Condition: Unconfirmed, Message: noRecentPoll}}
	}

	out := slices.Concat(c.Reported, c.Backups.problems(), c.Checks.problems())
	for _, id := range c.Unreachable {
		out = append(out, Problem{Condition: NodeUnreachable, Node: id, Message: "the node does not respond"})
	}

	if c.HasSink {
		for _, id := range c.WithoutSink {
			const message = "unlike other nodes, this node has no sink configured, " +
				"so it does not publish the shards that it leads"
			out = append(out, Problem{Condition: SinkStopped, Node: id, Message: message})
		}
	}

	for _, g := range c.Groups {
		condition := NoQuorum
		leader := ""
		voters := g.Voters
		switch {
		case !g.HasLeader:
			leader = "no leader, "
		case !g.hasQuorum():
		case g.Available < c.Replication:
			condition = UnderReplicated
			voters = c.Replication
		default:
			continue
		}

		name := "catalog"
		if g.Shard != nil {
			name = fmt.Sprintf("shard %d", *g.Shard)
		}
		message := fmt.Sprintf("%s: %s%d of %d voters available", name, leader, g.Available, voters)
		out = append(out, Problem{Condition: condition, Shard: g.Shard, Message: message})
	}
	return out
}
