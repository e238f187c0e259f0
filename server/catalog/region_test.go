package catalog

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

func storageIn(id, region string) Node {
	return Node{ID: id, Region: region, Storage: true, State: Active, Level: 1}
}

// threeWithoutRegions returns a cluster whose shard and catalog have voters on the nodes e1 to e3.
func threeWithoutRegions(t *testing.T) *state {
	replicas := []Replica{{Node: "e1"}, {Node: "e2"}, {Node: "e3"}}
	m, err := InitialMap(Map{
		ClusterID:   "c",
		Replication: 3,
		Nodes:       []Node{storageIn("e1", ""), storageIn("e2", ""), storageIn("e3", "")},
		Catalog:     Shard{Replicas: replicas},
		Shards:      []Shard{{Last: kv.NumSlots - 1, Replicas: replicas}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return &state{m: *m}
}

func TestRegisteringRegions(t *testing.T) {
	w := threeWithoutRegions(t)
	for _, step := range []struct{ node, region, rejection, primary string }{
		{"w1", "west", "restart each of them", ""},
		{"e1", "eats", "", "eats"},
		{"e1", "east", "", "east"},
		{"e2", "west", "--region east", "east"},
		{"e2", "east", "", "east"},
		{"e3", "", "", "east"},
		{"w1", "west", "restart each of them", "east"},
		{"e3", "east", "", "east"},
		{"e4", "", "such as --region east", "east"},
		{"w1", "we st", "letters, digits", "east"},
		{"w1", "west", "", "east"},
		{"w1", "east", "--region west", "east"},
		{"e1", "", "--region east", "east"},
	} {
		_, err := w.apply(AnyVersion, NewRegisterNode(storageIn(step.node, step.region)))
		if (err == nil) != (step.rejection == "") || !strings.Contains(fmt.Sprint(err), step.rejection) {
			t.Fatalf("%+v: got the error %v", step, err)
		}
		if w.m.PrimaryRegion != step.primary {
			t.Fatalf("%+v: got the primary region %q", step, w.m.PrimaryRegion)
		}
	}
}

func TestSwitchMovesTheLeaderLastAndDemotes(t *testing.T) {
	w := threeWithoutRegions(t)
	apply := func(e Edit) {
		t.Helper()
		if _, err := w.apply(AnyVersion, e); err != nil {
			t.Fatalf("%s: %v", EditName(e), err)
		}
	}
	for i := 1; i <= 3; i++ {
		apply(NewRegisterNode(storageIn(fmt.Sprint("e", i), "east")))
	}
	for i := 1; i <= 3; i++ {
		apply(NewRegisterNode(storageIn(fmt.Sprint("w", i), "west")))
	}

	status := ClusterStatus{Leaders: map[uint32]string{0: "e1", CatalogShard: "e1"}}
	if plan := MakePlan(&w.m, status.withDead("e2")); len(plan.Steps) > 0 || len(plan.Stuck) != 2 {
		t.Errorf("a dead node must not be replaced from the standby: %+v", plan)
	}
	if _, err := w.apply(AnyVersion, &catalogv1.SetPrimaryRegion{Region: "north"}); err == nil {
		t.Error("a region without nodes became the primary one")
	}

	apply(&catalogv1.SetPrimaryRegion{Region: "west"})
	var sources []string
	for _, s := range MakePlan(&w.m, status).Steps {
		sources = append(sources, s.From)
		apply(&catalogv1.StartMove{Shard: s.Shard, From: s.From, To: s.To})
		apply(&catalogv1.SetReplicaID{Shard: s.Shard, Node: s.To, Id: kv.ReplicaID(s.To, 1)})
		apply(&catalogv1.FinishMove{Shard: s.Shard})
	}

	if want := []string{"e2", "e3", "e1", "e2", "e3", "e1"}; !slices.Equal(sources, want) {
		t.Errorf("got moves from %v, want %v", sources, want)
	}
	for _, s := range w.m.Groups() {
		if !slices.Equal(s.ReadReplicas, []string{"e1", "e2", "e3"}) {
			t.Errorf("%s has the read replicas %v, want the old voters", ShardName(s.ID), s.ReadReplicas)
		}
	}
}
