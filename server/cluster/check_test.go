package cluster

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/catalog"
	"github.com/lianadb/liana/server/peer"
)

// script is an auditor that answers as a test says, each time the next.
type script struct {
	peer.Checker
	digests []graph.Digest
	looks   []graph.SeenEnds
	asked   int
}

func (s *script) next(n int) int {
	i := min(s.asked, n-1)
	s.asked++
	return i
}

func (s *script) Digest(context.Context, uint32, uint64) (graph.Digest, error) {
	d := s.digests[s.next(len(s.digests))]
	if d.Hash == 0 {
		return d, kv.ErrStopped
	}
	return d, nil
}

func (s *script) LookAtEnds(context.Context, uint32, uint64, []graph.EdgeEnd) (*graph.SeenEnds, error) {
	return &s.looks[s.next(len(s.looks))], nil
}

func scripted(nodes map[string]*script, shards map[uint32][]string) *clusterCheck {
	return &clusterCheck{mp: &catalog.Map{Level: catalog.CurrentLevel}, nodes: shards, leads: map[uint32]string{}, at: func(node string) (peer.Checker, error) { return nodes[node], nil }}
}

// sealer seals shards as a member does.
type sealer struct {
	Shards
	sealed []uint32
}

func (s *sealer) Seal(_ context.Context, id uint32, _ uint64) error {
	s.sealed = append(s.sealed, id)
	return nil
}

// Replicas are compared at the entry that sealed their shard. Those against most are damaged;
// where there is no most, nobody can say which.
func TestReplicasAreComparedAtTheSameEntry(t *testing.T) {
	for name, c := range map[string]struct {
		says            []uint64 // 0: it cannot say
		faults, skipped uint64
		damaged         string
	}{
		"all agree":       {[]uint64{1, 1, 1}, 0, 0, "[]"},
		"one differs":     {[]uint64{1, 2, 1}, 1, 0, "[{3 b}]"},
		"one cannot say":  {[]uint64{1, 0, 1}, 0, 1, "[]"},
		"two of two":      {[]uint64{1, 2}, 2, 0, "[]"},
		"one of two left": {[]uint64{1, 2, 0}, 2, 1, "[]"},
		"all differ":      {[]uint64{1, 2, 3}, 3, 0, "[]"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes, names := map[string]*script{}, []string{"a", "b", "c"}[:len(c.says)]
			for i, hash := range c.says {
				nodes[names[i]] = &script{digests: []graph.Digest{{Applied: 5, Hash: hash}}}
			}
			k := scripted(nodes, map[uint32][]string{3: names})
			s := &sealer{}
			k.m = &Member{replicas: &replicas{shards: s}}
			if err := k.replicas(context.Background()); err != nil {
				t.Fatal(err)
			}
			if k.report.Faults != c.faults || k.report.Skipped != c.skipped || fmt.Sprint(k.damaged) != c.damaged || len(s.sealed) != 1 {
				t.Errorf("%d faults, %d passed over, damaged %v: %q", k.report.Faults, k.report.Skipped, k.damaged, k.report.Findings)
			}
		})
	}
}

// look is what a shard with one end says: the end, the position of its slot, and how
// far its streams have come.
func look(content, slot, given, received uint64, other uint32) graph.SeenEnds {
	return graph.SeenEnds{
		Ends:  []graph.SeenEnd{{Content: content, Before: slot, After: slot}},
		Given: map[uint32]uint64{other: given}, Received: map[uint32]uint64{other: received},
	}
}

// An edge whose ends differ is a fault where both stand still and nothing is on its way.
func TestEndsAreJudgedWhenAllHasArrived(t *testing.T) {
	away := look(0, 0, 0, 0, 1)
	away.Ends[0].Away = true
	for name, c := range map[string]struct {
		src, dst        []graph.SeenEnds
		faults, skipped uint64
		says            string
	}{
		"lost":               {[]graph.SeenEnds{look(7, 5, 5, 0, 2)}, []graph.SeenEnds{look(0, 9, 0, 5, 1)}, 1, 0, "only the source's"},
		"left over":          {[]graph.SeenEnds{look(0, 5, 5, 0, 2)}, []graph.SeenEnds{look(7, 9, 0, 5, 1)}, 1, 0, "only the other"},
		"another time":       {[]graph.SeenEnds{look(7, 5, 5, 0, 2)}, []graph.SeenEnds{look(8, 9, 0, 5, 1)}, 1, 0, "in time or properties"},
		"on its way":         {[]graph.SeenEnds{look(7, 5, 5, 0, 2)}, []graph.SeenEnds{look(0, 9, 0, 4, 1), look(0, 9, 0, 4, 1), look(7, 10, 0, 5, 1)}, 0, 0, ""},
		"a sender that lags": {[]graph.SeenEnds{look(0, 4, 4, 0, 2), look(0, 4, 4, 0, 2), look(7, 5, 5, 0, 2)}, []graph.SeenEnds{look(7, 9, 0, 5, 1)}, 0, 0, ""},
		"never delivered":    {[]graph.SeenEnds{look(7, 5, 5, 0, 2)}, []graph.SeenEnds{look(0, 9, 0, 4, 1)}, 0, 1, ""},
		"always changing":    {changing(), []graph.SeenEnds{look(0, 9, 0, 100, 1)}, 0, 1, ""},
		"moved away":         {[]graph.SeenEnds{away}, []graph.SeenEnds{look(0, 9, 0, 4, 1)}, 0, 1, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k := scripted(map[string]*script{"a": {looks: c.src}, "b": {looks: c.dst}}, map[uint32][]string{1: {"a"}, 2: {"b"}})
			name := graph.EdgeName{Type: 1, Src: 3, Dst: 4}
			err := k.settle(context.Background(), []doubtfulEdge{{
				ends: [2]graph.EdgeEnd{{EdgeName: name, AtSource: true}, {EdgeName: name}}, shards: [2]uint32{1, 2},
			}})
			if err != nil {
				t.Fatal(err)
			}
			if k.report.Faults != c.faults || k.report.Skipped != c.skipped || !strings.Contains(strings.Join(k.report.Findings, "\n"), c.says) {
				t.Errorf("%d faults, %d passed over: %q", k.report.Faults, k.report.Skipped, k.report.Findings)
			}
		})
	}
}

func changing() (out []graph.SeenEnds) {
	for i := range uint64(endsTries + 2) {
		out = append(out, look(7, i, i, 0, 2))
	}
	return out
}

// Damaged replicas are given up node by node, and never so many that a shard has no majority
// of sound ones.
func TestRepairsLeaveAMajority(t *testing.T) {
	three := map[uint32][]string{1: {"a", "b", "c"}, 2: {"a", "b", "c"}, 3: {"a"}}
	for want, damaged := range map[string][]place{
		"[]":            {{3, "a"}},
		"[{1 a}]":       {{1, "a"}, {1, "a"}, {2, "b"}},
		"[{1 a} {2 a}]": {{1, "a"}, {2, "a"}},
		"[{2 c}]":       {{1, "a"}, {1, "b"}, {2, "c"}},
	} {
		c := &clusterCheck{nodes: three, damaged: damaged}
		if got := fmt.Sprint(c.giveUp()); got != want {
			t.Errorf("of %v it gives up %s, want %s", damaged, got, want)
		}
	}
}
