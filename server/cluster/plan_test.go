package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/proto/clocktest"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

// testMap returns a map with n nodes, n shards and a replication factor of 3.
func testMap(t *testing.T, n int) *catalog.Map { return testMapWithReplication(t, n, 3) }

func testMapWithReplication(t *testing.T, n, replication int) *catalog.Map {
	t.Helper()
	m := catalog.Map{ClusterID: "c", Replication: replication}
	replicas := func(i int) (out []catalog.Replica) {
		for k := range replication {
			out = append(out, catalog.Replica{Node: fmt.Sprintf("n%02d", (i+k)%n)})
		}
		return out
	}
	for i := range n {
		m.Nodes = append(m.Nodes, catalog.Node{
			ID: fmt.Sprintf("n%02d", i), Storage: true, State: catalog.Active, Level: graph.CurrentFeatureLevel,
		})
		s := catalog.Shard{ID: uint32(i), Replicas: replicas(i)}
		s.First, s.Last = catalog.SlotRange(i, n)
		m.Shards = append(m.Shards, s)
	}
	m.Catalog.Replicas = replicas(0)
	first, err := catalog.InitialMap(m)
	if err != nil {
		t.Fatal(err)
	}
	return first
}

// testReconciler returns a reconciler that last saw the unreachable nodes an hour ago, and all
// other nodes just now.
func testReconciler(m *catalog.Map, now time.Time, maxDead int, unreachable ...int) *reconciler {
	l := &reconciler{
		deadAfter: 5 * time.Minute, maxDead: maxDead, lastSeen: map[string]time.Time{}, tasks: newTaskRunner(1, nil),
	}
	l.leaderSince = now.Add(-2 * time.Hour)
	for _, n := range m.Nodes {
		l.lastSeen[n.ID] = now
	}
	for _, i := range unreachable {
		l.lastSeen[m.Nodes[i].ID] = now.Add(-time.Hour)
	}
	return l
}

// A network partition must not cause all data on the other side to be copied.
func TestTooManyUnreachableNodesAreNotReplaced(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		nodes, most int
		silent      []int
		dead        int
	}{
		{3, 0, []int{1}, 1},
		{3, 0, []int{1, 2}, 0},
		{5, 0, []int{0, 1}, 0},
		{8, 0, []int{0, 1}, 2},
		{8, 0, []int{0, 1, 2}, 0},
		{8, 3, []int{0, 1, 2}, 3},
		{8, 1, []int{0, 1}, 0},
		{12, 0, []int{0, 1, 2, 3, 4, 5}, 0},
	} {
		m := testMap(t, c.nodes)
		l := testReconciler(m, now, c.most, c.silent...)
		status := l.clusterStatus(m, nil, nil, now)
		if countTrue(status.Dead) != c.dead {
			t.Errorf("%+v: unexpected dead nodes %v", c, status.Dead)
		}
		if n := countTrue(status.Unreachable); n != len(c.silent) {
			t.Errorf("%+v: unexpected unreachable nodes %v", c, status.Unreachable)
		}
		warnings := strings.Join(l.clusterWarnings(m, status, now), "\n")
		if c.dead == 0 != strings.Contains(warnings, "so none will be replaced") ||
			c.dead > 0 != strings.Contains(warnings, "considered dead") {
			t.Errorf("%+v: %s", c, warnings)
		}
	}
}

func countTrue(m map[string]bool) (n int) {
	for _, v := range m {
		if v {
			n++
		}
	}
	return n
}

// Nodes without replicas do not count toward the limit on dead nodes.
func TestDrainingNodesDoNotCountTowardMaxDead(t *testing.T) {
	now, m := time.Now(), testMap(t, 8)
	m.Nodes[0].State, m.Nodes[1].State = catalog.Leaving, catalog.Draining
	// Has no replicas.
	m.Nodes = append(m.Nodes, catalog.Node{
		ID: "n99", Storage: true, State: catalog.Active, Level: graph.CurrentFeatureLevel, Changed: 1,
	})
	l := testReconciler(m, now, 0, 0, 1, 2, 3, 8)
	status := l.clusterStatus(m, nil, nil, now)
	for i, want := range []bool{true, true, true, true, false} {
		if status.Dead[m.Nodes[i].ID] != want {
			t.Errorf("node %d: dead = %v, want the opposite", i, status.Dead[m.Nodes[i].ID])
		}
	}
	warnings := strings.Join(l.clusterWarnings(m, status, now), "\n")
	for _, want := range []string{
		"node n00 is unreachable and leaving: ", "replicas are being rebuilt on other nodes",
		"is unreachable and draining", "node n02 is considered dead",
	} {
		if !strings.Contains(warnings, want) {
			t.Errorf("%q is missing in:\n%s", want, warnings)
		}
	}
}

func TestWarningForUnreachableNode(t *testing.T) {
	now, m := time.Now(), testMap(t, 5)
	l := testReconciler(m, now, 0)
	l.lastSeen["n01"] = now.Add(-40 * time.Second)
	status := l.clusterStatus(m, nil, nil, now)
	warnings := strings.Join(l.clusterWarnings(m, status, now), "\n")
	want := "node n01 has been unreachable for 40s: its replicas will be rebuilt on other nodes after 5m0s"
	if warnings != want {
		t.Errorf("%q", warnings)
	}
	if status.Dead["n01"] || !status.Unreachable["n01"] {
		t.Errorf("%+v", status)
	}
}

func TestWarningsPromiseOnlyPossibleRebuilds(t *testing.T) {
	for _, c := range []struct {
		nodes      int
		down       []string
		downFor    time.Duration
		want, omit string
	}{
		{
			3, []string{"n01"}, time.Minute, "for 1m0s: its replicas cannot be rebuilt without a spare node",
			"on other nodes",
		},
		{
			3, []string{"n01"}, time.Hour, "considered dead: its replicas cannot be rebuilt without a spare node",
			"on other nodes",
		},
		{4, []string{"n01"}, time.Hour, "considered dead: its replicas are being rebuilt", "cannot"},
		{3, []string{"n01", "n02"}, time.Minute, "its replicas cannot be rebuilt without a quorum", "on other nodes"},
		{7, []string{"n01", "n04"}, time.Minute, "only if at most cluster.max_dead_nodes (1) are still down", "spare"},
	} {
		now, m := time.Now(), testMap(t, c.nodes)
		l := testReconciler(m, now, 0)
		for _, id := range c.down {
			l.lastSeen[id] = now.Add(-c.downFor)
		}
		got := strings.Join(l.clusterWarnings(m, l.clusterStatus(m, nil, nil, now), now), "\n")
		if !strings.Contains(got, c.want) || strings.Contains(got, c.omit) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// The cluster map must be updated to match a Raft group that was recovered offline. It must also
// drop a replica that is on a dead node and not in the group, so that the replica can be replaced.
func sameEdits(got []catalog.Edit, want ...catalog.Edit) bool {
	return slices.EqualFunc(got, want, proto.Equal)
}

func TestCorrectiveEdits(t *testing.T) {
	unreachable := func(nodes ...string) catalog.ClusterStatus {
		status := catalog.ClusterStatus{Unreachable: map[string]bool{}, Dead: map[string]bool{}}
		for _, n := range nodes {
			status.Unreachable[n] = true
		}
		return status
	}
	dead := unreachable("n03")
	dead.Dead["n03"] = true
	moving := &catalog.Move{From: "n04", To: "n01"}
	cancel := []catalog.Edit{&catalogv1.CancelMove{Shard: 2}}
	setReplicas := func(nodes ...string) []catalog.Edit {
		var replicas []catalog.Replica
		for _, n := range nodes {
			replicas = append(replicas, catalog.Replica{Node: n, ID: n + "-1"})
		}
		return []catalog.Edit{catalog.NewSetReplicas(2, replicas)}
	}
	for _, c := range []struct {
		name   string
		voters []string // actual voters of shard 2, which the map places on n02, n03 and n04
		moving *catalog.Move
		sit    catalog.ClusterStatus
		want   []catalog.Edit
	}{
		{"healthy", []string{"n02", "n03", "n04"}, nil, unreachable(), nil},
		{
			"stale leader with two unreachable members", []string{"n02", "n03", "n04"}, nil,
			unreachable("n03", "n04"), nil,
		},
		{"rebuild on an unreachable node", []string{"n02", "n04"}, nil, unreachable("n03"), nil},
		{"a move", []string{"n02", "n03", "n04"}, moving, dead, nil},
		{"move and rebuild on an unreachable node", []string{"n02", "n04", "n01"}, moving, unreachable("n03"), nil},
		{"move and rebuild on a dead node", []string{"n02", "n04", "n01"}, moving, dead, cancel},
		{
			"rebuild on a dead node after the move is canceled", []string{"n02", "n04", "n01"}, nil, dead,
			setReplicas("n02", "n04", "n01"),
		},
		{"a dead voter is replaced by a move", []string{"n02", "n03", "n04"}, nil, dead, nil},
	} {
		m := testMap(t, 5)
		m.Shards[2].Moving = c.moving
		group := raftGroup{id: 2, leader: "n02"}
		for _, n := range c.voters {
			group.members = append(group.members, voter(n))
		}
		if got := correctiveEdits(m, map[uint32]raftGroup{2: group}, c.sit); !sameEdits(got, c.want...) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

func TestMaintenanceEdits(t *testing.T) {
	m := testMap(t, 4)
	if got := maintenanceEdits(m); len(got) != 0 {
		t.Errorf("%v", got)
	}
	m.Nodes[3].State = catalog.Leaving
	if got := maintenanceEdits(m); len(got) != 0 {
		t.Errorf("leaving node with replicas: got edits %v, want none", got)
	}
	for i := range m.Shards {
		m.Shards[i].Replicas = m.Catalog.Replicas // Place every shard on nodes n00, n01 and n02.
	}
	if got := maintenanceEdits(m); !sameEdits(got, catalog.NewSetNodeState("n03", catalog.Removed)) {
		t.Errorf("%v", got)
	}
}

func TestLevelRisesAfterDelay(t *testing.T) {
	const old, next = graph.CurrentFeatureLevel, graph.CurrentFeatureLevel + 1
	m, start := testMap(t, 3), time.Now()
	l := &reconciler{levelDelay: time.Hour}
	for _, step := range []struct {
		minute int
		levels [3]uint32
		raise  bool
	}{
		{100, [3]uint32{next, next, old}, false},
		{170, [3]uint32{next, next, next}, false}, // The time since the previous round does not count.
		{229, [3]uint32{next, next, next}, false},
		{230, [3]uint32{old, next, next}, false}, // A rollback restarts the delay.
		{231, [3]uint32{next, next, next}, false},
		{290, [3]uint32{next, next, next}, false},
		{291, [3]uint32{next, next, next}, true},
	} {
		for i, level := range step.levels {
			m.Nodes[i].Level = level
		}
		var want []catalog.Edit
		if step.raise {
			want = append(want, &catalogv1.RaiseLevel{Level: next})
		}
		if got := l.levelEdits(m, start.Add(time.Duration(step.minute)*time.Minute)); !sameEdits(got, want...) {
			t.Errorf("minute %d: got edits %v, want %v", step.minute, got, want)
		}
	}
}

func TestEditRequiresFeatureLevel(t *testing.T) {
	m := testMap(t, 3)
	m.Level = graph.FirstFeatureLevel - 1
	client := &catalogClient{maps: catalog.NewMapCache(m)}
	err := client.edit(t.Context(), catalog.AnyVersion, &catalogv1.FinishSplit{Shard: 0, At: 5, New: 9})
	if err == nil || !strings.Contains(err.Error(), "upgrade all nodes first") {
		t.Errorf("%v", err)
	}
}

func TestStaleOperationIsRetriedWithNewerMap(t *testing.T) {
	m := testMap(t, 3)
	client := &catalogClient{maps: catalog.NewMapCache(m)}
	var seen []uint64
	err := client.retryIfStale(t.Context(), func() error {
		seen = append(seen, client.maps.Map().Version)
		if len(seen) > 1 {
			return nil
		}
		go func() {
			next := *m
			next.Version++
			if err := client.maps.Apply(next.Since(0)); err != nil {
				t.Error(err)
			}
		}()
		return rejectOperation(fmt.Errorf("%w: injected conflict", catalog.ErrStale))
	})
	if err != nil || fmt.Sprint(seen) != "[1 2]" {
		t.Errorf("got error %v and map versions %v, want nil and [1 2]", err, seen)
	}
}

// mapStream counts the updates sent to a watcher.
type mapStream struct {
	peerv1.Cluster_WatchMapServer
	ctx  context.Context
	sent int
}

func (s *mapStream) Context() context.Context { return s.ctx }

func (s *mapStream) Send(*peerv1.WatchMapResponse) error {
	s.sent++
	return nil
}

// Two nodes that are partitioned from the catalog must not watch each other forever.
func TestWatchMapEndsWithoutLeaderContact(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		s := &service{catalog: &catalogClient{maps: catalog.NewMapCache(testMap(t, 3)), replica: &catalogReplica{}}}
		stream := &mapStream{ctx: t.Context()}
		if err := s.WatchMap(&peerv1.WatchMapRequest{}, stream); err == nil || stream.sent != 1 {
			t.Errorf("got %d updates and error %v, want 1 update and an error", stream.sent, err)
		}
	})
}

type defaultSchemaShards struct{ Shards }

func (defaultSchemaShards) Schema() *graph.Schema { return graph.DefaultSchema() }

func (defaultSchemaShards) ObserveFeatureLevel(uint32) {}

func TestEditSchemaWaitsForInitialMap(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		m, schema := &schemaManager{
			shards: defaultSchemaShards{}, catalog: &catalogClient{maps: catalog.NewMapCache(nil)},
		}, graph.DefaultSchema()
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var now *graph.Schema
		keep := func(s *graph.Schema) (*graph.Schema, error) {
			now = s
			return s, nil
		}
		if err := m.EditSchema(short, keep); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("before initialization: got %v, want a deadline error", err)
		}
		time.AfterFunc(time.Minute, func() {
			first := testMap(t, 3)
			first.Schema = schema.Encode()
			if err := m.catalog.maps.Apply(first.Since(0)); err != nil {
				t.Error(err)
			}
		})
		if err := m.EditSchema(t.Context(), keep); err != nil || now == nil {
			t.Errorf("after initialization: got %v, %v; want the unchanged schema", now, err)
		}
	})
}

// A malformed command would stop the catalog on every node.
func TestMalformedCommandIsNotProposed(t *testing.T) {
	res, err := (&catalogReplica{}).propose(t.Context(), []byte{2, 99, 0})
	if err != nil || !errors.Is(res.Err, catalog.ErrRejected) {
		t.Errorf("%+v, %v", res, err)
	}
}

// A move must finish even if its new replica gets another ID between the SetReplicaID and FinishMove edits.
func TestMoveFinishesAfterTargetIsRebuilt(t *testing.T) {
	machine := newTestCatalog(t, testMap(t, 4))
	edit := func(e catalog.Edit) {
		t.Helper()
		m := machine.MapCache().Map()
		cmd, err := catalog.EncodeCommand(m.Version, e)
		if err != nil {
			t.Fatal(err)
		}
		if res := machine.apply([][]byte{cmd})[0]; res.Err != nil {
			t.Fatalf("%T: %v", e, res.Err)
		}
	}
	edit(&catalogv1.StartMove{Shard: 0, From: "n00", To: "n03"})
	for number := uint64(1); machine.MapCache().Map().Shard(0).Moving != nil; number++ {
		if number > 2 {
			t.Fatal("the move did not finish after two edits")
		}
		group := raftGroup{
			id: 0, leader: "n01",
			members: []raftMember{{replica: kv.ReplicaID("n03", number), node: "n03", voter: true}},
		}
		edit(moveCompletionEdit(machine.MapCache().Map().Shard(0), group))
	}
	s := machine.MapCache().Map().Shard(0)
	if s.ReplicaIndex("n03") < 0 || s.ReplicaIndex("n00") >= 0 || moveCompletionEdit(s, raftGroup{}) != nil {
		t.Errorf("%+v", s)
	}
}
