package catalog

import (
	"reflect"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/kv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// sample returns a small map that exercises most fields of the encoding.
func sample() *Map {
	replica := func(node string, n uint64) Replica { return Replica{Node: node, ID: kv.ReplicaID(node, n)} }
	return &Map{
		Version: 900, ClusterID: "00112233-4455-4677-8899-aabbccddeeff",
		PageKey: []byte("0123456789abcdef0123456789abcdef"), SettingsVersion: 7, Replication: 3,
		Schema: []byte("vertices: [user]\n"),
		Level:  2,
		Nodes: []Node{
			{
				ID: "a", PeerAddr: "10.0.0.1:7403", GRPCAddr: "10.0.0.1:7400", Gateway: true, Storage: true,
				State: Active, Zone: "east", Level: 2, Changed: 5,
			},
			{
				ID: "b", PeerAddr: "10.0.0.2:7403", GRPCAddr: "10.0.0.2:7400", Storage: true, State: Draining,
				Zone: "west", Level: 4, Changed: 900,
			},
			{ID: "c", PeerAddr: "10.0.0.3:7403", Storage: true, State: Active, Level: 2, Changed: 300},
			{ID: "d", PeerAddr: "10.0.0.4:7403", Storage: true, State: Active, Level: 3, Changed: 2},
			{ID: "e", PeerAddr: "10.0.0.5:7403", Gateway: true, State: Removed, Level: 1, Changed: 800},
		},
		Catalog: Shard{
			ID: CatalogShard, First: 1, Replicas: []Replica{replica("a", 1), replica("b", 2), {Node: "c"}}, Changed: 6,
		},
		Shards: []Shard{
			{
				ID: 0, First: 0, Last: 1023,
				Replicas: []Replica{replica("a", 10), replica("b", 11), replica("c", 12)}, Changed: 3,
			},
			{ID: 9, First: 1024, Last: 2047, Replicas: []Replica{{Node: "a"}, {Node: "b"}, {Node: "c"}}, Changed: 890},
			{
				ID: 1, First: 2048, Last: 4095,
				Replicas: []Replica{replica("c", 20), replica("b", 21), replica("a", 22)},
				Moving:   &Move{From: "b", To: "d", ID: kv.ReplicaID("d", 23)}, Changed: 899,
			},
		},
	}
}

// newState returns a state that does not share its slices with m.
func newState(m Map) *state { return &state{m: *(&state{m: m}).snapshot()} }

func initialMapOf(m *Map) *Map {
	first, err := InitialMap(*m)
	if err != nil {
		panic("bug: " + err.Error())
	}
	return first
}

func mustEqual[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got  %+v\nwant %+v", got, want)
	}
}

func TestSampleMapIsValid(t *testing.T) {
	for _, m := range []*Map{sample(), initialMapOf(sample()), {}} {
		if err := m.Validate(); err != nil {
			t.Error(err)
		}
	}
}

func TestValidateErrors(t *testing.T) {
	for want, mutate := range map[string]func(m *Map){
		"but is not empty":                   func(m *Map) { m.Version = 0 },
		"cluster ID has 0":                   func(m *Map) { m.ClusterID = "" },
		"cluster ID has 65":                  func(m *Map) { m.ClusterID = strings.Repeat("x", 65) },
		"page token signing key":             func(m *Map) { m.PageKey = make([]byte, MaxPageKey+1) },
		"schema has":                         func(m *Map) { m.Schema = make([]byte, MaxSchema+1) },
		"replication factor is 0":            func(m *Map) { m.Replication = 0 },
		"replication factor is 8":            func(m *Map) { m.Replication = 8 },
		"settings version 901":               func(m *Map) { m.SettingsVersion = 901 },
		"settings version 0":                 func(m *Map) { m.SettingsVersion = 0 },
		"4097 nodes":                         func(m *Map) { m.Nodes = make([]Node, MaxNodes+1) },
		"not in ascending order":             func(m *Map) { m.Nodes[1].ID = "a" },
		`node id "a b"`:                      func(m *Map) { m.Nodes[0].ID = "a b" },
		`node id ""`:                         func(m *Map) { m.Nodes[0].ID = "" },
		"address has 256":                    func(m *Map) { m.Nodes[0].GRPCAddr = strings.Repeat("x", 256) },
		"zone name has 65":                   func(m *Map) { m.Nodes[0].Zone = strings.Repeat("x", 65) },
		"neither a gateway":                  func(m *Map) { m.Nodes[4].Gateway = false },
		"node state 0":                       func(m *Map) { m.Nodes[0].State = 0 },
		"node state 5":                       func(m *Map) { m.Nodes[0].State = 5 },
		"level 3 must be between":            func(m *Map) { m.Level = 3 },
		"level 0 must be between":            func(m *Map) { m.Level = 0 },
		"node e has invalid feature level 0": func(m *Map) { m.Nodes[4].Level = 0 },
		"node a has invalid version 901":     func(m *Map) { m.Nodes[0].Changed = 901 },
		"node a has invalid version 0":       func(m *Map) { m.Nodes[0].Changed = 0 },
		"the catalog's group":                func(m *Map) { m.Catalog.Last = 5 },
		"reserved for the catalog":           func(m *Map) { m.Shards[1].ID = CatalogShard },
		"shard 0 is listed twice":            func(m *Map) { m.Shards[1].ID = 0 },
		"begins at slot 1023":                func(m *Map) { m.Shards[1].First = 1023 },
		"begins at slot 1025":                func(m *Map) { m.Shards[1].First = 1025 },
		"begins at slot 1,":                  func(m *Map) { m.Shards[0].First = 1 },
		"slots 2048 to 4096":                 func(m *Map) { m.Shards[2].Last = 4096 },
		"slots 1024 to 1023":                 func(m *Map) { m.Shards[1].Last = 1023 },
		"slots 4095 and above":               func(m *Map) { m.Shards[2].Last = 4094 },
		"slots 0 and above":                  func(m *Map) { m.Shards = nil },
		"shard 9 has invalid version 901":    func(m *Map) { m.Shards[1].Changed = 901 },
		"shard 9 has invalid version 0":      func(m *Map) { m.Shards[1].Changed = 0 },
		"shard 0 has 0 replicas":             func(m *Map) { m.Shards[0].Replicas = nil },
		"shard 0 has 8 replicas":             func(m *Map) { m.Shards[0].Replicas = make([]Replica, 8) },
		"two replicas on node a":             func(m *Map) { m.Shards[0].Replicas[2] = m.Shards[0].Replicas[0] },
		`"x", which is not`:                  func(m *Map) { m.Shards[0].Replicas[0].Node = "x" },
		"e, which is not a storage":          func(m *Map) { m.Shards[0].Replicas[0] = Replica{Node: "e"} },
		"c, which was removed":               func(m *Map) { m.Nodes[2].State = Removed },
		"is not valid for node":              func(m *Map) { m.Shards[0].Replicas[0].ID = "b-000000000000000a" },
		"is not valid for node ":             func(m *Map) { m.Shards[0].Replicas[0].ID = "a-000000000000000A" },
		"without a source or target":         func(m *Map) { m.Shards[2].Moving = &Move{} },
		`from node "d", because`:             func(m *Map) { m.Shards[2].Moving = &Move{From: "d", To: "b"} },
		"to node a, because it already has":  func(m *Map) { m.Shards[2].Moving = &Move{From: "b", To: "a"} },
		"cannot remove its only": func(m *Map) {
			m.Shards[2].Replicas = m.Shards[2].Replicas[1:2]
			m.Shards[2].Moving = &Move{From: "b"}
		},
		"new replica ID \"b-00": func(m *Map) {
			m.Shards[2].Moving = &Move{From: "b", ID: kv.ReplicaID("b", 1)}
		},
		"replica on node e, which is": func(m *Map) { m.Shards[2].Moving = &Move{To: "e"} },
		"on node \"x\", which is":     func(m *Map) { m.Shards[2].Moving = &Move{To: "x"} },
		"the catalog has 0 replicas":  func(m *Map) { m.Catalog.Replicas = nil },
	} {
		m := sample()
		mutate(m)
		if err := m.Validate(); err == nil || !strings.Contains(err.Error(), strings.TrimSpace(want)) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}

func TestLookups(t *testing.T) {
	m := sample()
	for slot, want := range map[uint16]uint32{0: 0, 1023: 0, 1024: 9, 2047: 9, 2048: 1, 4095: 1} {
		if s := m.ShardOf(slot); s == nil || s.ID != want {
			t.Errorf("slot %d: %+v", slot, s)
		}
	}
	if m.ShardOf(4096) != nil || (&Map{}).ShardOf(0) != nil {
		t.Error("a slot that has no shard got one")
	}
	if m.Shard(9).First != 1024 || m.Shard(77) != nil || m.Shard(CatalogShard) != &m.Catalog {
		t.Error("Shard")
	}
	if m.Node("b").State != Draining || m.Node("bb") != nil || m.Node("") != nil {
		t.Error("Node")
	}
}

// The ranges must agree with the formula slot*n/NumSlots for the initial owner of a slot.
func TestSlotRangesCoverAllSlots(t *testing.T) {
	for n := 1; n <= kv.NumSlots; n++ {
		next := 0
		for i := range n {
			first, last := SlotRange(i, n)
			if int(first) != next || last < first || int(first)*n/kv.NumSlots != i || int(last)*n/kv.NumSlots != i {
				t.Fatalf("shard %d of %d: %d to %d", i, n, first, last)
			}
			next = int(last) + 1
		}
		if next != kv.NumSlots {
			t.Fatalf("%d shards end at %d", n, next)
		}
	}
}
