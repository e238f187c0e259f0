package catalog

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

// editCase is an edit and its expected result. want is a substring of the error, "" for success, or
// "=" for no change.
type editCase struct {
	edit Edit
	want string
	is   error
}

func runEdits(t *testing.T, m *Map, cases []editCase) *state {
	t.Helper()
	w := newState(*m)
	for i, c := range cases {
		before := w.snapshot().Encode()
		changed, err := w.apply(AnyVersion, c.edit)
		switch {
		case c.want == "" && c.is == nil && (err != nil || !changed):
			t.Errorf("%d: %T %+v: changed %v, %v", i, c.edit, c.edit, changed, err)
		case c.want == "=" && (err != nil || changed):
			t.Errorf("%d: %T %+v: changed %v, %v; want nothing changed", i, c.edit, c.edit, changed, err)
		case c.is != nil && (!errors.Is(err, c.is) || !strings.Contains(err.Error(), c.want)):
			t.Errorf("%d: %T %+v: %v; want %v, %q", i, c.edit, c.edit, err, c.is, c.want)
		}
		if after := w.snapshot().Encode(); !changed && !slices.Equal(before, after) {
			t.Errorf("%d: %T: the map changed", i, c.edit)
		}
		if err := w.snapshot().Validate(); err != nil {
			t.Errorf("%d: %T: %v", i, c.edit, err)
		}
	}
	return w
}

func TestNodesAreRegisteredDrainedAndRemoved(t *testing.T) {
	w := runEdits(t, sample(), []editCase{
		{edit: NewRegisterNode(Node{ID: "f", PeerAddr: "f:1", Storage: true, Zone: "x", Level: 2})},
		{edit: NewRegisterNode(Node{ID: "f", PeerAddr: "f:1", Storage: true, Zone: "x", Level: 2}), want: "="},
		// The address changed.
		{edit: NewRegisterNode(Node{ID: "f", PeerAddr: "f:2", Storage: true, Zone: "x", Level: 2})},
		{edit: NewRegisterNode(Node{ID: "f", Level: 2}), want: "neither a gateway", is: ErrRejected},
		// A draining node keeps draining.
		{edit: NewRegisterNode(Node{ID: "b", PeerAddr: "b:2", Storage: true, Level: 2})},
		{
			edit: NewRegisterNode(Node{ID: "a", Gateway: true, Level: 2}), want: "holds replicas of 4 shards",
			is: ErrRejected,
		},
		{edit: NewRegisterNode(Node{ID: "e", Storage: true, Level: 2}), want: "empty data directory", is: ErrRemoved},
		{edit: NewRegisterNode(Node{ID: "f", Storage: true, Level: 1}), want: "upgrade the node", is: ErrRejected},
		{edit: NewRegisterNode(Node{ID: "e e", Storage: true, Level: 2}), want: "letters, digits", is: ErrRejected},
		{edit: NewSetNodeState("zz", Draining), is: ErrNotFound},
		{edit: NewSetNodeState("a", Removed), want: "drain it with", is: ErrRejected},
		// Node d is the target of a move.
		{edit: NewSetNodeState("d", Removed), want: "holds replicas of 1 shards", is: ErrRejected},
		{edit: NewSetNodeState("e", Active), is: ErrRemoved},
		{edit: NewSetNodeState("a", Leaving)},
		{edit: NewRegisterNode(Node{ID: "a", PeerAddr: "a:9", Storage: true, Level: 2})}, // the node stays Leaving
		{edit: NewSetNodeState("a", Removed), want: "drain it with", is: ErrRejected},
		{edit: &catalogv1.StartMove{Shard: 0, From: "b", To: "a"}, is: ErrRejected},
		{edit: NewSetNodeState("a", Active)},
		{edit: NewSetNodeState("a", 0), want: "node state 0", is: ErrRejected},
		{edit: NewSetNodeState("a", Draining)},
		{edit: NewSetNodeState("a", Draining), want: "="},
		{edit: NewSetNodeState("a", Active)},
		{edit: NewSetNodeState("f", Removed)},
		{edit: NewRegisterNode(Node{ID: "f", Storage: true, Level: 2}), is: ErrRemoved},
	})
	if n := w.m.Node("f"); n.PeerAddr != "f:2" || n.State != Removed {
		t.Errorf("%+v", n)
	}
	if n := w.m.Node("b"); n.State != Draining || n.PeerAddr != "b:2" {
		t.Errorf("%+v", n)
	}
}

func TestTheLevelFollowsTheLowestAndNeverFalls(t *testing.T) {
	w := runEdits(t, sample(), []editCase{
		{edit: &catalogv1.RaiseLevel{Level: 3}, want: "a node supports only level 2", is: ErrRejected},
		{edit: &catalogv1.RaiseLevel{Level: 2}, want: "="},
		{edit: NewRegisterNode(Node{ID: "a", Storage: true, Level: 3})},
		// Node c is still at level 2.
		{edit: &catalogv1.RaiseLevel{Level: 3}, want: "a node supports only level 2", is: ErrRejected},
		{edit: NewRegisterNode(Node{ID: "c", Storage: true, Level: 5})},
		// A downgrade is allowed until the level is raised.
		{edit: NewRegisterNode(Node{ID: "a", Storage: true, Level: 2})},
		{edit: NewRegisterNode(Node{ID: "a", Storage: true, Level: 4})},
		// Node d is at level 3. Node e, at level 1, was removed and is ignored.
		{edit: &catalogv1.RaiseLevel{Level: 3}},
		{edit: &catalogv1.RaiseLevel{Level: 1}, want: "="},
		{edit: NewRegisterNode(Node{ID: "a", Storage: true, Level: 2}), want: "requires level 3", is: ErrRejected},
		{edit: NewRegisterNode(Node{ID: "new", Storage: true, Level: 2}), want: "upgrade the node", is: ErrRejected},
		{edit: NewRegisterNode(Node{ID: "new", Storage: true, Level: 3})},
	})
	if w.m.Level != 3 {
		t.Errorf("level = %d, want 3", w.m.Level)
	}
}

// The nodes register again with new addresses, and two of them swap addresses.
func TestNodesCanSwapAddresses(t *testing.T) {
	w := runEdits(t, sample(), []editCase{
		{edit: NewRegisterNode(Node{ID: "b", PeerAddr: "10.0.0.1:7403", Storage: true, Level: 2})},
		{edit: NewRegisterNode(Node{ID: "a", PeerAddr: "10.0.0.2:7403", Storage: true, Level: 2})},
		{edit: NewRegisterNode(Node{ID: "c", PeerAddr: "10.0.1.3:7403", Storage: true, Level: 2})},
	})
	if w.m.Node("a").PeerAddr != "10.0.0.2:7403" || w.m.Node("b").PeerAddr != "10.0.0.1:7403" ||
		w.m.Node("c").PeerAddr != "10.0.1.3:7403" {
		t.Errorf("%+v", w.m.Nodes)
	}
}

func TestNodeLimit(t *testing.T) {
	m := sample()
	for i := range MaxNodes - len(m.Nodes) {
		n := m.Nodes[4]
		n.ID = "n" + kv.ReplicaID("", uint64(i))
		m.Nodes = putNode(m.Nodes, n)
	}
	runEdits(t, m, []editCase{
		{
			edit: NewRegisterNode(Node{ID: "one-more", Storage: true, Level: 2}), is: ErrRejected,
			want: "reached the limit",
		},
		{edit: NewRegisterNode(Node{ID: "a", Storage: true, Level: 2})},
	})
}

func TestReplicasMoveOneAtATime(t *testing.T) {
	w := runEdits(t, sample(), []editCase{
		{edit: &catalogv1.StartMove{Shard: 0, From: "b", To: "d"}},
		{edit: &catalogv1.StartMove{Shard: 0, From: "b", To: "d"}, want: "="},
		{edit: &catalogv1.StartMove{Shard: 0, From: "c", To: "d"}, want: "finish or cancel", is: ErrRejected},
		{edit: NewSetReplicas(0, []Replica{{Node: "a"}}), want: "finish or cancel", is: ErrRejected},
		{edit: &catalogv1.FinishSplit{Shard: 0, At: 5, New: 50}, want: "finish or cancel", is: ErrRejected},
		{edit: &catalogv1.FinishMove{Shard: 0}, want: "no ID yet", is: ErrRejected},
		{edit: &catalogv1.SetReplicaID{Shard: 0, Node: "d", Id: kv.ReplicaID("d", 77)}},
		{edit: &catalogv1.SetReplicaID{Shard: 0, Node: "d", Id: kv.ReplicaID("d", 77)}, want: "="},
		{
			edit: &catalogv1.SetReplicaID{Shard: 0, Node: "d", Id: kv.ReplicaID("d", 78)}, want: "already",
			is: ErrRejected,
		},
		{edit: &catalogv1.SetReplicaID{Shard: 0, Node: "e", Id: kv.ReplicaID("e", 78)}, is: ErrNotFound},
		// A recorded replica ID does not make this a new move.
		{edit: &catalogv1.StartMove{Shard: 0, From: "b", To: "d"}, want: "="},
		{edit: &catalogv1.FinishMove{Shard: 0}},
		{edit: &catalogv1.FinishMove{Shard: 0}, want: "has no replica move in progress", is: ErrRejected},
		{edit: &catalogv1.CancelMove{Shard: 0}, want: "="},
		{edit: &catalogv1.StartMove{Shard: 0, From: "b", To: "a"}, is: ErrRejected, want: "it has no replica there"},
		{edit: &catalogv1.StartMove{Shard: 0, From: "a", To: "b"}, is: ErrRejected, want: "which is draining"},
		{edit: &catalogv1.StartMove{Shard: 0, From: "a", To: "e"}, is: ErrRejected, want: "which is removed"},
		{
			edit: &catalogv1.StartMove{Shard: 0, From: "a", To: "c"}, is: ErrRejected,
			want: "already has a replica there",
		},
		{edit: &catalogv1.StartMove{Shard: 0}, is: ErrRejected, want: "without a source or target"},
		{edit: &catalogv1.StartMove{Shard: 5, From: "a", To: "c"}, is: ErrNotFound},
		{edit: &catalogv1.StartMove{Shard: 0, From: "a"}},
		{edit: &catalogv1.CancelMove{Shard: 0}},
		{edit: &catalogv1.StartMove{Shard: 0, From: "a"}},
		{edit: &catalogv1.FinishMove{Shard: 0}},
		{edit: &catalogv1.StartMove{Shard: 0, To: "a"}},
		{edit: &catalogv1.SetReplicaID{Shard: 0, Node: "a", Id: kv.ReplicaID("a", 79)}},
		{edit: &catalogv1.FinishMove{Shard: 0}},
		{edit: &catalogv1.FinishMove{Shard: 1}}, // the move in the sample map
		{edit: &catalogv1.StartMove{Shard: CatalogShard, From: "b", To: "d"}},
		{edit: &catalogv1.SetReplicaID{Shard: CatalogShard, Node: "c", Id: kv.ReplicaID("c", 80)}},
		{edit: NewSetReplicas(9, []Replica{{Node: "c"}})},
		{edit: NewSetReplicas(9, []Replica{{Node: "c"}, {Node: "c"}}), is: ErrRejected, want: "two replicas"},
		{edit: NewSetReplicas(9, nil), is: ErrRejected, want: "0 replicas"},
	})
	mustEqual(t, w.m.Shard(0).Replicas,
		[]Replica{{"d", kv.ReplicaID("d", 77)}, {"c", kv.ReplicaID("c", 12)}, {"a", kv.ReplicaID("a", 79)}})
	mustEqual(t, w.m.Shard(1).Replicas[1], Replica{"d", kv.ReplicaID("d", 23)})
	mustEqual(t, *w.m.Catalog.Moving, Move{From: "b", To: "d"})
}

func TestShardsSplitAndSettingsChange(t *testing.T) {
	w := runEdits(t, sample(), []editCase{
		{edit: &catalogv1.FinishSplit{Shard: 9, At: 1500, New: 100}},
		{edit: &catalogv1.FinishSplit{Shard: 9, At: 1500, New: 100}, want: "="},
		{
			edit: &catalogv1.FinishSplit{Shard: 9, At: 1500, New: 101}, is: ErrRejected,
			want: "both parts need at least one slot",
		},
		{
			edit: &catalogv1.FinishSplit{Shard: 9, At: 1024, New: 101}, is: ErrRejected,
			want: "both parts need at least one slot",
		},
		{edit: &catalogv1.FinishSplit{Shard: 9, At: 1499, New: 100}, is: ErrRejected, want: "shard ID 100 is in use"},
		{edit: &catalogv1.FinishSplit{Shard: CatalogShard, At: 1, New: 101}, is: ErrRejected, want: "no slots"},
		{edit: &catalogv1.FinishSplit{Shard: 9, At: 1100, New: CatalogShard}, is: ErrRejected, want: "no slots"},
		{edit: &catalogv1.FinishSplit{Shard: 77, At: 1, New: 101}, is: ErrNotFound},
		{edit: &catalogv1.SetSchema{Text: []byte("more")}},
		{edit: &catalogv1.SetSchema{Text: []byte("more")}, want: "="},
		{edit: &catalogv1.SetReplication{Replicas: 5}},
		{edit: &catalogv1.SetKeys{Text: []byte("hashes")}},
		{edit: &catalogv1.SetKeys{Text: []byte("hashes")}, want: "="},
		{edit: &catalogv1.SetReplication{}, is: ErrRejected, want: "replication factor is 0"},
		{edit: &catalogv1.Initialize{Map: initialMapOf(sample()).Proto()}, want: "="},
	})
	child := w.m.ShardOf(1500)
	mustEqual(t, *child, Shard{
		ID: 100, First: 1500, Last: 2047, Replicas: []Replica{{Node: "a"}, {Node: "b"}, {Node: "c"}}, Version: 1,
		Changed: 901,
	})
	if w.m.ShardOf(1499).ID != 9 || w.m.Replication != 5 || string(w.m.Schema) != "more" || w.m.SettingsVersion != 903 {
		t.Errorf("%+v", w.m)
	}
}

func TestInitializeRejectsSecondCluster(t *testing.T) {
	other := initialMapOf(sample())
	other.ClusterID = "another"
	runEdits(t, sample(), []editCase{
		{edit: &catalogv1.Initialize{Map: other.Proto()}, is: ErrRejected, want: "already belongs to cluster"},
	})
	w := newState(Map{})
	if _, err := w.apply(AnyVersion, &catalogv1.SetReplication{Replicas: 1}); !errors.Is(err, ErrUninitialized) {
		t.Error(err)
	}
	if _, err := w.apply(AnyVersion, &catalogv1.Initialize{Map: sample().Proto()}); !errors.Is(err, ErrRejected) {
		t.Errorf("initial map of version %d: got %v, want ErrRejected", sample().Version, err)
	}
}

func TestConflictingEditsAreStale(t *testing.T) {
	for _, c := range []struct {
		edit  Edit
		since uint64
	}{
		{&catalogv1.StartMove{Shard: 9, From: "a", To: "d"}, 890},
		{&catalogv1.FinishMove{Shard: 1}, 899},
		{NewSetNodeState("a", Draining), 5},
		{NewRegisterNode(Node{ID: "a", Storage: true, PeerAddr: "new", Level: 2}), 5},
		{&catalogv1.SetSchema{Text: []byte("x")}, 7},
		{&catalogv1.SetReplication{Replicas: 1}, 7},
		{&catalogv1.FinishSplit{Shard: 9, At: 1500, New: 100}, 890},
		{&catalogv1.SetReplicaID{Shard: 9, Node: "a", Id: kv.ReplicaID("a", 1)}, 890},
		{NewSetReplicas(9, []Replica{{Node: "a"}}), 890},
		{&catalogv1.CancelMove{Shard: 1}, 899},
	} {
		w := newState(*sample())
		if _, err := w.apply(c.since-1, c.edit); !errors.Is(err, ErrStale) || w.m.Version != 900 {
			t.Errorf("%T, seen %d: %v", c.edit, c.since-1, err)
		}
		if changed, err := w.apply(c.since, c.edit); err != nil || !changed || w.m.Version != 901 {
			t.Errorf("%T, seen %d: %v", c.edit, c.since, err)
		}
		// A retry after a lost response succeeds without a change.
		if _, finish := c.edit.(*catalogv1.FinishMove); !finish {
			if changed, err := w.apply(c.since, c.edit); err != nil || changed {
				t.Errorf("%T again: %v", c.edit, err)
			}
		}
	}
}

func TestFastForwardTakesOnlyANewerMapOfTheSameCluster(t *testing.T) {
	w := newState(Map{})
	for _, m := range []*Map{initialMapOf(sample()), sample(), initialMapOf(sample())} {
		applyEncoded(t, w, &catalogv1.FastForward{Map: m.Proto()})
	}
	mustEqual(t, w.snapshot(), sample())
	other := sample()
	other.Version, other.ClusterID = other.Version+1, "other"
	if _, err := w.apply(AnyVersion, &catalogv1.FastForward{Map: other.Proto()}); !errors.Is(err, ErrRejected) {
		t.Errorf("map of another cluster: %v", err)
	}
}
