package catalog

import (
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"testing"

	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

func set(nodes ...string) map[string]bool {
	s := map[string]bool{}
	for _, n := range nodes {
		s[n] = true
	}
	return s
}

// cluster returns a balanced map with n nodes named n0000, n0001 and so on.
func cluster(t *testing.T, n, shards, replication int) *Map {
	t.Helper()
	return newSimulation(t, makeNodes(n, oneZone), shards, replication).w.snapshot()
}

func (p Plan) reasons() map[Reason]int {
	n := map[Reason]int{}
	for _, s := range p.Steps {
		n[s.Reason]++
	}
	return n
}

func TestSmallClusterKeepsOddReplicaCount(t *testing.T) {
	for nodes, want := range map[int][]int{
		1: {1, 1, 1, 1}, 2: {1, 2, 1, 1}, 3: {1, 2, 3, 3}, 4: {1, 2, 3, 3}, 5: {1, 2, 3, 5},
	} {
		for i, replication := range []int{1, 2, 3, 5} {
			m := cluster(t, nodes, 8, replication)
			for _, s := range append(m.Shards, m.Catalog) {
				if len(s.Replicas) != want[i] {
					t.Errorf("%d nodes, replication %d: %d replicas, want %d",
						nodes, replication, len(s.Replicas), want[i])
				}
			}
		}
	}
}

func TestReplicasAreAddedWhenNodesJoin(t *testing.T) {
	s := newSimulation(t, makeNodes(1, oneZone), 4, 3)
	more := makeNodes(3, oneZone)
	s.add(more[1])
	s.converge()
	if n := s.moves[ReasonUnderReplicated]; n != 0 {
		t.Errorf("with two nodes, %d replicas were added, want 0", n)
	}
	s.add(more[2])
	if n := s.converge(); n != 10 && s.moves[ReasonUnderReplicated] != 10 {
		t.Errorf("with three nodes, got %d moves (%v), want 10", n, s.moves)
	}
	for _, sh := range append(s.w.m.Shards, s.w.m.Catalog) {
		if len(sh.Replicas) != 3 {
			t.Errorf("shard %d has %d replicas", sh.ID, len(sh.Replicas))
		}
	}
}

// Two voters are less available than one, because both must be up.
func TestGrowthDoesNotStopAtEvenReplicaCount(t *testing.T) {
	m := cluster(t, 1, 4, 3)
	m.Nodes = append(m.Nodes, makeNodes(3, oneZone)[1:]...)
	plan := MakePlan(m, ClusterStatus{Unreachable: set("n0002")})
	if len(plan.Steps) != 0 || len(plan.Stuck) != 5 ||
		!strings.Contains(plan.Stuck[0].Message, "stays at 1 of 3 replicas until two more nodes") {
		t.Errorf("%+v", plan)
	}
	if plan = MakePlan(m, ClusterStatus{}); len(plan.Steps) != 10 || len(plan.Stuck) != 0 {
		t.Errorf("with three reachable nodes, got %+v, want 10 steps", plan)
	}
}

// The catalog is small, and all other moves depend on it.
func TestCatalogIsRepairedFirst(t *testing.T) {
	m := cluster(t, 9, 60, 3)
	plan := MakePlan(m, ClusterStatus{Dead: set(m.Catalog.Replicas[1].Node)})
	if len(plan.Steps) < 2 || plan.Steps[0].Shard != CatalogShard {
		t.Errorf("%+v", plan.Steps)
	}
}

// A blocked shard must not use up the limit on concurrent moves.
func TestBlockedShardIsSkipped(t *testing.T) {
	s := newSimulation(t, makeNodes(5, oneZone), 16, 3)
	dead := s.w.m.Shards[3].Replicas[1].Node
	status := ClusterStatus{Dead: set(dead), Blocked: map[uint32]string{3: "its state is corrupt"}}
	to := slices.IndexFunc(s.w.m.Nodes, func(n Node) bool { return s.w.m.Shards[3].ReplicaIndex(n.ID) < 0 })
	for _, moving := range []bool{false, true} {
		if moving {
			s.startMove(Step{Shard: 3, From: dead, To: s.w.m.Nodes[to].ID, Reason: ReasonDeadNode})
		}
		plan := MakePlan(&s.w.m, status)
		if slices.ContainsFunc(plan.Steps, func(st Step) bool { return st.Shard == 3 }) || len(plan.Steps) == 0 ||
			(len(plan.Cancel) == 1) != moving || fmt.Sprint(plan.Stuck) != "[{3 shard 3: its state is corrupt}]" {
			t.Errorf("moving %v: %+v", moving, plan)
		}
	}
}

// A node failure must not lower the replica count.
func TestDeadReplicaStaysWithoutTarget(t *testing.T) {
	m := cluster(t, 3, 8, 3)
	plan := MakePlan(m, ClusterStatus{Dead: set("n0001")})
	if len(plan.Steps) != 0 || len(plan.Stuck) != 9 || !strings.Contains(plan.Stuck[0].Message, "Add a storage node") {
		t.Errorf("%+v", plan)
	}
}

func TestUnreachableNodeIsNotReplaced(t *testing.T) {
	m := cluster(t, 5, 64, 3)
	if plan := MakePlan(m, ClusterStatus{Unreachable: set("n0001")}); len(plan.Steps) != 0 || len(plan.Stuck) != 0 {
		t.Errorf("%+v", plan)
	}
	// An unreachable node receives no replicas, and its shards are not moved for balance.
	skewed := randomPlacement(rand.New(rand.NewSource(5)), makeNodes(8, oneZone), 100, 3)
	for _, unreachable := range []string{"n0000", "n0003", "n0007"} {
		all, some := planRebalance(skewed, ClusterStatus{}), planRebalance(skewed,
			ClusterStatus{Unreachable: set(unreachable)})
		for _, s := range some.Steps {
			if s.To == unreachable || s.From == unreachable || skewed.Shard(s.Shard).ReplicaIndex(unreachable) >= 0 {
				t.Errorf("%+v", s)
			}
		}
		if len(shardsOn(skewed, unreachable)) < 5 || len(all.Steps) == 0 || len(some.Steps) == 0 {
			t.Error("the scenario produced too few moves to test anything")
		}
	}
}

// zoned returns a map with four nodes in zone a, one in zone b and one in zone c. All three
// replicas of every shard are in zone a.
func zoned(t *testing.T) *Map {
	t.Helper()
	nodes := makeNodes(6, func(i int) string { return "aaaabc"[i : i+1] })
	m := randomPlacement(rand.New(rand.NewSource(7)), nodes[:4], 30, 3)
	m.Nodes = nodes
	return m
}

func TestZoneSpreadingSkipsUnreachableNodes(t *testing.T) {
	m := zoned(t)
	if n := MakePlan(m, ClusterStatus{}).reasons()[ReasonZoneSpread]; n != 2*31 {
		t.Errorf("%d moves to spread two replicas of 31 shards over zones", n)
	}
	if n := MakePlan(m, ClusterStatus{Unreachable: set("n0004")}).reasons()[ReasonZoneSpread]; n != 31 {
		t.Errorf("%d moves to spread one replica of 31 shards over zones", n)
	}
	steps := MakePlan(m, ClusterStatus{Unreachable: set("n0001")}).Steps
	if len(steps) == 0 {
		t.Error("the scenario produced too few moves to test anything")
	}
	for _, s := range steps {
		if m.Shard(s.Shard).ReplicaIndex("n0001") >= 0 {
			t.Errorf("a shard with an unreachable replica was moved: %+v", s)
		}
	}
}

func TestUnreachableReplicaIsRemovedFirst(t *testing.T) {
	m := *cluster(t, 5, 64, 5)
	m.Replication = 4
	for _, unreachable := range []string{"n0000", "n0001", "n0002", "n0003", "n0004"} {
		status := ClusterStatus{Unreachable: set(unreachable)}
		plan := MakePlan(&m, status)
		steps := plan.Steps
		if n := len(StartableSteps(&m, plan, status, Limits{PerNode: 1})); n != len(steps) {
			t.Errorf("%d of %d removals can start, want all", n, len(steps))
		}
		for _, s := range steps {
			if s.Reason != ReasonOverReplicated || s.From != unreachable {
				t.Errorf("with %s unreachable, got step %+v, want the removal of its replica", unreachable, s)
			}
		}
		if len(steps) != 65 {
			t.Errorf("got %d steps, want 65", len(steps))
		}
	}
}

func TestShardWithoutQuorumIsReportedAsStuck(t *testing.T) {
	m := cluster(t, 9, 60, 3)
	status := ClusterStatus{Dead: set("n0001", "n0002"), Unreachable: set()}
	lost := map[uint32]bool{}
	for _, s := range m.Shards {
		if s.ReplicaIndex("n0001") >= 0 && s.ReplicaIndex("n0002") >= 0 {
			lost[s.ID] = true
		}
	}
	plan := MakePlan(m, status)
	if len(lost) == 0 || len(plan.Stuck) != len(lost) || len(plan.Steps) == 0 {
		t.Fatalf("%d lost, %d stuck, %d steps", len(lost), len(plan.Stuck), len(plan.Steps))
	}
	for _, s := range plan.Stuck {
		if !lost[s.Shard] || !strings.Contains(s.Message, "1 of its 3 replicas") ||
			!strings.Contains(s.Message, "n0001, n0002") ||
			!strings.Contains(s.Message, "1 of them back") {
			t.Errorf("%+v", s)
		}
	}
	for _, s := range plan.Steps {
		if lost[s.Shard] {
			t.Errorf("%+v", s)
		}
	}
}

// Shards with fewer reachable replicas come first.
func TestTheMostEndangeredShardsComeFirst(t *testing.T) {
	s := newSimulation(t, makeNodes(20, oneZone), 200, 5)
	status := ClusterStatus{Dead: set("n0003", "n0007")}
	steps := MakePlan(&s.w.m, status).Steps
	last := 0
	for i, step := range steps {
		if step.Reason != ReasonDeadNode {
			steps = steps[:i]
			break
		}
	}
	for _, step := range steps {
		live := reachableReplicas(s.w.m.Shard(step.Shard), status)
		if live < last {
			t.Fatalf("a shard with %d replicas comes after one with %d", live, last)
		}
		last = live
	}
	if last != 4 || reachableReplicas(s.w.m.Shard(steps[0].Shard), status) != 3 {
		t.Error("the scenario needs shards with both 3 and 4 reachable replicas")
	}
}

func TestMoveToLostNodeIsCanceled(t *testing.T) {
	for name, lose := range map[string]func(s *simulation, node string){
		"dead":     func(s *simulation, node string) { s.status.Dead[node] = true },
		"draining": func(s *simulation, node string) { s.edit(NewSetNodeState(node, Draining)) },
	} {
		s := newSimulation(t, makeNodes(5, oneZone), 16, 3)
		sh := s.w.m.Shards[3]
		to := slices.IndexFunc(s.w.m.Nodes, func(n Node) bool { return sh.ReplicaIndex(n.ID) < 0 })
		s.startMove(Step{Shard: 3, From: sh.Replicas[1].Node, To: s.w.m.Nodes[to].ID, Reason: ReasonBalance})
		if plan := MakePlan(&s.w.m, s.status); len(plan.Cancel) != 0 {
			t.Errorf("%s: %+v", name, plan.Cancel)
		}
		lose(s, s.w.m.Nodes[to].ID)
		plan := MakePlan(&s.w.m, s.status)
		if !slices.Equal(plan.Cancel, []uint32{3}) ||
			slices.ContainsFunc(plan.Steps, func(st Step) bool { return st.Shard == 3 }) {
			t.Errorf("%s: %+v", name, plan)
		}
		s.converge()
	}
}

func TestDrainAndReplaceConcernOneNode(t *testing.T) {
	m := cluster(t, 10, 128, 3)
	held := len(shardsOn(m, "n0004"))
	drain, replace := planDrain(m, "n0004", ClusterStatus{}), planReplace(m, "n0004", ClusterStatus{})
	for _, plan := range []Plan{drain, replace} {
		if len(plan.Steps) != held {
			t.Errorf("%d steps for %d replicas", len(plan.Steps), held)
		}
		for _, s := range plan.Steps {
			if s.From != "n0004" || s.To == "" || s.To == "n0004" {
				t.Errorf("%+v", s)
			}
		}
	}
	if drain.Steps[0].Reason != ReasonDrain || replace.Steps[0].Reason != ReasonDeadNode ||
		m.Node("n0004").State != Active {
		t.Error("a step has the wrong reason, or planning modified the map")
	}
	if planDrain(m, "nobody", ClusterStatus{}).Steps != nil {
		t.Error("draining an unknown node produced steps")
	}
}

// Draining an unreachable node replaces its replicas without waiting for it to be declared dead.
func TestUnreachableNodeCanBeDrained(t *testing.T) {
	s := newSimulation(t, makeNodes(5, oneZone), 32, 3)
	s.status.Unreachable["n0002"] = true
	s.electLeaders()
	if err := CheckDrain(&s.w.m, "n0002", s.status); err != nil {
		t.Error(err)
	}
	held := len(shardsOn(&s.w.m, "n0002"))
	s.edit(NewSetNodeState("n0002", Draining))
	if n := s.converge(); n < held || len(shardsOn(&s.w.m, "n0002")) != 0 {
		t.Errorf("%d moves of %d replicas, %d are left", n, held, len(shardsOn(&s.w.m, "n0002")))
	}
	s.edit(NewSetNodeState("n0002", Removed))
}

func TestDrainDropsSurplusReplicas(t *testing.T) {
	m := *cluster(t, 10, 128, 5)
	m.Replication = 3
	for _, s := range planDrain(&m, "n0004", ClusterStatus{}).Steps {
		if s.To != "" {
			t.Errorf("%+v", s)
		}
	}
}

func TestStartableStepsRespectLimits(t *testing.T) {
	m := cluster(t, 10, 100, 3)
	status := ClusterStatus{Leaders: PreferredLeaders(m, ClusterStatus{})}
	plan := planDrain(m, "n0004", status)
	for _, s := range plan.Steps { // Make the draining node the leader of its shards.
		status.Leaders[s.Shard] = "n0004"
	}
	for _, limits := range []Limits{{PerNode: 1}, {PerNode: 3}, {PerNode: 3, Total: 2}, {}} {
		startable := StartableSteps(m, plan, status, limits)
		load := map[string]int{}
		for _, s := range startable {
			load[s.To]++
			load[status.Leaders[s.Shard]]++
		}
		for node, n := range load {
			if limits.PerNode > 0 && n > limits.PerNode {
				t.Errorf("%+v: %d moves on %s", limits, n, node)
			}
		}
		want := len(plan.Steps)
		if limits.PerNode > 0 {
			want = limits.PerNode
		}
		if limits.Total > 0 {
			want = min(want, limits.Total)
		}
		if len(startable) != want {
			t.Errorf("%+v: %d steps can start, want %d", limits, len(startable), want)
		}
	}
	// Moves in progress count toward the limits.
	w := newState(*m)
	for _, s := range StartableSteps(m, plan, status, Limits{PerNode: 1}) {
		if _, err := w.apply(AnyVersion, &catalogv1.StartMove{Shard: s.Shard, From: s.From, To: s.To}); err != nil {
			t.Fatal(err)
		}
	}
	if more := StartableSteps(&w.m, plan, status, Limits{PerNode: 1}); len(more) != 0 {
		t.Errorf("%+v", more)
	}
	if more := StartableSteps(&w.m, plan, status, Limits{Total: 1}); len(more) != 0 {
		t.Errorf("%+v", more)
	}
	if more := StartableSteps(&w.m, plan, status, Limits{}); len(more) != len(plan.Steps)-1 {
		t.Errorf("%d of %d steps can start, want all but the one in progress", len(more), len(plan.Steps))
	}
	// Two nodes become unreachable after the plan was made.
	for _, s := range StartableSteps(m, plan, ClusterStatus{Unreachable: set("n0001", "n0002")}, Limits{}) {
		sh := m.Shard(s.Shard)
		lostQuorum := sh.ReplicaIndex("n0001") >= 0 && sh.ReplicaIndex("n0002") >= 0
		if lostQuorum || s.To == "n0001" || s.To == "n0002" {
			t.Errorf("unsafe step %+v can start", s)
		}
	}
}

func TestKeepsQuorum(t *testing.T) {
	three := &Shard{ID: 1, Replicas: []Replica{{Node: "a"}, {Node: "b"}, {Node: "c"}}}
	two := &Shard{ID: 1, Replicas: []Replica{{Node: "a"}, {Node: "b"}}}
	for i, c := range []struct {
		shard *Shard
		step  Step
		away  []string
		want  bool
	}{
		{three, Step{From: "a", To: "d"}, nil, true},
		{three, Step{From: "a", To: "d"}, []string{"a"}, true},
		{three, Step{From: "a", To: "d"}, []string{"b"}, true},
		{three, Step{From: "a", To: "d"}, []string{"d"}, false},
		{three, Step{From: "a", To: "d"}, []string{"a", "b"}, false},
		{three, Step{From: "a"}, nil, true},
		{three, Step{From: "a"}, []string{"a"}, true},
		{three, Step{From: "a"}, []string{"b"}, false},
		{three, Step{To: "d"}, []string{"b"}, true},
		{two, Step{From: "a"}, nil, true},
		{two, Step{From: "a"}, []string{"a"}, false}, // The removal cannot commit without a quorum.
		{two, Step{To: "d"}, []string{"a"}, false},
		{two, Step{From: "a", To: "d"}, nil, true},
	} {
		if got := keepsQuorum(c.shard, c.step, ClusterStatus{Unreachable: set(c.away...)}); got != c.want {
			t.Errorf("%d: %+v", i, c)
		}
	}
}

func TestCheckDrain(t *testing.T) {
	three, four := cluster(t, 3, 8, 3), cluster(t, 4, 8, 3)
	removed := *four
	removed.Nodes = slices.Clone(four.Nodes)
	removed.Nodes[0].State = Removed
	for i, c := range []struct {
		m    *Map
		node string
		sit  ClusterStatus
		is   error
		want []string
	}{
		{m: four, node: "n0001"},
		{m: four, node: "n0001", sit: ClusterStatus{Unreachable: set("n0002")}},
		{four, "nobody", ClusterStatus{}, ErrNotFound, []string{"liana cluster status"}},
		{&removed, "n0000", ClusterStatus{}, ErrRemoved, nil},
		{
			three, "n0001", ClusterStatus{}, ErrRejected,
			[]string{"3 replicas", "2 other active storage nodes", "Add a storage node first", "replication to 1"},
		},
		{
			four, "n0001", ClusterStatus{Dead: set("n0002")}, ErrRejected,
			[]string{"2 other active", "n0002 is unreachable, so restart it"},
		},
		{
			four, "n0001", ClusterStatus{Unreachable: set("n0002", "n0003")}, ErrRejected,
			[]string{"needs 2 to elect", "n0002, n0003", "back"},
		},
	} {
		wantError(t, i, CheckDrain(c.m, c.node, c.sit), c.is, c.want)
	}
}

func wantError(t *testing.T, i int, err, is error, words []string) {
	t.Helper()
	if !errors.Is(err, is) {
		t.Errorf("%d: %v, want %v", i, err, is)
		return
	}
	for _, w := range words {
		if !strings.Contains(fmt.Sprint(err), w) {
			t.Errorf("%d: %v: want %q", i, err, w)
		}
	}
}

func TestCheckRemoval(t *testing.T) {
	three, four := cluster(t, 3, 8, 3), cluster(t, 4, 8, 3)
	one := cluster(t, 2, 8, 1)
	empty := *four
	empty.Nodes = append(slices.Clone(four.Nodes), Node{ID: "x", Storage: true, State: Active, Level: 2, Changed: 1})
	for i, c := range []struct {
		m    *Map
		node string
		sit  ClusterStatus
		is   error
		want []string
	}{
		{m: &empty, node: "x"},
		{m: &empty, node: "x", sit: ClusterStatus{Dead: set("n0001", "n0002")}},
		{m: four, node: "n0001", sit: ClusterStatus{Dead: set("n0001")}},
		{four, "nobody", ClusterStatus{}, ErrNotFound, nil},
		{four, "n0001", ClusterStatus{}, ErrRejected, []string{"Drain it first: `liana cluster drain n0001`", "and"}},
		{three, "n0001", ClusterStatus{Unreachable: set("n0001")}, ErrRejected, []string{"Add a storage node first"}},
		{
			four, "n0001", ClusterStatus{Dead: set("n0001"), Unreachable: set("n0002")}, ErrRejected,
			[]string{"needs 2 to elect", "n0001, n0002", "1 of them back"},
		},
		{
			one, "n0001", ClusterStatus{Dead: set("n0001")}, ErrRejected,
			[]string{"0 of its 1 replicas", "Bring it back", "backup"},
		},
	} {
		wantError(t, i, CheckRemoval(c.m, c.node, c.sit), c.is, c.want)
	}
}

func TestLeadersAreBalancedWithFewTransfers(t *testing.T) {
	for seed := range int64(60) {
		rng := rand.New(rand.NewSource(seed))
		m := cluster(t, 3+rng.Intn(20), 1+rng.Intn(300), 3)
		status := ClusterStatus{Leaders: map[uint32]string{}}
		now := map[string]int{}
		for _, s := range m.Shards {
			status.Leaders[s.ID] = s.Replicas[rng.Intn(3)].Node
			now[status.Leaders[s.ID]]++
		}
		status.Leaders[1<<20] = "n0001" // an unknown shard
		chosen := PreferredLeaders(m, status)
		lo, hi := band(len(m.Shards), len(m.Nodes))
		load, changed := map[string]int{}, 0
		for _, s := range m.Shards {
			if s.ReplicaIndex(chosen[s.ID]) < 0 {
				t.Fatalf("seed %d: shard %d has no replica on its preferred leader %q", seed, s.ID, chosen[s.ID])
			}
			load[chosen[s.ID]]++
			if chosen[s.ID] != status.Leaders[s.ID] {
				changed++
			}
		}
		above, missing := 0, 0
		for _, n := range m.Nodes {
			above, missing = above+max(0, now[n.ID]-hi), missing+max(0, lo-now[n.ID])
		}
		for _, n := range m.Nodes {
			if load[n.ID] > hi || load[n.ID] < lo {
				t.Errorf("seed %d: node %s leads %d shards, want %d to %d", seed, n.ID, load[n.ID], lo, hi)
			}
		}
		if optimal := max(above, missing); changed > 2*optimal {
			t.Errorf("seed %d: %d transfers, want at most twice %d", seed, changed, optimal)
		}
	}
}

func TestLeadersAvoidUnavailableNodes(t *testing.T) {
	m := cluster(t, 6, 60, 3)
	draining := *m
	draining.Nodes = slices.Clone(m.Nodes)
	draining.Nodes[3].State = Draining
	draining.Shards = slices.Clone(m.Shards)
	leaving := draining.Shards[7].Replicas[0].Node
	draining.Shards[7].Moving = &Move{From: leaving}
	chosen := PreferredLeaders(&draining, ClusterStatus{Unreachable: set("n0001"), Dead: set("n0002")})
	for id, node := range chosen {
		if node == "n0001" || node == "n0002" || node == "n0003" {
			t.Errorf("shard %d prefers the unavailable node %s", id, node)
		}
	}
	if chosen[7] == leaving {
		t.Errorf("shard 7 prefers the replica that is moving away")
	}
	gone := PreferredLeaders(m, ClusterStatus{Unreachable: set("n0000", "n0001", "n0002")})
	for _, s := range m.Shards {
		_, has := gone[s.ID]
		live := reachableReplicas(&s, ClusterStatus{Unreachable: set("n0000", "n0001", "n0002")})
		if has != (live > 0) {
			t.Errorf("shard %d has %d reachable replicas, but has a preferred leader = %v", s.ID, live, has)
		}
	}
	if len(PreferredLeaders(&Map{}, ClusterStatus{})) != 0 {
		t.Error("an empty map has preferred leaders")
	}
}

// The first replica of a shard is its initial leader.
func TestInitialLeadersAreBalanced(t *testing.T) {
	for _, nodes := range []int{3, 7, 100} {
		m := cluster(t, nodes, 500, 3)
		load := map[string]int{}
		for _, s := range m.Shards {
			load[s.Replicas[0].Node]++
		}
		lo, hi := band(500, nodes)
		for _, n := range m.Nodes {
			if load[n.ID] < lo || load[n.ID] > hi {
				t.Errorf("node %s is first in %d shards, want %d to %d", n.ID, load[n.ID], lo, hi)
			}
		}
	}
}

func TestPlaceShardsRejectsInvalidInput(t *testing.T) {
	nodes := makeNodes(3, oneZone)
	for _, c := range []struct{ shards, replication int }{{0, 3}, {4097, 3}, {1, 0}, {1, 8}} {
		if _, _, err := placeShards(nodes, c.shards, c.replication); err == nil {
			t.Errorf("%+v", c)
		}
	}
	nodes[0].Storage, nodes[1].State, nodes[2].State = false, Draining, Removed
	if _, _, err := placeShards(nodes, 4, 3); err == nil {
		t.Error("placement succeeded without an active storage node")
	}
}

// Each node shares shards with many others, so that they can rebuild its replicas in parallel.
func TestReplicasAreScattered(t *testing.T) {
	m := cluster(t, 100, 4096, 3)
	for _, n := range m.Nodes {
		others := map[string]bool{}
		for _, s := range shardsOn(m, n.ID) {
			for _, r := range s.Replicas {
				others[r.Node] = true
			}
		}
		if len(others) < 80 {
			t.Errorf("node %s shares shards with %d nodes", n.ID, len(others))
		}
	}
}
