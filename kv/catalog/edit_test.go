package catalog

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv"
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
		{edit: RegisterNode{ID: "f", Incarnation: 6, PeerAddr: "f:1", Storage: true, Zone: "x", Level: 2}},
		{edit: RegisterNode{ID: "f", Incarnation: 6, PeerAddr: "f:1", Storage: true, Zone: "x", Level: 2}, want: "="},
		{edit: RegisterNode{ID: "f", PeerAddr: "f:2", Storage: true, Zone: "x", Level: 2}}, // the address changed
		{edit: RegisterNode{ID: "f", Incarnation: 7, Storage: true, Level: 2}, want: "its data was wiped", is: ErrWiped},
		{edit: RegisterNode{ID: "f", Incarnation: 6, Level: 2}, want: "neither a gateway", is: ErrRejected},
		{edit: RegisterNode{ID: "b", PeerAddr: "b:2", Storage: true, Level: 2}}, // a draining node keeps draining
		{edit: RegisterNode{ID: "a", Gateway: true, Level: 2}, want: "holds replicas of 4 shards", is: ErrRejected},
		{edit: RegisterNode{ID: "e", Storage: true, Level: 2}, want: "empty data directory", is: ErrRemoved},
		{edit: RegisterNode{ID: "f", Storage: true, Level: 1}, want: "upgrade the node", is: ErrRejected},
		{edit: RegisterNode{ID: "e e", Storage: true, Level: 2}, want: "letters, digits", is: ErrRejected},
		{edit: SetNodeState{ID: "zz", State: Draining}, is: ErrNotFound},
		{edit: SetNodeState{ID: "a", State: Removed}, want: "drain it with", is: ErrRejected},
		{edit: SetNodeState{ID: "d", State: Removed}, want: "holds replicas of 1 shards", is: ErrRejected}, // Node d is the target of a move.
		{edit: SetNodeState{ID: "e", State: Active}, is: ErrRemoved},
		{edit: SetNodeState{ID: "a", State: Leaving}},
		{edit: RegisterNode{ID: "a", PeerAddr: "a:9", Storage: true, Level: 2}}, // the node stays Leaving
		{edit: SetNodeState{ID: "a", State: Removed}, want: "drain it with", is: ErrRejected},
		{edit: StartMove{Shard: 0, From: "b", To: "a"}, is: ErrRejected},
		{edit: SetNodeState{ID: "a", State: Active}},
		{edit: SetNodeState{ID: "a"}, want: "node state 0", is: ErrRejected},
		{edit: SetNodeState{ID: "a", State: Draining}},
		{edit: SetNodeState{ID: "a", State: Draining}, want: "="},
		{edit: SetNodeState{ID: "a", State: Active}},
		{edit: SetNodeState{ID: "f", State: Removed}},
		{edit: RegisterNode{ID: "f", Storage: true, Level: 2}, is: ErrRemoved},
	})
	if n := w.m.Node("f"); n.PeerAddr != "f:2" || n.Incarnation != 6 || n.State != Removed {
		t.Errorf("%+v", n)
	}
	if n := w.m.Node("b"); n.State != Draining || n.PeerAddr != "b:2" {
		t.Errorf("%+v", n)
	}
}

func TestTheLevelFollowsTheLowestAndNeverFalls(t *testing.T) {
	w := runEdits(t, sample(), []editCase{
		{edit: RaiseLevel{Level: 3}, want: "a node supports only level 2", is: ErrRejected},
		{edit: RaiseLevel{Level: 2}, want: "="},
		{edit: RegisterNode{ID: "a", Storage: true, Level: 3}},
		{edit: RaiseLevel{Level: 3}, want: "a node supports only level 2", is: ErrRejected}, // Node c is still at level 2.
		{edit: RegisterNode{ID: "c", Storage: true, Level: 5}},
		{edit: RegisterNode{ID: "a", Storage: true, Level: 2}}, // a downgrade is allowed until the level is raised
		{edit: RegisterNode{ID: "a", Storage: true, Level: 4}},
		{edit: RaiseLevel{Level: 3}}, // Node d is at level 3. Node e, at level 1, was removed and is ignored.
		{edit: RaiseLevel{Level: 1}, want: "="},
		{edit: RegisterNode{ID: "a", Storage: true, Level: 2}, want: "requires level 3", is: ErrRejected},
		{edit: RegisterNode{ID: "new", Storage: true, Level: 2}, want: "upgrade the node", is: ErrRejected},
		{edit: RegisterNode{ID: "new", Storage: true, Level: 3}},
	})
	if w.m.Level != 3 {
		t.Errorf("level = %d, want 3", w.m.Level)
	}
}

// The nodes register again with new addresses, and two of them swap addresses.
func TestNodesCanSwapAddresses(t *testing.T) {
	w := runEdits(t, sample(), []editCase{
		{edit: RegisterNode{ID: "b", PeerAddr: "10.0.0.1:7403", Storage: true, Level: 2}},
		{edit: RegisterNode{ID: "a", PeerAddr: "10.0.0.2:7403", Storage: true, Level: 2}},
		{edit: RegisterNode{ID: "c", PeerAddr: "10.0.1.3:7403", Storage: true, Level: 2}},
	})
	if w.m.Node("a").PeerAddr != "10.0.0.2:7403" || w.m.Node("b").PeerAddr != "10.0.0.1:7403" || w.m.Node("c").PeerAddr != "10.0.1.3:7403" {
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
		{edit: RegisterNode{ID: "one-more", Storage: true, Level: 2}, is: ErrRejected, want: "reached the limit"},
		{edit: RegisterNode{ID: "a", Storage: true, Level: 2}},
	})
}

func TestReplicasMoveOneAtATime(t *testing.T) {
	w := runEdits(t, sample(), []editCase{
		{edit: StartMove{Shard: 0, From: "b", To: "d"}},
		{edit: StartMove{Shard: 0, From: "b", To: "d"}, want: "="},
		{edit: StartMove{Shard: 0, From: "c", To: "d"}, want: "finish or cancel", is: ErrRejected},
		{edit: SetReplicas{Shard: 0, Replicas: []Replica{{Node: "a"}}}, want: "finish or cancel", is: ErrRejected},
		{edit: FinishSplit{Shard: 0, At: 5, New: 50}, want: "finish or cancel", is: ErrRejected},
		{edit: FinishMove{Shard: 0}, want: "no ID yet", is: ErrRejected},
		{edit: SetReplicaID{Shard: 0, Node: "d", ID: kv.ReplicaID("d", 77)}},
		{edit: SetReplicaID{Shard: 0, Node: "d", ID: kv.ReplicaID("d", 77)}, want: "="},
		{edit: SetReplicaID{Shard: 0, Node: "d", ID: kv.ReplicaID("d", 78)}, want: "already", is: ErrRejected},
		{edit: SetReplicaID{Shard: 0, Node: "e", ID: kv.ReplicaID("e", 78)}, is: ErrNotFound},
		{edit: StartMove{Shard: 0, From: "b", To: "d"}, want: "="}, // A recorded replica ID does not make this a new move.
		{edit: FinishMove{Shard: 0}},
		{edit: FinishMove{Shard: 0}, want: "has no replica move in progress", is: ErrRejected},
		{edit: CancelMove{Shard: 0}, want: "="},
		{edit: StartMove{Shard: 0, From: "b", To: "a"}, is: ErrRejected, want: "it has no replica there"},
		{edit: StartMove{Shard: 0, From: "a", To: "b"}, is: ErrRejected, want: "which is draining"},
		{edit: StartMove{Shard: 0, From: "a", To: "e"}, is: ErrRejected, want: "which is removed"},
		{edit: StartMove{Shard: 0, From: "a", To: "c"}, is: ErrRejected, want: "already has a replica there"},
		{edit: StartMove{Shard: 0}, is: ErrRejected, want: "without a source or target"},
		{edit: StartMove{Shard: 5, From: "a", To: "c"}, is: ErrNotFound},
		{edit: StartMove{Shard: 0, From: "a"}},
		{edit: CancelMove{Shard: 0}},
		{edit: StartMove{Shard: 0, From: "a"}},
		{edit: FinishMove{Shard: 0}},
		{edit: StartMove{Shard: 0, To: "a"}},
		{edit: SetReplicaID{Shard: 0, Node: "a", ID: kv.ReplicaID("a", 79)}},
		{edit: FinishMove{Shard: 0}},
		{edit: FinishMove{Shard: 1}}, // the move in the sample map
		{edit: StartMove{Shard: CatalogShard, From: "b", To: "d"}},
		{edit: SetReplicaID{Shard: CatalogShard, Node: "c", ID: kv.ReplicaID("c", 80)}},
		{edit: SetReplicas{Shard: 9, Replicas: []Replica{{Node: "c"}}}},
		{edit: SetReplicas{Shard: 9, Replicas: []Replica{{Node: "c"}, {Node: "c"}}}, is: ErrRejected, want: "two replicas"},
		{edit: SetReplicas{Shard: 9}, is: ErrRejected, want: "0 replicas"},
	})
	mustEqual(t, w.shard(0).Replicas, []Replica{{"d", kv.ReplicaID("d", 77)}, {"c", kv.ReplicaID("c", 12)}, {"a", kv.ReplicaID("a", 79)}})
	mustEqual(t, w.shard(1).Replicas[1], Replica{"d", kv.ReplicaID("d", 23)})
	mustEqual(t, *w.m.Catalog.Moving, Move{From: "b", To: "d"})
}

func TestShardsSplitAndSettingsChange(t *testing.T) {
	w := runEdits(t, sample(), []editCase{
		{edit: FinishSplit{Shard: 9, At: 1500, New: 100}},
		{edit: FinishSplit{Shard: 9, At: 1500, New: 100}, want: "="},
		{edit: FinishSplit{Shard: 9, At: 1500, New: 101}, is: ErrRejected, want: "both parts need at least one slot"},
		{edit: FinishSplit{Shard: 9, At: 1024, New: 101}, is: ErrRejected, want: "both parts need at least one slot"},
		{edit: FinishSplit{Shard: 9, At: 1499, New: 100}, is: ErrRejected, want: "shard ID 100 is in use"},
		{edit: FinishSplit{Shard: CatalogShard, At: 1, New: 101}, is: ErrRejected, want: "no slots"},
		{edit: FinishSplit{Shard: 9, At: 1100, New: CatalogShard}, is: ErrRejected, want: "no slots"},
		{edit: FinishSplit{Shard: 77, At: 1, New: 101}, is: ErrNotFound},
		{edit: SetSchema{Text: []byte("more")}},
		{edit: SetSchema{Text: []byte("more")}, want: "="},
		{edit: SetReplication{Replicas: 5}},
		{edit: SetKeys{Text: []byte("hashes")}},
		{edit: SetKeys{Text: []byte("hashes")}, want: "="},
		{edit: SetReplication{}, is: ErrRejected, want: "replication factor is 0"},
		{edit: Initialize{Map: initialMapOf(sample())}, want: "="},
	})
	child := w.m.ShardOf(1500)
	mustEqual(t, *child, Shard{ID: 100, First: 1500, Last: 2047, Replicas: []Replica{{Node: "a"}, {Node: "b"}, {Node: "c"}}, Gen: 1, Changed: 901})
	if w.m.ShardOf(1499).ID != 9 || w.m.Replication != 5 || string(w.m.Schema) != "more" || w.m.SettingsVersion != 903 {
		t.Errorf("%+v", w.m)
	}
}

func TestInitializeRejectsSecondCluster(t *testing.T) {
	other := initialMapOf(sample())
	other.ClusterID = "another"
	runEdits(t, sample(), []editCase{{edit: Initialize{Map: other}, is: ErrRejected, want: "already belongs to cluster"}})
	w := newState(Map{})
	if _, err := w.apply(AnyVersion, SetReplication{Replicas: 1}); !errors.Is(err, ErrUninitialized) {
		t.Error(err)
	}
	if _, err := w.apply(AnyVersion, Initialize{Map: sample()}); !errors.Is(err, ErrRejected) {
		t.Errorf("initial map of version %d: got %v, want ErrRejected", sample().Version, err)
	}
}

func TestConflictingEditsAreStale(t *testing.T) {
	for _, c := range []struct {
		edit  Edit
		since uint64
	}{
		{StartMove{Shard: 9, From: "a", To: "d"}, 890},
		{FinishMove{Shard: 1}, 899},
		{SetNodeState{ID: "a", State: Draining}, 5},
		{RegisterNode{ID: "a", Storage: true, PeerAddr: "new", Level: 2}, 5},
		{SetSchema{Text: []byte("x")}, 7},
		{SetReplication{Replicas: 1}, 7},
		{FinishSplit{Shard: 9, At: 1500, New: 100}, 890},
		{SetReplicaID{Shard: 9, Node: "a", ID: kv.ReplicaID("a", 1)}, 890},
		{SetReplicas{Shard: 9, Replicas: []Replica{{Node: "a"}}}, 890},
		{CancelMove{Shard: 1}, 899},
	} {
		w := newState(*sample())
		if _, err := w.apply(c.since-1, c.edit); !errors.Is(err, ErrStale) || w.m.Version != 900 {
			t.Errorf("%T, seen %d: %v", c.edit, c.since-1, err)
		}
		if changed, err := w.apply(c.since, c.edit); err != nil || !changed || w.m.Version != 901 {
			t.Errorf("%T, seen %d: %v", c.edit, c.since, err)
		}
		// A retry after a lost response succeeds without a change.
		if _, finish := c.edit.(FinishMove); !finish {
			if changed, err := w.apply(c.since, c.edit); err != nil || changed {
				t.Errorf("%T again: %v", c.edit, err)
			}
		}
	}
}

func TestFastForwardTakesOnlyANewerMapOfTheSameCluster(t *testing.T) {
	w := newState(Map{})
	for _, m := range []*Map{initialMapOf(sample()), sample(), initialMapOf(sample())} {
		applyEncoded(t, w, FastForward{Map: m})
	}
	mustEqual(t, w.snapshot(), sample())
	other := sample()
	other.Version, other.ClusterID = other.Version+1, "other"
	if _, err := w.apply(AnyVersion, FastForward{Map: other}); !errors.Is(err, ErrRejected) {
		t.Errorf("map of another cluster: %v", err)
	}
	mustBeGolden(t, "fastforward.v2", mustCommand(t, 5, FastForward{Map: sample()}))
}
