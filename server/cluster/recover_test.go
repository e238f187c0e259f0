package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/shard"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/catalog"
)

// survivorsOf builds the survivors for the given nodes. lastEntry returns the end of each replica's
// log.
func survivorsOf(
	m *catalog.Map, nodes []string, lastEntry func(shard uint32, node string) (term, last uint64),
) []Survivor {
	var out []Survivor
	for _, node := range nodes {
		s := Survivor{ClusterID: m.ClusterID, Node: node, Map: m.Encode()}
		for _, sh := range append([]catalog.Shard{m.Catalog}, m.Shards...) {
			if sh.ReplicaIndex(node) < 0 {
				continue
			}
			r := shard.StoredReplica{Shard: sh.ID, Replica: kv.ReplicaID(node, uint64(sh.ID))}
			r.Term, r.LastIndex = lastEntry(sh.ID, node)
			for _, c := range sh.Replicas {
				r.Members = append(r.Members,
					shard.Member{Replica: kv.ReplicaID(c.Node, uint64(sh.ID)), Node: c.Node, Voter: true})
			}
			s.Shards = append(s.Shards, r)
		}
		out = append(out, s)
	}
	return out
}

// Shards that still have quorum are not recovered.
func TestRecoveryKeepsNewestReplica(t *testing.T) {
	m := testMap(t, 5) // Shard i is on nodes i to i+2, and the catalog is on nodes 0 to 2.
	same := func(uint32, string) (uint64, uint64) { return 8, 60 }
	r, err := planRecovery(survivorsOf(m, []string{"n02", "n04"}, same))
	if err != nil {
		t.Fatal(err)
	}
	if fmt.Sprint(r.LostNodes) != "[n00 n01 n03]" {
		t.Errorf("lost nodes = %v, want [n00 n01 n03]", r.LostNodes)
	}
	got := map[uint32]string{}
	for _, s := range r.Shards {
		got[s.ID] = s.Node
	}
	// Shard 2 has two surviving replicas. The others have one.
	if want := (map[uint32]string{
		0: "n02", 1: "n02", 3: "n04", 4: "n04", catalogShard: "n02",
	}); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("recovered %v, want %v", got, want)
	}
	// With two of five replicas left, a higher term wins over a longer log.
	r, err = planRecovery(survivorsOf(testMapWithReplication(t, 5, 5), []string{"n02", "n03"},
		func(id uint32, node string) (uint64, uint64) {
			switch {
			case node == "n03":
				return 9, 10
			case id == 1:
				return 9, 11
			}
			return 8, 1000
		}))
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range r.Shards {
		want := map[bool]string{false: "n03", true: "n02"}[s.ID == 1]
		if s.Node != want || len(s.Others)+len(s.Learners) != 1 {
			t.Errorf("shard %d: %+v", s.ID, s)
		}
	}
}

// A learner can have acknowledged writes that the surviving voter lacks.
func TestALearnerWithTheNewestLogIsKept(t *testing.T) {
	m := testMap(t, 5)
	survivors := survivorsOf(m, []string{"n02", "n04"}, func(_ uint32, node string) (uint64, uint64) {
		return 8, map[string]uint64{"n02": 60, "n04": 70}[node]
	})
	voters := survivors[0].Shards[0].Members // The catalog's voters are n00, n01 and n02.
	learner := shard.Member{Replica: kv.ReplicaID("n04", catalogShard), Node: "n04"}
	all := append(slices.Clone(voters), learner)
	survivors[0].Shards[0].Members = all
	survivors[1].Shards = append(survivors[1].Shards,
		shard.StoredReplica{Shard: catalogShard, Replica: learner.Replica, Term: 8, LastIndex: 70, Members: all})
	r, err := planRecovery(survivors)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range r.Shards {
		if s.ID == catalogShard && (s.Node != "n04" || len(s.Learners) != 1) {
			t.Errorf("%+v", s)
		}
	}
}

// Recovery must include a shard that a split has created but has not yet added to the cluster map.
func TestRecoveryIncludesChildOfUnfinishedSplit(t *testing.T) {
	m := testMap(t, 5)
	parent := &m.Shards[0]
	parent.Splitting = &catalog.Split{At: parent.Last, New: 99}
	survivors := survivorsOf(m, []string{"n02", "n04"}, func(uint32, string) (uint64, uint64) { return 8, 60 })
	plan := func() map[uint32]string {
		r, err := planRecovery(survivors)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range r.Edits {
			if e, ok := e.(*catalogv1.SetReplicas); ok && e.Shard == 99 {
				t.Error("the plan edits a shard that is not in the map")
			}
		}
		out := map[uint32]string{}
		for _, s := range r.Shards {
			out[s.ID] = s.Node
		}
		return out
	}
	if got := plan(); got[99] != "" { // The split has not created shard 99 yet.
		t.Errorf("unexpected recovered shards: %v", got)
	}
	for _, s := range survivors[0].Shards {
		if s.Shard == parent.ID {
			s.Shard = 99
			survivors[0].Shards = append(survivors[0].Shards, s)
			break
		}
	}
	if got := plan(); got[99] != "n02" {
		t.Errorf("unexpected recovered shards: %v", got)
	}
}

// The catalog has finished a split, but the survivors lack its entry in the shard's own log.
func TestRecoveryRepeatsALostSplit(t *testing.T) {
	before := testMap(t, 3)
	parent := before.Shards[0]
	split := catalog.Split{At: parent.Last, New: 99}
	after, err := before.WithEdits([]catalog.Edit{
		&catalogv1.StartSplit{Shard: parent.ID, At: uint32(split.At), New: split.New},
		&catalogv1.FinishSplit{Shard: parent.ID, At: uint32(split.At), New: split.New},
	})
	if err != nil {
		t.Fatal(err)
	}

	nodes := []string{parent.Replicas[0].Node}
	survivors := survivorsOf(before, nodes, func(uint32, string) (uint64, uint64) { return 8, 60 })
	survivors[0].Map = after.Encode()
	survivors[0].Heads = map[uint32]replica.Head{parent.ID: {LastSlot: graph.Slot(parent.Last)}}

	r, err := planRecovery(survivors)
	if err != nil {
		t.Fatal(err)
	}
	got := r.Map.Shard(parent.ID)
	if got.Last != parent.Last || got.Version != parent.Version || got.Splitting == nil || *got.Splitting != split {
		t.Errorf("got the shard %+v, want %+v with the split %+v", got, parent, split)
	}

	survivors[0].Heads[parent.ID] = replica.Head{}
	if _, err := planRecovery(survivors); err != nil {
		t.Errorf("with a replica that has only its log: %v", err)
	}

	// A replica that has applied the split no longer has the data of the new shard.
	survivors[0].Heads[parent.ID] = replica.Head{LastSlot: graph.Slot(split.At - 1)}
	if _, err := planRecovery(survivors); !errors.Is(err, ErrUnrecoverable) {
		t.Errorf("got error %v, want %v", err, ErrUnrecoverable)
	}
}

// After the recovery edits, the map lists only surviving replicas, and the lost nodes are leaving.
func TestRecoveryUpdatesCatalog(t *testing.T) {
	m := testMap(t, 3)
	survivors := survivorsOf(m, []string{"n01"}, func(uint32, string) (uint64, uint64) { return 3, 9 })
	r, err := planRecovery(survivors)
	if err != nil {
		t.Fatal(err)
	}
	cmds, err := r.CatalogCommands()
	if err != nil {
		t.Fatal(err)
	}
	machine := newTestCatalog(t, m)
	for i, res := range machine.apply(cmds) {
		if res.Err != nil {
			t.Errorf("command %d: %v", i, res.Err)
		}
	}
	after := machine.MapCache().Map()
	for _, s := range append([]catalog.Shard{after.Catalog}, after.Shards...) {
		if len(s.Replicas) != 1 || s.Replicas[0].Node != "n01" ||
			s.Replicas[0].ID != kv.ReplicaID("n01", uint64(s.ID)) {
			t.Errorf("shard %d: %+v", s.ID, s.Replicas)
		}
	}
	want := []catalog.Edit{
		catalog.NewSetNodeState("n00", catalog.Removed), catalog.NewSetNodeState("n02", catalog.Removed),
	}
	if got := maintenanceEdits(after); !sameEdits(got, want...) {
		t.Errorf("maintenance edits = %s, want the removal of n00 and n02", got)
	}
}

func TestPlanRecoveryErrors(t *testing.T) {
	m := testMap(t, 5)
	same := func(uint32, string) (uint64, uint64) { return 3, 9 }
	other := testMap(t, 5)
	other.ClusterID = "other"
	removed := testMap(t, 3)
	for i := range removed.Shards {
		removed.Shards[i].Replicas = removed.Shards[i].Replicas[:1]
		removed.Shards[i].Replicas[0].Node = "n00"
	}
	removed.Catalog.Replicas = []catalog.Replica{{Node: "n00"}}
	removed.Nodes[2].State = catalog.Removed
	for want, survivors := range map[string][]Survivor{
		"every shard has a majority":        survivorsOf(m, []string{"n00", "n01", "n02", "n03"}, same),
		"none has a replica of the catalog": survivorsOf(m, []string{"n03", "n04"}, same),
		"none has a replica of shard 3":     survivorsOf(m, []string{"n01", "n02"}, same),
		"is listed twice":                   survivorsOf(m, []string{"n02", "n02"}, same),
		"belongs to cluster other": append(survivorsOf(m, []string{"n02"}, same),
			survivorsOf(other, []string{"n03"}, same)...),
		"no node has a cluster map":          {},
		"no longer a member":                 survivorsOf(removed, []string{"n00", "n02"}, same),
		"the cluster map stored on node n02": {{ClusterID: "c", Node: "n02", Map: []byte("?")}},
	} {
		_, err := planRecovery(survivors)
		refused := errors.Is(err, ErrUnrecoverable) || errors.Is(err, ErrQuorumIntact)
		if !refused || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}

// testCatalog is a catalog without Raft.
type testCatalog struct {
	*catalog.Machine
	t *testing.T
}

func newTestCatalog(t *testing.T, m *catalog.Map) testCatalog {
	t.Helper()
	store := kvtest.NewMem(nil)
	t.Cleanup(func() { _ = store.Close() })
	c, err := catalog.NewMachine(store)
	if err != nil {
		t.Fatal(err)
	}
	cmd, err := catalog.EncodeCommand(0, &catalogv1.Initialize{Map: m.Proto()})
	if err != nil {
		t.Fatal(err)
	}
	out := testCatalog{c, t}
	out.apply([][]byte{cmd})
	return out
}

func (c testCatalog) apply(cmds [][]byte) (out []catalog.Result) {
	c.t.Helper()
	results, err := c.Apply(kv.LogEntry{Index: 1, Commands: cmds})
	if err != nil {
		c.t.Fatal(err)
	}
	c.Publish(1)
	for _, r := range results {
		out = append(out, r.(catalog.Result))
	}
	return out
}

// planRecovery returns the plan of a promotion that keeps the primary region.
func planRecovery(survivors []Survivor) (*Recovery, error) {
	return NewPromotion(NextEpochNumber(survivors), "", survivors).Plan()
}
