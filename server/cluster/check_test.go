package cluster

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/catalog"
	"github.com/lianadb/liana/server/peer"
)

// scriptedNode returns its responses in order and then repeats the last one.
type scriptedNode struct {
	peer.Checker
	checksums    []check.Checksum
	observations []check.Observation
	calls        int
}

func (s *scriptedNode) next(n int) int {
	i := min(s.calls, n-1)
	s.calls++
	return i
}

func (s *scriptedNode) Checksum(context.Context, uint32, uint64) (check.Checksum, error) {
	d := s.checksums[s.next(len(s.checksums))]
	if d.Hash == 0 {
		return d, kv.ErrStopped
	}
	return d, nil
}

func (s *scriptedNode) ObserveEdges(context.Context, uint32, uint64, []check.Entry) (*check.Observation, error) {
	return &s.observations[s.next(len(s.observations))], nil
}

func newScriptedPass(nodes map[string]*scriptedNode, shards map[uint32][]string) *pass {
	return &pass{mp: &catalog.Map{Level: catalog.CurrentLevel}, nodes: shards, leaders: map[uint32]string{}, node: func(node string) (peer.Checker, error) { return nodes[node], nil }}
}

// checkpointRecorder records the shards for which a checksum was requested.
type checkpointRecorder struct {
	Shards
	shards []uint32
}

func (s *checkpointRecorder) Checkpoint(_ context.Context, id uint32, _ uint64) error {
	s.shards = append(s.shards, id)
	return nil
}

// A replica that differs from the majority is corrupt. Without a majority, none is marked corrupt.
func TestReplicasAreComparedAtTheSameEntry(t *testing.T) {
	for name, c := range map[string]struct {
		says            []uint64 // 0 makes the request fail
		faults, skipped uint64
		damaged         string
	}{
		"all agree":                      {[]uint64{1, 1, 1}, 0, 0, "[]"},
		"one differs":                    {[]uint64{1, 2, 1}, 1, 0, "[{3 b}]"},
		"one is unavailable":             {[]uint64{1, 0, 1}, 0, 1, "[]"},
		"two replicas differ":            {[]uint64{1, 2}, 2, 0, "[]"},
		"two differ, one is unavailable": {[]uint64{1, 2, 0}, 2, 1, "[]"},
		"all differ":                     {[]uint64{1, 2, 3}, 3, 0, "[]"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes, names := map[string]*scriptedNode{}, []string{"a", "b", "c"}[:len(c.says)]
			for i, hash := range c.says {
				nodes[names[i]] = &scriptedNode{checksums: []check.Checksum{{Applied: 5, Hash: hash}}}
			}
			k := newScriptedPass(nodes, map[uint32][]string{3: names})
			s := &checkpointRecorder{}
			k.m = &Member{replicas: &localReplicas{shards: s}}
			if err := k.checkReplicas(context.Background()); err != nil {
				t.Fatal(err)
			}
			if k.report.Faults != c.faults || k.report.Skipped != c.skipped || fmt.Sprint(k.corrupt) != c.damaged || len(s.shards) != 1 {
				t.Errorf("unexpected report: %d faults, %d skipped, corrupt replicas %v: %q", k.report.Faults, k.report.Skipped, k.corrupt, k.report.Findings)
			}
		})
	}
}

// endState returns a shard's response with one edge entry, its slot's position and the positions of
// the streams to and from the other shard.
func endState(content, slot, given, received uint64, other uint32) check.Observation {
	return check.Observation{
		Entries: []check.EntryState{{Hash: content, Before: slot, After: slot}},
		Sent:    map[uint32]uint64{other: given}, Received: map[uint32]uint64{other: received},
	}
}

// A mismatch is a fault only if neither entry is changing and no delivery is in flight.
func TestMismatchIsConfirmedOnlyAfterPendingDeliveries(t *testing.T) {
	moved := endState(0, 0, 0, 0, 1)
	moved.Entries[0].Moved = true
	for name, c := range map[string]struct {
		src, dst        []check.Observation
		faults, skipped uint64
		says            string
	}{
		"lost":             {[]check.Observation{endState(7, 5, 5, 0, 2)}, []check.Observation{endState(0, 9, 0, 5, 1)}, 1, 0, "inverse edge is missing"},
		"orphaned inverse": {[]check.Observation{endState(0, 5, 5, 0, 2)}, []check.Observation{endState(7, 9, 0, 5, 1)}, 1, 0, "has no forward edge"},
		"different time":   {[]check.Observation{endState(7, 5, 5, 0, 2)}, []check.Observation{endState(8, 9, 0, 5, 1)}, 1, 0, "in time or properties"},
		"in flight":        {[]check.Observation{endState(7, 5, 5, 0, 2)}, []check.Observation{endState(0, 9, 0, 4, 1), endState(0, 9, 0, 4, 1), endState(7, 10, 0, 5, 1)}, 0, 0, ""},
		"lagging sender":   {[]check.Observation{endState(0, 4, 4, 0, 2), endState(0, 4, 4, 0, 2), endState(7, 5, 5, 0, 2)}, []check.Observation{endState(7, 9, 0, 5, 1)}, 0, 0, ""},
		"never delivered":  {[]check.Observation{endState(7, 5, 5, 0, 2)}, []check.Observation{endState(0, 9, 0, 4, 1)}, 0, 1, ""},
		"always changing":  {alwaysChanging(), []check.Observation{endState(0, 9, 0, 100, 1)}, 0, 1, ""},
		"slot moved":       {[]check.Observation{moved}, []check.Observation{endState(0, 9, 0, 4, 1)}, 0, 1, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k := newScriptedPass(map[string]*scriptedNode{"a": {observations: c.src}, "b": {observations: c.dst}}, map[uint32][]string{1: {"a"}, 2: {"b"}})
			name := graph.EdgeName{Type: 1, Src: 3, Dst: 4}
			err := k.recheck(context.Background(), []suspectEdge{{
				ends: [2]check.Entry{{EdgeName: name, Forward: true}, {EdgeName: name}}, shards: [2]uint32{1, 2},
			}})
			if err != nil {
				t.Fatal(err)
			}
			if k.report.Faults != c.faults || k.report.Skipped != c.skipped || !strings.Contains(strings.Join(k.report.Findings, "\n"), c.says) {
				t.Errorf("unexpected report: %d faults, %d skipped: %q", k.report.Faults, k.report.Skipped, k.report.Findings)
			}
		})
	}
}

func alwaysChanging() (out []check.Observation) {
	for i := range uint64(maxRechecks + 2) {
		out = append(out, endState(7, i, i, 0, 2))
	}
	return out
}

// Corrupt replicas are rebuilt one node at a time, and only if their shard has a healthy majority.
func TestRepairsLeaveAMajority(t *testing.T) {
	three := map[uint32][]string{1: {"a", "b", "c"}, 2: {"a", "b", "c"}, 3: {"a"}}
	for want, corrupt := range map[string][]replicaLocation{
		"[]":            {{3, "a"}},
		"[{1 a}]":       {{1, "a"}, {1, "a"}, {2, "b"}},
		"[{1 a} {2 a}]": {{1, "a"}, {2, "a"}},
		"[{2 c}]":       {{1, "a"}, {1, "b"}, {2, "c"}},
	} {
		c := &pass{nodes: three, corrupt: corrupt}
		if got := fmt.Sprint(c.replicasToRebuild()); got != want {
			t.Errorf("replicasToRebuild(%v) = %s, want %s", corrupt, got, want)
		}
	}
}
