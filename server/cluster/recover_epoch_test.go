package cluster

import (
	"errors"
	"slices"
	"testing"

	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/shard"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/catalog"
)

func sameLogs(uint32, string) (term, last uint64) { return 3, 9 }

func mustPlan(t *testing.T, survivors []Survivor) *Recovery {
	t.Helper()
	plan, err := planRecovery(survivors)
	if err != nil {
		t.Fatal(err)
	}
	return plan
}

// setKeys applies one edit of the API keys for each text, and returns the encoded maps, starting with the old one.
func (c testCatalog) setKeys(texts ...string) [][]byte {
	maps := [][]byte{c.MapCache().Map().Encode()}
	for _, text := range texts {
		cmd, err := catalog.EncodeCommand(catalog.AnyVersion, &catalogv1.SetKeys{Text: []byte(text)})
		if err != nil {
			c.t.Fatal(err)
		}
		c.apply([][]byte{cmd})
		maps = append(maps, c.MapCache().Map().Encode())
	}
	return maps
}

// Only n02 has a catalog replica. Only n04 has seen the committed edit.
func TestRecoveredCatalogHasTheNewestMap(t *testing.T) {
	for name, test := range map[string]struct {
		log  []string
		want string
	}{
		"log is behind":               {nil, "committed"},
		"log goes on":                 {[]string{"committed", "later"}, "later"},
		"log of a deposed leader":     {[]string{"lost"}, "committed"},
		"longer log of such a leader": {[]string{"lost", "lost too"}, "committed"},
	} {
		m := testMap(t, 5)
		survivors := survivorsOf(m, []string{"n02", "n04"}, sameLogs)
		machine := newTestCatalog(t, m)
		survivors[0].LogMaps = machine.setKeys(test.log...)
		survivors[1].Map = newTestCatalog(t, m).setKeys("committed")[1]

		plan := mustPlan(t, survivors)
		commands, err := plan.CatalogCommands()
		if err != nil {
			t.Fatal(err)
		}
		machine.apply(commands)
		after := machine.MapCache().Map()
		if !slices.Equal(after.Encode(), plan.Map.Encode()) {
			t.Errorf("%s: the catalog has %+v, but the nodes save %+v", name, after, plan.Map)
		}
		if string(after.Keys) != test.want || string(plan.Map.Keys) != test.want {
			t.Errorf("%s: the catalog has %q, and the plan has %q; want %q", name, after.Keys, plan.Map.Keys, test.want)
		}

		// A node that has seen a lost version must end up with the same map.
		seen, err := catalog.DecodeMap(newTestCatalog(t, m).setKeys("a", "b", "c")[3])
		if err != nil {
			t.Fatal(err)
		}
		got, err := seen.Advance(after.Since(seen.Version))
		if err != nil || !slices.Equal(got.Encode(), after.Encode()) || got.KeysVersion <= seen.KeysVersion {
			t.Errorf("%s: a node with a lost version gets %+v, %v; want %+v", name, got, err, after)
		}
	}
}

func TestRecoveryEpoch(t *testing.T) {
	m := testMapWithReplication(t, 5, 5)
	of := func(nodes ...string) []Survivor { return survivorsOf(m, nodes, sameLogs) }
	first := mustPlan(t, of("n00", "n01")).Epoch

	if got := mustPlan(t, of("n01", "n00")).Epoch; got != first || got.Number != 1 {
		t.Errorf("the same reports in another order start epoch %v, want %v with the number 1", got, first)
	}
	if got := mustPlan(t, of("n02", "n03")).Epoch; !got.Conflicts(first) {
		t.Errorf("the other half starts epoch %v, which must conflict with %v", got, first)
	}

	mixed := of("n00", "n01")
	mixed[0].Epoch = first
	if _, err := planRecovery(mixed); !errors.Is(err, ErrUnrecoverable) {
		t.Errorf("survivors of two epochs: got %v, want ErrUnrecoverable", err)
	}

	// Superseded nodes can be recovered although they have a majority.
	superseded := of("n00", "n01", "n02")
	superseded[2].SupersededBy = epoch.Epoch{Number: 4}
	if plan := mustPlan(t, superseded); plan.Epoch.Number != 5 || len(plan.Shards) != 1 {
		t.Errorf("got epoch %v and %d recovered shards, want the number 5 and only the catalog",
			plan.Epoch, len(plan.Shards))
	}
}

// The only surviving replica of a shard is so stale that its configuration names a survivor that has no replica now.
func TestDeletedMemberDoesNotCountForTheQuorum(t *testing.T) {
	m := testMap(t, 5)
	survivors := survivorsOf(m, []string{"n00", "n01", "n02"}, sameLogs) // Shard 1 was on n01, n02 and n03.
	survivors[2].Shards = slices.DeleteFunc(survivors[2].Shards, func(r shard.StoredReplica) bool {
		return r.Shard == 1
	})
	isRecovered := func() bool {
		return slices.ContainsFunc(mustPlan(t, survivors).Shards, func(s RecoveredShard) bool { return s.ID == 1 })
	}
	if isRecovered() {
		t.Error("the shard is recovered, although n02 may yet create its replica in a split")
	}

	m.Shards[1].Replicas = []catalog.Replica{{Node: "n03"}, {Node: "n04"}}
	m.Version++
	survivors[2].Map = m.Encode()
	if !isRecovered() {
		t.Error("the shard is not recovered")
	}
}
