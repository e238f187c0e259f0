package cluster

import (
	"cmp"
	"slices"

	"github.com/lianadb/liana/kv/catalog"
)

// The catalog says on which nodes the replicas of a shard are wanted, the
// configuration of its Raft group says where they are (RULES F4). Reconciling is to
// compare the two and to make the one next change; it begins from what is seen, so it
// goes on after any crash of any node, and making a change twice does no harm.

// raftMember is a member of a shard's group, as its leader tells.
type raftMember struct {
	replica, node string
	voter         bool
	lag           uint64 // entries that the leader has and it has not
	failed        bool   // it has stopped on its node
	empty         bool   // it has applied nothing yet, so a small lag may still be a large snapshot
}

// caughtUp reports whether m, a learner, can be promoted.
func (m raftMember) caughtUp() bool { return m.lag <= maxPromotionLag && !m.failed && !m.empty }

// canLead reports whether m can be given the leadership.
func (m raftMember) canLead() bool { return m.voter && !m.failed && m.lag <= maxTransferLag }

// raftGroup is a shard as its leader shows it.
type raftGroup struct {
	id      uint32
	leader  string // node; "": none is known
	term    uint64
	members []raftMember
}

// change is what to do next about a shard.
type change struct {
	kind    changeKind
	shard   uint32
	node    string // whose replica it is about
	replica string
	second  string       // for promote: another learner to promote immediately afterward
	edit    catalog.Edit // where nothing is to be changed but the map
}

type changeKind uint8

const (
	changeNone           changeKind = iota
	changeWait                      // a replica is catching up
	changeAddLearner                // make a replica on node, and add it as a learner
	changePromote                   // make the learner a voter
	changeTransferLeader            // give the leadership to replica
	changeRemove                    // remove the replica from the group
	changeBlocked                   // a change is wanted, and would cost the quorum
)

// maxPromotionLag is how many entries a learner may be behind when it becomes a voter.
const maxPromotionLag = 1000

// maxTransferLag is how many entries a voter may be behind when it is given the leadership: the shard
// takes no writes until it has them.
const maxTransferLag = 100

// nextChange returns the one next change of a shard towards the nodes where replicas are
// wanted. alive tells of each node whether it answers.
func nextChange(s raftGroup, want []string, alive func(node string) bool) change {
	if s.leader == "" {
		return change{kind: changeNone, shard: s.id}
	}
	if c, ok := s.addMissing(want, alive); ok {
		return c
	}
	return s.removeSurplus(want, alive)
}

// addMissing brings a wanted node without a voter one step on: the one that has a
// learner already before any other. A single voter that grows to three or more waits
// until two learners have caught up, because two voters tolerate no failure.
func (s raftGroup) addMissing(want []string, alive func(string) bool) (change, bool) {
	missing, waiting := "", false
	needsPair := s.voters() == 1 && len(want) >= 3
	partner := "" // a learner that has caught up and waits for a second one
	for _, node := range want {
		m, ok := s.memberOn(node)
		switch {
		case ok && m.voter:
		case !alive(node):
			waiting = true // its turn comes when it is back, or it is replaced
		case ok && m.caughtUp() && needsPair && partner == "":
			partner, waiting = m.replica, true
		case ok && m.caughtUp():
			return change{kind: changePromote, shard: s.id, node: node, replica: m.replica, second: partner}, true
		case ok:
			return change{kind: changeWait, shard: s.id, node: node, replica: m.replica}, true
		case missing == "":
			missing = node
		}
	}
	if missing != "" {
		return change{kind: changeAddLearner, shard: s.id, node: missing}, true
	}
	return change{kind: changeWait, shard: s.id}, waiting
}

func (s raftGroup) voters() int {
	n := 0
	for _, m := range s.members {
		if m.voter {
			n++
		}
	}
	return n
}

// removeSurplus takes a member off a node where none is wanted: those first whose
// nodes do not answer, the leader last.
func (s raftGroup) removeSurplus(want []string, alive func(string) bool) change {
	var surplus []raftMember
	for _, m := range s.members {
		if !slices.Contains(want, m.node) || s.isSuperseded(m) {
			surplus = append(surplus, m)
		}
	}
	if len(surplus) == 0 {
		return change{kind: changeNone, shard: s.id}
	}
	slices.SortStableFunc(surplus, func(a, b raftMember) int {
		return cmp.Compare(s.removalRank(a, alive), s.removalRank(b, alive))
	})
	m := surplus[0]
	if m.node == s.leader {
		fallback := change{kind: changeBlocked, shard: s.id, node: m.node, replica: m.replica}
		for _, to := range s.members {
			switch {
			case to.node == s.leader || !slices.Contains(want, to.node) || !alive(to.node):
			case to.canLead():
				return change{kind: changeTransferLeader, shard: s.id, node: to.node, replica: to.replica}
			case to.voter && !to.failed:
				fallback = change{kind: changeWait, shard: s.id, node: to.node, replica: to.replica}
			}
		}
		return fallback
	}
	if m.voter && !s.hasQuorumWithout(m.replica, alive) {
		return change{kind: changeBlocked, shard: s.id, node: m.node, replica: m.replica}
	}
	return change{kind: changeRemove, shard: s.id, node: m.node, replica: m.replica}
}

func (s raftGroup) removalRank(m raftMember, alive func(string) bool) int {
	switch {
	case !m.voter:
		return 0
	case !alive(m.node) || m.failed:
		return 1
	case m.node != s.leader:
		return 2
	}
	return 3
}

// memberOn returns the member of a node: the voter where it has an outdated learner too.
func (s raftGroup) memberOn(node string) (found raftMember, ok bool) {
	for _, m := range s.members {
		if m.node == node && (!ok || m.voter) {
			found, ok = m, true
		}
	}
	return found, ok
}

// isLearner reports whether a replica is known to have no vote.
func (s raftGroup) isLearner(replica string) bool {
	return slices.ContainsFunc(s.members, func(m raftMember) bool { return m.replica == replica && !m.voter })
}

// isSuperseded reports whether m is a learner beside a voter on its node.
func (s raftGroup) isSuperseded(m raftMember) bool {
	v, _ := s.memberOn(m.node)
	return v.replica != m.replica
}

// hasQuorumWithout reports whether the voters that answer are a majority of the group
// without one of them.
func (s raftGroup) hasQuorumWithout(replica string, alive func(string) bool) bool {
	voters, available := 0, 0
	for _, m := range s.members {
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
