package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/catalog"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// someMap has n nodes of level 2 and three copies of each of n shards and the catalog.
func someMap(t *testing.T, n int) *catalog.Map { return mapOf(t, n, 3) }

// mapOf is the same with so many copies.
func mapOf(t *testing.T, n, replication int) *catalog.Map {
	t.Helper()
	m := catalog.Map{ClusterID: "c", Replication: replication}
	copies := func(i int) (out []catalog.Replica) {
		for k := range replication {
			out = append(out, catalog.Replica{Node: fmt.Sprintf("n%02d", (i+k)%n)})
		}
		return out
	}
	for i := range n {
		m.Nodes = append(m.Nodes, catalog.Node{ID: fmt.Sprintf("n%02d", i), Storage: true, State: catalog.Active, Level: catalog.CurrentLevel})
		s := catalog.Shard{ID: uint32(i), Replicas: copies(i)}
		s.First, s.Last = catalog.SlotRange(i, n)
		m.Shards = append(m.Shards, s)
	}
	m.Catalog.Replicas = copies(0)
	first, err := catalog.InitialMap(m)
	if err != nil {
		t.Fatal(err)
	}
	return first
}

// leaderOver is a leader that has heard of all nodes just now, but of the silent ones an
// hour ago.
func leaderOver(m *catalog.Map, now time.Time, maxDead int, silent ...int) *leader {
	l := newLeader(&Member{cfg: Config{DeadAfter: 5 * time.Minute, MaxDead: maxDead}})
	l.begun = now.Add(-2 * time.Hour)
	for _, n := range m.Nodes {
		l.heard[n.ID] = now
	}
	for _, i := range silent {
		l.heard[m.Nodes[i].ID] = now.Add(-time.Hour)
	}
	return l
}

// A cut that takes many nodes away is not answered by copying all that they hold.
func TestManySilentNodesAreNotReplaced(t *testing.T) {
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
		m := someMap(t, c.nodes)
		l := leaderOver(m, now, c.most, c.silent...)
		sit := l.situation(m, nil, now)
		if countTrue(sit.Dead) != c.dead {
			t.Errorf("%+v: dead %v", c, sit.Dead)
		}
		if n := countTrue(sit.Unreachable); n != len(c.silent) {
			t.Errorf("%+v: away %v", c, sit.Unreachable)
		}
		told := strings.Join(l.remarks(m, sit, now), "\n")
		if c.dead == 0 != strings.Contains(told, "so none is") || c.dead > 0 != strings.Contains(told, "taken for dead") {
			t.Errorf("%+v: %s", c, told)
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

// Nodes that were given up, or hold nothing any more, do not use up the bound.
func TestNodesGivenUpDoNotCountAsMissed(t *testing.T) {
	now, m := time.Now(), someMap(t, 8)
	m.Nodes[0].State, m.Nodes[1].State = catalog.Leaving, catalog.Draining
	m.Nodes = append(m.Nodes, catalog.Node{ID: "n99", Storage: true, State: catalog.Active, Level: catalog.CurrentLevel, Changed: 1}) // holds nothing
	l := leaderOver(m, now, 0, 0, 1, 2, 3, 8)
	sit := l.situation(m, nil, now)
	for i, want := range []bool{true, true, true, true, false} {
		if sit.Dead[m.Nodes[i].ID] != want {
			t.Errorf("node %d: dead %v", i, sit.Dead[m.Nodes[i].ID])
		}
	}
	told := strings.Join(l.remarks(m, sit, now), "\n")
	for _, want := range []string{"node n00 does not answer: its copies are being made elsewhere, as it is leaving", "as it is draining", "node n02 is taken for dead"} {
		if !strings.Contains(told, want) {
			t.Errorf("%q is missing in:\n%s", want, told)
		}
	}
}

// Before the delay is over the remark says when it is.
func TestASilentNodeIsToldOfBeforeItIsDead(t *testing.T) {
	now, m := time.Now(), someMap(t, 5)
	l := leaderOver(m, now, 0)
	l.heard["n01"] = now.Add(-40 * time.Second)
	sit := l.situation(m, nil, now)
	told := strings.Join(l.remarks(m, sit, now), "\n")
	if want := "node n01 has not answered for 40s: after 5m0s its copies are made elsewhere"; told != want {
		t.Errorf("%q", told)
	}
	if sit.Dead["n01"] || !sit.Unreachable["n01"] {
		t.Errorf("%+v", sit)
	}
}

// Where a group goes on without most of its copies in the map, it was recovered, and the map follows. A
// move that waits for a copy on a lost node is given up, so that this one is replaced.
func TestTheMapFollowsWhatChangesOfMembersCannotEnd(t *testing.T) {
	away := func(nodes ...string) catalog.ClusterStatus {
		sit := catalog.ClusterStatus{Unreachable: map[string]bool{}, Dead: map[string]bool{}}
		for _, n := range nodes {
			sit.Unreachable[n] = true
		}
		return sit
	}
	dead := away("n03")
	dead.Dead["n03"] = true
	moving := &catalog.Move{From: "n04", To: "n01"}
	for _, c := range []struct {
		name   string
		voters []string // of shard 2, which is on n02, n03, n04
		moving *catalog.Move
		sit    catalog.ClusterStatus
		want   string
	}{
		{"all is well", []string{"n02", "n03", "n04"}, nil, away(), "[]"},
		{"two are silent and its members: it is a leader that does not know yet", []string{"n02", "n03", "n04"}, nil, away("n03", "n04"), "[]"},
		{"one is made anew on a silent node", []string{"n02", "n04"}, nil, away("n03"), "[]"},
		{"it was recovered", []string{"n02"}, nil, away("n03", "n04"), "[{2 [{n02 n02-1}]}]"},
		{"it was recovered while it moved", []string{"n02"}, moving, away("n03", "n04"), "[{2}]"},
		{"a move", []string{"n02", "n03", "n04"}, moving, dead, "[]"},
		{"a move, and another copy is made anew on a silent node", []string{"n02", "n04", "n01"}, moving, away("n03"), "[]"},
		{"on a dead node", []string{"n02", "n04", "n01"}, moving, dead, "[{2}]"},
		{"the map goes on without it, and with what has moved", []string{"n02", "n04", "n01"}, nil, dead, "[{2 [{n02 n02-1} {n04 n04-1} {n01 n01-1}]}]"},
		{"a dead voter is replaced by a move", []string{"n02", "n03", "n04"}, nil, dead, "[]"},
	} {
		m := someMap(t, 5)
		m.Shards[2].Moving = c.moving
		view := seenShard{id: 2, leader: "n02"}
		for _, n := range c.voters {
			view.members = append(view.members, voter(n))
		}
		if got := fmt.Sprint(corrections(m, map[uint32]seenShard{2: view}, c.sit)); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func TestUpkeep(t *testing.T) {
	m := someMap(t, 4)
	if got := upkeep(m); len(got) != 0 {
		t.Errorf("%v", got)
	}
	m.Level = 1
	m.Nodes[3].State = catalog.Leaving
	if got := fmt.Sprint(upkeep(m)); got != fmt.Sprintf("[{%d}]", catalog.CurrentLevel) {
		t.Errorf("a node that still holds copies: %v", got)
	}
	for i := range m.Shards {
		m.Shards[i].Replicas = m.Catalog.Replicas // n00, n01, n02
	}
	if got := fmt.Sprintf("%+v", upkeep(m)); got != fmt.Sprintf("[{Level:%d} {ID:n03 State:removed}]", catalog.CurrentLevel) {
		t.Errorf("%v", got)
	}
}

// What an older program cannot read is not proposed before all nodes can.
func TestEditsWaitForTheirLevel(t *testing.T) {
	m := someMap(t, 3)
	m.Level = catalog.MinLevel - 1
	mb := &Member{cfg: Config{Maps: catalog.NewMapCache(m)}}
	err := mb.Edit(t.Context(), catalog.AnyVersion, catalog.FinishSplit{Shard: 0, At: 5, New: 9})
	if err == nil || !strings.Contains(err.Error(), "every node has to run the newer program first") {
		t.Errorf("%v", err)
	}
}

// What an operator asks is not refused because something else was changed in the map.
func TestWhatAnOperatorAsksIsDecidedByTheNewestMap(t *testing.T) {
	m := someMap(t, 3)
	mb := &Member{cfg: Config{Maps: catalog.NewMapCache(m)}}
	var seen []uint64
	err := mb.decide(t.Context(), func() error {
		seen = append(seen, mb.Map().Version)
		if len(seen) > 1 {
			return nil
		}
		go func() {
			next := *m
			next.Version++
			if err := mb.cfg.Maps.Apply(next.Since(0)); err != nil {
				t.Error(err)
			}
		}()
		return refused(fmt.Errorf("%w: it is newer", catalog.ErrStale))
	})
	if err != nil || fmt.Sprint(seen) != "[1 2]" {
		t.Errorf("%v, decided by the maps %v", err, seen)
	}
}

// mapStream takes what a node is told of the map.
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

// Two nodes lose the catalog, or are cut off from it together, and follow it from each other:
// neither would look elsewhere, as long as both are up.
func TestNodesDoNotFollowTheCatalogFromEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &Member{cfg: Config{Maps: catalog.NewMapCache(someMap(t, 3))}, replicas: &replicas{catalog: &catalogReplica{}}}
		stream := &mapStream{ctx: t.Context()}
		if err := m.Service().WatchMap(&peerv1.WatchMapRequest{}, stream); err == nil || stream.sent != 1 {
			t.Errorf("told of %d maps, and then %v", stream.sent, err)
		}
	})
}

// An operator may put a schema as soon as the nodes answer, while they found the cluster yet.
func TestASchemaWaitsForTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, schema := &Member{cfg: Config{Maps: catalog.NewMapCache(nil)}}, graph.DefaultSchema()
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, _, err := m.PutSchema(short, schema); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("no cluster: %v", err)
		}
		time.AfterFunc(time.Minute, func() {
			first := someMap(t, 3)
			first.Schema = []byte(schema.YAML())
			if err := m.cfg.Maps.Apply(first.Since(0)); err != nil {
				t.Error(err)
			}
		})
		if now, changed, err := m.PutSchema(t.Context(), schema); err != nil || changed || now == nil {
			t.Errorf("once it is founded: %v, %v, %v", now, changed, err)
		}
	})
}

// Bytes that cannot be applied would stop the catalog on every node.
func TestTheCatalogTakesNoCommandThatItCannotRead(t *testing.T) {
	if res, err := (&catalogReplica{}).propose(t.Context(), []byte{2, 99, 0}); err != nil || !errors.Is(res.Err, catalog.ErrRejected) {
		t.Errorf("%+v, %v", res, err)
	}
}

// The leader of the catalog ends between the two edits that end a move, and the replica that
// has arrived is made anew before another one leads. The move ends in any case.
func TestAMoveEndsWhoseReplicaWasMadeAnew(t *testing.T) {
	machine := machineOf(t, someMap(t, 4))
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
	edit(catalog.StartMove{Shard: 0, From: "n00", To: "n03"})
	for number := uint64(1); machine.MapCache().Map().Shard(0).Moving != nil; number++ {
		if number > 2 {
			t.Fatal("two edits did not end the move")
		}
		view := seenShard{id: 0, leader: "n01", members: []member{{replica: catalog.ReplicaID("n03", number), node: "n03", voter: true}}}
		edit(arrived(machine.MapCache().Map().Shard(0), view))
	}
	if s := machine.MapCache().Map().Shard(0); s.ReplicaIndex("n03") < 0 || s.ReplicaIndex("n00") >= 0 || arrived(s, seenShard{}) != nil {
		t.Errorf("%+v", s)
	}
}
