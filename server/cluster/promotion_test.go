package cluster

import (
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/server/catalog"
)

func TestOnlyAPrefixOfTheNewestLogIsKept(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*shard.StoredReplica)
		kept   bool
	}{
		"equal log":             {func(*shard.StoredReplica) {}, true},
		"shorter log":           {func(r *shard.StoredReplica) { r.LastIndex-- }, true},
		"earlier term":          {func(r *shard.StoredReplica) { r.Term-- }, false},
		"earlier configuration": {func(r *shard.StoredReplica) { r.MembersIndex++ }, false},
		"no member":             {func(r *shard.StoredReplica) { r.Replica = kv.ReplicaID("n03", 77) }, false},
		"empty":                 {func(r *shard.StoredReplica) { r.LastIndex = 0 }, false},
	} {
		same := func(uint32, string) (uint64, uint64) { return 8, 60 }
		survivors := survivorsOf(testMapWithReplication(t, 5, 5), []string{"n02", "n03"}, same)
		i := slices.IndexFunc(survivors[1].Shards, func(r shard.StoredReplica) bool { return r.Shard == 0 })
		test.change(&survivors[1].Shards[i])

		r, err := planRecovery(survivors)
		if err != nil {
			t.Fatal(err)
		}
		got := r.Shards[0]
		if (len(got.Learners) == 1) != test.kept || r.Map.Shard(0).HasReadReplica("n03") != test.kept {
			t.Errorf("%s: got %+v, want kept = %t", name, got, test.kept)
		}
	}
}

// Voters that have a quorum could elect a leader with their old configuration.
func TestVotersOfAnIntactCatalogAreNotKept(t *testing.T) {
	same := func(uint32, string) (uint64, uint64) { return 8, 60 }
	r, err := planRecovery(survivorsOf(testMap(t, 5), []string{"n00", "n01", "n02"}, same))
	if err != nil {
		t.Fatal(err)
	}

	if got := r.Shards[len(r.Shards)-1]; got.ID != catalogShard || len(got.Learners) != 0 || len(got.Others) != 2 {
		t.Errorf("got %+v, want the catalog without learners", got)
	}
}

func TestRecoveryIncludesASplitThatTheMapHasMissed(t *testing.T) {
	m := testMap(t, 3)
	survivors := survivorsOf(m, []string{"n01"}, func(uint32, string) (uint64, uint64) { return 8, 60 })
	child := survivors[0].Shards[0]
	child.Shard = 99
	at := m.Shards[0].Last
	survivors[0].Shards = append(survivors[0].Shards, child)
	survivors[0].FirstSlots = map[uint32]graph.Slot{99: graph.Slot(at)}

	r, err := planRecovery(survivors)
	if err != nil {
		t.Fatal(err)
	}
	if got := r.Map.Shards[0].Splitting; got == nil || *got != (catalog.Split{At: at, New: 99}) {
		t.Errorf("got the split %v, want one at slot %d", got, at)
	}
	if !slices.ContainsFunc(r.Shards, func(s RecoveredShard) bool { return s.ID == 99 }) {
		t.Errorf("the plan lacks the new shard: %+v", r.Shards)
	}
}

func TestGoldenPromotion(t *testing.T) {
	s := Survivor{
		ClusterID: "c",
		Node:      "n",
		Map:       []byte("map"),
		LogMaps:   [][]byte{[]byte("next")},
		Shards:    []shard.StoredReplica{{Replica: "n-1", Members: []shard.Member{{Replica: "n-1", Node: "n"}}}},
		Heads:     map[uint32]replica.Head{0: {Position: 7}},
	}
	s.FirstSlots = map[uint32]graph.Slot{1: 2048}
	s.Epoch = epoch.Epoch{Number: 1, ID: 7}
	s.Reserved = 2

	want := NewPromotion(2, "west", []Survivor{s})
	goldentest.Check(t, "PROMOTION.v1", want.Encode())
	if got, err := DecodePromotion(want.Encode()); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestEpochNumbersDoNotOverflow(t *testing.T) {
	var s Survivor
	s.Reserved = math.MaxUint32

	next := NextEpochNumber([]Survivor{s})
	if next == 0 || epoch.CanFollow(0, next) || epoch.CanFollow(s.Reserved, next) {
		t.Errorf("got %d, want a number that is not zero and that no node accepts", next)
	}
}
