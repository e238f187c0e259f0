package cluster

import (
	"cmp"
	"slices"

	"github.com/lianadb/liana/server/catalog"
)

// raftMember is a voter or learner of a Raft group.
type raftMember struct {
	replica, node string
	voter         bool
	lag           uint64 // applied entries behind the leader
	failed        bool
	empty         bool // has applied nothing yet, so it may need a large snapshot even if lag is small

	catchUpFailed bool // see shard.Shard.CatchUpFailed
}

// caughtUp reports whether m, a learner, can be promoted.
func (m raftMember) caughtUp() bool { return m.lag <= maxPromotionLag && !m.failed && !m.empty }

// canLead reports whether m can be given the leadership.
func (m raftMember) canLead() bool { return m.voter && !m.failed && m.lag <= maxTransferLag }

// raftGroup is the Raft configuration of a shard as reported by its leader.
type raftGroup struct {
	id      uint32
	leader  string // node ID, or empty if unknown
	term    uint64
	applied uint64 // the leader's applied index
	members []raftMember
}

// change is one step toward placing a shard's replicas on the desired nodes.
type change struct {
	kind    changeKind
	shard   uint32
	node    string
	replica string
	second  string       // for changePromote: another learner to promote immediately afterward
	edit    catalog.Edit // for changeNone: the edit that updates the map
}

type changeKind uint8

const (
	changeNone           changeKind = iota
	changeWait                      // wait for a replica to catch up
	changeAddLearner                // create a replica on node and add it as a learner
	changeAddReadReplica            // the same, for a learner that is not meant to be promoted
	changePromote                   // make the learner a voter
	changeTransferLeader            // make replica the leader
	changeDemote                    // make the voter a read replica
	changeRemove                    // remove the replica from the group
	changeBlocked                   // the next change would lose quorum
)

// changeFor returns a change that concerns the member m.
func (g raftGroup) changeFor(m raftMember, kind changeKind) change {
	return change{kind: kind, shard: g.id, node: m.node, replica: m.replica}
}

// maxPromotionLag is how many entries a learner may be behind when it becomes a voter.
const maxPromotionLag = 1000

// maxTransferLag is how many entries the target of a leadership transfer may be behind. The shard
// accepts no writes until the target has caught up.
const maxTransferLag = 100

// nextChange returns the next step toward having voters on exactly the nodes listed in want. It adds
// voters before it removes any, and never returns a step that would cost the group its quorum. move is
// the shard's move in progress, or nil.
func nextChange(s raftGroup, want []string, move *catalog.Move, alive func(node string) bool) change {
	if s.leader == "" {
		return change{kind: changeNone, shard: s.id}
	}

	// Adding comes first, so that the shard keeps its old voter until the new one can take its place.
	c, isMissing := s.addMissing(want, alive)
	if !isMissing {
		return s.removeSurplus(want, move, alive)
	}

	isUnwantedLearner := func(m raftMember) bool { return !m.voter && !slices.Contains(want, m.node) }
	if c.kind == changeWait && slices.ContainsFunc(s.members, isUnwantedLearner) {
		return s.removeSurplus(want, move, alive) // A dropped read replica must free its disk even during a long move.
	}
	return c
}

// addMissing returns the next step toward adding a voter on a desired node that lacks one. It
// prefers a node that already has a learner. If a group grows from one voter to three or more, no
// learner is promoted until two have caught up, because a group of two voters tolerates no failure.
func (g raftGroup) addMissing(want []string, alive func(string) bool) (change, bool) {
	missing := ""
	waiting := false
	needsPair := g.voters() == 1 && len(want) >= 3
	partner := "" // a learner that has caught up and waits for a second one

	for _, node := range want {
		m, ok := g.memberOn(node)
		switch {
		case ok && m.voter:
		case !alive(node):
			waiting = true // Wait until the node returns or is replaced.
		case ok && m.caughtUp() && needsPair && partner == "":
			partner = m.replica
			waiting = true
		case ok && m.caughtUp():
			return change{kind: changePromote, shard: g.id, node: node, replica: m.replica, second: partner}, true
		case ok:
			return g.changeFor(m, changeWait), true
		case missing == "":
			missing = node
		}
	}

	if missing != "" {
		return change{kind: changeAddLearner, shard: g.id, node: missing}, true
	}
	return change{kind: changeWait, shard: g.id}, waiting
}

func (g raftGroup) voters() int {
	n := 0
	for _, m := range g.members {
		if m.voter {
			n++
		}
	}
	return n
}

// removeSurplus returns the next step toward removing unwanted members. Learners go first, then
// unavailable voters, and the leader last. A voter that move turns into a read replica is demoted instead.
func (g raftGroup) removeSurplus(want []string, move *catalog.Move, alive func(string) bool) change {
	var surplus []raftMember
	for _, m := range g.members {
		if !slices.Contains(want, m.node) || g.isSuperseded(m) {
			surplus = append(surplus, m)
		}
	}
	if len(surplus) == 0 {
		return change{kind: changeNone, shard: g.id}
	}

	m := slices.MinFunc(surplus, func(a, b raftMember) int {
		return cmp.Compare(g.removalRank(a, alive), g.removalRank(b, alive))
	})

	// A leader that removed itself would leave the shard without one until an election. After a transfer, a later round
	// removes it as a follower.
	if m.node == g.leader {
		fallback := g.changeFor(m, changeBlocked)
		for _, to := range g.members {
			switch {
			case to.node == g.leader || !slices.Contains(want, to.node) || !alive(to.node):
			case to.canLead():
				return g.changeFor(to, changeTransferLeader)
			case to.voter && !to.failed:
				fallback = g.changeFor(to, changeWait)
			}
		}
		return fallback
	}

	if m.voter && !g.hasQuorumWithout(m.replica, alive) {
		return g.changeFor(m, changeBlocked)
	}

	if m.voter && move.Demotes(m.node) {
		return g.changeFor(m, changeDemote)
	}
	return g.changeFor(m, changeRemove)
}

func (g raftGroup) removalRank(m raftMember, alive func(string) bool) int {
	switch {
	case !m.voter:
		return 0
	case !alive(m.node) || m.failed:
		return 1
	case m.node != g.leader:
		return 2
	}
	return 3
}

// memberOn returns the member on a node. If the node has several, it prefers a voter.
func (g raftGroup) memberOn(node string) (found raftMember, ok bool) {
	for _, m := range g.members {
		if m.node == node && (!ok || m.voter) {
			found = m
			ok = true
		}
	}
	return found, ok
}

// lacksVoter reports whether replica is known not to vote, because it is a learner or not a member.
func (g raftGroup) lacksVoter(replica string) bool {
	isVoter := func(m raftMember) bool { return m.replica == replica && m.voter }
	return len(g.members) > 0 && !slices.ContainsFunc(g.members, isVoter)
}

// isSuperseded reports whether m's node has several members of the group and memberOn selects one
// other than m.
func (g raftGroup) isSuperseded(m raftMember) bool {
	v, _ := g.memberOn(m.node)
	return v.replica != m.replica
}

// hasQuorumWithout reports whether a majority of voters would be available after removing replica.
func (g raftGroup) hasQuorumWithout(replica string, alive func(string) bool) bool {
	voters := 0
	available := 0
	for _, m := range g.members {
		if !m.voter || m.replica == replica {
			continue
		}
		voters++
		if alive(m.node) && !m.failed {
			available++
		}
	}
	return voters > 0 && available > voters/2
}

// desiredNodes returns the nodes that will have a voter once the shard's current move finishes.
func desiredNodes(s *catalog.Shard) []string {
	var out []string
	for _, r := range s.Replicas {
		if s.Moving != nil && r.Node == s.Moving.From {
			continue
		}
		out = append(out, r.Node)
	}
	if s.Moving != nil && s.Moving.To != "" && !slices.Contains(out, s.Moving.To) {
		out = append(out, s.Moving.To)
	}
	if s.Moving != nil && s.Moving.Next != "" {
		out = append(out, s.Moving.Next)
	}
	return out
}

func (c change) String() string {
	switch c.kind {
	case changeNone:
		return catalog.EditName(c.edit)
	case changeAddLearner:
		return "add a learner on " + c.node
	case changeAddReadReplica:
		return "add a read replica on " + c.node
	case changePromote:
		if c.second != "" {
			return "promote " + c.replica + " and " + c.second
		}
		return "promote " + c.replica
	case changeTransferLeader:
		return "transfer leadership to " + c.replica
	case changeDemote:
		return "demote " + c.replica
	case changeRemove:
		return "remove " + c.replica
	case changeBlocked:
		return "cannot remove " + c.replica
	}
	return "wait"
}
