package catalog

import (
	"testing"

	"github.com/lianadb/liana/kv"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

// bootstrapping returns a new three-node cluster whose shard has only one of its three desired replicas.
func bootstrapping(t *testing.T) *state {
	t.Helper()
	m := *cluster(t, 3, 1, 1)
	m.Replication, m.Bootstrapping = 3, true
	return newState(m)
}

// applyEncoded encodes, decodes and applies an edit. It then checks that encoding and decoding the
// resulting map leaves the map unchanged.
func applyEncoded(t *testing.T, w *state, e Edit) {
	t.Helper()
	_, e, err := DecodeCommand(mustCommand(t, AnyVersion, e))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.apply(AnyVersion, e); err != nil {
		t.Fatal(err)
	}
	m, err := DecodeMap(w.m.Encode())
	if err != nil {
		t.Fatal(err)
	}
	mustEqual(t, m, w.snapshot())
}

func TestBootstrappingEndsWithTheLastReplica(t *testing.T) {
	w := bootstrapping(t)
	for _, s := range StartableSteps(&w.m, MakePlan(&w.m, ClusterStatus{}), ClusterStatus{}, Limits{}) {
		applyEncoded(t, w, &catalogv1.StartMove{Shard: s.Shard, To: s.To, Next: s.Next})
		mustEqual(t, MakePlan(&w.m, ClusterStatus{}.withDead(s.Next)).Cancel, []uint32{s.Shard})
		for _, node := range []string{s.To, s.Next} {
			if !w.m.Bootstrapping {
				t.Fatalf("bootstrapping ended before shard %d had a replica on %s", s.Shard, node)
			}
			applyEncoded(t, w, &catalogv1.SetReplicaID{Shard: s.Shard, Node: node, Id: kv.ReplicaID(node, 1)})
			applyEncoded(t, w, &catalogv1.FinishMove{Shard: s.Shard})
		}
	}
	applyEncoded(t, w, &catalogv1.SetReplication{Replicas: 5})
	if w.m.Bootstrapping {
		t.Error("a cluster that was fully replicated is bootstrapping")
	}
}

func TestLoweringTheReplicationEndsBootstrapping(t *testing.T) {
	w := bootstrapping(t)
	applyEncoded(t, w, &catalogv1.SetReplication{Replicas: 1})
	if w.m.Bootstrapping {
		t.Error("the cluster is still bootstrapping")
	}
}

// A new cluster starts with all shards on its first node. With one shard per set of replicas, no node may
// end up in two sets, whether the other nodes join together or one at a time.
func TestDefaultShardsGetDisjointReplicaSets(t *testing.T) {
	for _, zone := range []func(int) string{oneZone, zonesOf(3)} {
		for n := 3; n <= 12; n++ {
			for _, together := range []bool{false, true} {
				nodes := makeNodes(n, zone)
				s := newSimulation(t, nodes[:1], n/3, 1)
				s.w.m.Replication = 3
				for _, node := range nodes[1:] {
					s.add(node)
					if !together {
						s.converge()
					}
				}
				s.converge()
				used := map[string]bool{}
				for _, sh := range s.w.m.Shards {
					zones := map[string]bool{}
					for _, r := range sh.Replicas {
						used[r.Node], zones[s.w.m.Node(r.Node).Zone] = true, true
					}
					if zone(0) != "" && len(zones) != 3 {
						t.Errorf("%d nodes: shard %d is in the zones %v", n, sh.ID, zones)
					}
				}
				if len(used) != n/3*3 {
					t.Errorf("%d nodes, together = %t: %d shards use %d nodes", n, together, n/3, len(used))
				}
			}
		}
	}
}
