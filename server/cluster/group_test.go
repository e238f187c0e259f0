package cluster

import (
	"fmt"
	"math/rand"
	"slices"
	"testing"

	"github.com/lianadb/liana/server/catalog"
)

func voter(node string) raftMember { return raftMember{replica: node + "-1", node: node, voter: true} }

func learner(node string) raftMember { return raftMember{replica: node + "-1", node: node} }

func TestNextChange(t *testing.T) {
	all := func(string) bool { return true }
	without := func(dead ...string) func(string) bool {
		return func(n string) bool { return !slices.Contains(dead, n) }
	}
	behind := raftMember{replica: "c-1", node: "c", lag: maxPromotionLag + 1}
	failed := func(m raftMember) raftMember {
		m.failed = true
		return m
	}
	lagging := func(m raftMember) raftMember {
		m.lag = maxTransferLag + 1
		return m
	}
	caughtUp := raftMember{replica: "c-1", node: "c", lag: maxPromotionLag}
	for _, c := range []struct {
		name    string
		leader  string
		members []raftMember
		want    []string
		alive   func(string) bool
		kind    changeKind
		node    string
	}{
		{"already converged", "a", []raftMember{voter("a")}, []string{"a"}, all, changeNone, ""},
		{"no leader", "", []raftMember{voter("a")}, []string{"a", "b"}, all, changeNone, ""},
		{"grow", "a", []raftMember{voter("a")}, []string{"a", "b"}, all, changeAddLearner, "b"},
		{"catching up", "a", []raftMember{voter("a"), behind}, []string{"a", "c"}, all, changeWait, "c"},
		{"caught up", "a", []raftMember{voter("a"), caughtUp}, []string{"a", "c"}, all, changePromote, "c"},
		{"desired node is down", "a", []raftMember{voter("a")}, []string{"a", "b"}, without("b"), changeWait, ""},
		{
			"a down node does not block others", "a", []raftMember{voter("a")}, []string{"a", "b", "c"},
			without("b"), changeAddLearner, "c",
		},
		{
			"one to three: the second learner before any promotion", "a", []raftMember{voter("a"), caughtUp},
			[]string{"a", "c", "b"}, all, changeAddLearner, "b",
		},
		{
			"one to three: the second learner is behind", "a", []raftMember{voter("a"), learner("b"), behind},
			[]string{"a", "b", "c"}, all, changeWait, "c",
		},
		{
			"one to three: the second learner awaits its snapshot", "a",
			[]raftMember{voter("a"), learner("b"), {node: "c", empty: true}}, []string{"a", "b", "c"}, all,
			changeWait, "c",
		},
		{
			"one to three: the second learner is down", "a", []raftMember{voter("a"), learner("b"), caughtUp},
			[]string{"a", "b", "c"}, without("c"), changeWait, "",
		},
		{
			"one to three: both have caught up", "a", []raftMember{voter("a"), learner("b"), caughtUp},
			[]string{"a", "b", "c"}, all, changePromote, "c",
		},
		{
			"one to three: interrupted between promotions", "a", []raftMember{voter("a"), voter("b"), caughtUp},
			[]string{"a", "b", "c"}, all, changePromote, "c",
		},
		{
			"move adds first", "a", []raftMember{voter("a"), voter("b"), voter("c")}, []string{"b", "c", "d"},
			all, changeAddLearner, "d",
		},
		{
			"move then removes", "b", []raftMember{voter("a"), voter("b"), voter("c"), voter("d")},
			[]string{"b", "c", "d"}, all, changeRemove, "a",
		},
		{
			"leadership is transferred before removal", "a",
			[]raftMember{voter("a"), voter("b"), voter("c"), voter("d")}, []string{"b", "c", "d"}, all,
			changeTransferLeader, "b",
		},
		{
			"transfer skips an unreachable voter", "a", []raftMember{voter("a"), voter("b"), voter("c"), voter("d")},
			[]string{"b", "c", "d"}, without("b"), changeTransferLeader, "c",
		},
		{
			"transfer skips a lagging voter", "a",
			[]raftMember{voter("a"), lagging(voter("b")), voter("c"), voter("d")}, []string{"b", "c", "d"},
			all, changeTransferLeader, "c",
		},
		{
			"transfer waits for the only candidate", "a", []raftMember{voter("a"), lagging(voter("b"))},
			[]string{"b"}, all, changeWait, "b",
		},
		{
			"dead voters are removed first", "a", []raftMember{voter("a"), voter("b"), voter("c"), voter("d")},
			[]string{"c", "d"}, without("b"), changeRemove, "b",
		},
		{
			"removal keeps quorum", "b", []raftMember{voter("a"), voter("b"), voter("c")}, []string{"b", "c"},
			without("c"), changeBlocked, "a",
		},
		{
			"failed learner is not promoted", "a", []raftMember{voter("a"), failed(caughtUp)}, []string{"a", "c"},
			all, changeWait, "c",
		},
		{
			"transfer skips a failed voter", "a", []raftMember{voter("a"), failed(voter("b")), voter("c"), voter("d")},
			[]string{"b", "c", "d"}, all, changeTransferLeader, "c",
		},
		{
			"failed voters are removed first", "a",
			[]raftMember{voter("a"), voter("b"), failed(voter("c")), voter("d")}, []string{"a", "d"}, all,
			changeRemove, "c",
		},
		{
			"failed voters do not count toward quorum", "b", []raftMember{voter("a"), voter("b"), failed(voter("c"))},
			[]string{"b", "c"}, all, changeBlocked, "a",
		},
		{"unwanted learner is removed", "a", []raftMember{voter("a"), behind}, []string{"a"}, all, changeRemove, "c"},
		{
			"superseded learner is removed", "a",
			[]raftMember{voter("a"), voter("c"), {replica: "c-0", node: "c", lag: 9}}, []string{"a", "c"},
			all, changeRemove, "c",
		},
	} {
		got := nextChange(raftGroup{id: 7, leader: c.leader, members: c.members}, c.want, nil, c.alive)
		if got.kind != c.kind || got.node != c.node || got.shard != 7 {
			t.Errorf("%s: %+v, want kind %d on %q", c.name, got, c.kind, c.node)
		}
	}
}

func TestNextChangeDemotesTheSourceOfAMove(t *testing.T) {
	group := raftGroup{leader: "b", members: []raftMember{voter("a"), voter("b")}}
	alive := func(string) bool { return true }

	for demote, want := range map[bool]changeKind{true: changeDemote, false: changeRemove} {
		got := nextChange(group, []string{"b"}, &catalog.Move{From: "a", To: "b", Demote: demote}, alive)
		if got.kind != want || got.node != "a" {
			t.Errorf("Demote is %t: got %+v, want kind %d on a", demote, got, want)
		}
	}
}

// With random placements and node outages, a group must converge, keep quorum and add only one
// learner at a time.
func TestChangesConvergeAndKeepQuorum(t *testing.T) {
	for seed := range int64(300) {
		rng := rand.New(rand.NewSource(seed))
		nodes := []string{"a", "b", "c", "d", "e", "f"}
		pick := func() []string {
			rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
			return slices.Clone(nodes[:3])
		}
		s := raftGroup{id: 1}
		for _, n := range pick() {
			s.members = append(s.members, voter(n))
		}
		s.leader = s.members[0].node
		want := pick()
		dead := map[string]bool{}
		alive := func(n string) bool { return !dead[n] }
		for step := 0; ; step++ {
			if step > 200 {
				t.Fatalf("seed %d: %v did not converge to %v; next change: %+v",
					seed, s.members, want, nextChange(s, want, nil, alive))
			}
			if step < 20 && rng.Intn(4) == 0 {
				clear(dead)
				n := nodes[rng.Intn(len(nodes))]
				dead[n] = n != s.leader
			} else if step >= 20 {
				clear(dead)
			}
			c := nextChange(s, want, nil, alive)
			if c.kind == changeNone {
				break
			}
			s.apply(t, c, alive, seed)
		}
		got := []string{}
		for _, m := range s.members {
			got = append(got, m.node)
		}
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Fatalf("seed %d: %v, want %v", seed, got, want)
		}
	}
}

// apply simulates a change.
func (g *raftGroup) apply(t *testing.T, c change, alive func(string) bool, seed int64) {
	t.Helper()
	at := slices.IndexFunc(g.members, func(m raftMember) bool { return m.replica == c.replica })
	switch c.kind {
	case changeAddLearner:
		for _, m := range g.members {
			if !m.voter && alive(m.node) {
				t.Fatalf("seed %d: a second learner was added to %+v", seed, g.members)
			}
		}
		g.members = append(g.members, raftMember{
			replica: fmt.Sprintf("%s-%d", c.node, len(g.members)), node: c.node, lag: 3000,
		})
	case changeWait:
		for i := range g.members {
			if alive(g.members[i].node) {
				g.members[i].lag /= 2
			}
		}
	case changePromote:
		g.members[at].voter = true
	case changeTransferLeader:
		g.leader = c.node
	case changeRemove:
		if g.members[at].voter && !g.hasQuorumWithout(c.replica, alive) {
			t.Fatalf("seed %d: removing %s leaves no quorum: %+v", seed, c.replica, g.members)
		}
		g.members = slices.Delete(g.members, at, at+1)
	}
}
