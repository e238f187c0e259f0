package catalog

import (
	"fmt"
	"math/rand"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

// simulation models a cluster without data. It applies the planner's edits, completes each move
// after a few rounds, and checks invariants after every round.
type simulation struct {
	t      testing.TB
	w      *state
	status ClusterStatus
	limits Limits
	rng    *rand.Rand

	since       map[uint32]int // round in which a move began
	rounds      int
	moves       map[Reason]int
	peak        int // most moves at once on one node
	number      uint64
	reason      map[uint32]Reason
	slowestPlan time.Duration
}

// moveRounds is how many rounds a move takes.
const moveRounds = 2

func newSimulation(t testing.TB, nodes []Node, shards, replication int) *simulation {
	t.Helper()
	spread, own, err := placeShards(nodes, shards, replication)
	if err != nil {
		t.Fatal(err)
	}
	m, err := InitialMap(Map{
		ClusterID: "simulated", Replication: replication, Nodes: nodes, Shards: spread, Catalog: Shard{Replicas: own},
	})
	if err != nil {
		t.Fatal(err)
	}
	s := &simulation{
		t: t, w: newState(*m), limits: Limits{PerNode: 2}, rng: rand.New(rand.NewSource(1)),
		status: ClusterStatus{Unreachable: map[string]bool{}, Dead: map[string]bool{}, Leaders: map[uint32]string{}},
		since:  map[uint32]int{}, moves: map[Reason]int{}, reason: map[uint32]Reason{},
	}
	s.electLeaders()
	return s
}

func makeNodes(n int, zone func(i int) string) []Node {
	nodes := make([]Node, n)
	for i := range nodes {
		nodes[i] = Node{ID: fmt.Sprintf("n%04d", i), Storage: true, State: Active, Zone: zone(i), Level: 2, Changed: 1}
	}
	return nodes
}

func oneZone(int) string { return "" }

func zonesOf(n int) func(int) string { return func(i int) string { return fmt.Sprint("z", i%n) } }

func (s *simulation) edit(e Edit) {
	s.t.Helper()
	if _, err := s.w.apply(AnyVersion, e); err != nil {
		s.t.Fatalf("round %d: %T %+v: %v", s.rounds, e, e, err)
	}
}

func (s *simulation) add(nodes ...Node) {
	for _, n := range nodes {
		s.edit(NewRegisterNode(Node{ID: n.ID, Storage: true, Zone: n.Zone, Level: 2}))
	}
}

// electLeaders gives each shard its preferred leader and returns the number of transfers.
func (s *simulation) electLeaders() (changed int) {
	for id, node := range PreferredLeaders(&s.w.m, s.status) {
		if old, had := s.status.Leaders[id]; had && old != node {
			changed++
		}
		s.status.Leaders[id] = node
	}
	return changed
}

// converge runs rounds until the planner has nothing to do, and returns the number of moves.
func (s *simulation) converge() int {
	s.t.Helper()
	clear(s.moves)
	s.rounds = 0
	for {
		s.finish()
		start := time.Now()
		plan := MakePlan(&s.w.m, s.status)
		s.slowestPlan = max(s.slowestPlan, time.Since(start))
		for _, id := range plan.Cancel {
			delete(s.since, id)
			s.edit(&catalogv1.CancelMove{Shard: id})
		}
		if len(plan.Steps) == 0 && len(s.since) == 0 {
			break
		}
		startable := StartableSteps(&s.w.m, plan, s.status, s.limits)
		for _, step := range startable {
			s.startMove(step)
		}
		if len(s.since) == 0 {
			s.t.Fatalf("round %d: %d steps are planned and none can begin, first %+v",
				s.rounds, len(plan.Steps), plan.Steps[0])
		}
		s.check()
		if s.rounds++; s.rounds > 100_000 {
			s.t.Fatal("the plan never ends")
		}
	}
	total := 0
	for _, n := range s.moves {
		total += n
	}
	return total
}

func (s *simulation) startMove(step Step) {
	s.moves[step.Reason]++
	s.reason[step.Shard] = step.Reason
	s.since[step.Shard] = s.rounds
	s.edit(&catalogv1.StartMove{Shard: step.Shard, From: step.From, To: step.To, Next: step.Next})
	if step.To != "" {
		s.number++
		s.edit(&catalogv1.SetReplicaID{Shard: step.Shard, Node: step.To, Id: kv.ReplicaID(step.To, s.number)})
	}
}

func (s *simulation) finish() {
	var done []uint32
	for id, round := range s.since {
		if s.rounds-round >= moveRounds {
			done = append(done, id)
		}
	}
	slices.Sort(done)
	for _, id := range done {
		gone := s.w.m.Shard(id).Moving.From
		s.edit(&catalogv1.FinishMove{Shard: id})
		delete(s.since, id)
		if v := s.w.m.Shard(id).Moving; v != nil { // the second replica of a growing shard
			s.startMove(Step{Shard: id, To: v.To, Reason: ReasonUnderReplicated})
		}
		if s.status.Leaders[id] == gone && gone != "" {
			delete(s.status.Leaders, id) // Simulate the election of a new leader.
			s.status.Leaders[id] = s.w.m.Shard(id).Replicas[0].Node
		}
	}
}

// check verifies the invariants that must hold in every round.
func (s *simulation) check() {
	s.t.Helper()
	m := &s.w.m
	if s.rounds%8 == 0 { // Validation is slow.
		if err := m.Validate(); err != nil {
			s.t.Fatalf("round %d: %v", s.rounds, err)
		}
	}
	busy := map[string]int{}
	count := func(sh *Shard) {
		voters, live := 0, 0
		for _, r := range sh.Replicas {
			voters++
			if s.status.isReachable(r.Node) {
				live++
			}
		}
		if v := sh.Moving; v != nil {
			if v.To != "" {
				busy[v.To]++
			}
			// Check quorum after the addition and after the removal.
			with, liveWith := voters, live
			if v.To != "" {
				with, liveWith = with+1, liveWith+1
			}
			if liveWith*2 <= with {
				s.t.Fatalf("round %d: shard %d has no quorum with the new replica: %d of %d",
					s.rounds, sh.ID, liveWith, with)
			}
			if v.From != "" {
				voters, live = with-1, liveWith
				if s.status.isReachable(v.From) {
					live--
				}
			}
		}
		if live*2 <= voters {
			s.t.Fatalf("round %d: shard %d has no quorum: %d of %d", s.rounds, sh.ID, live, voters)
		}
	}
	count(&m.Catalog)
	for i := range m.Shards {
		count(&m.Shards[i])
	}
	for node, n := range busy {
		s.peak = max(s.peak, n)
		if s.limits.PerNode > 0 && n > s.limits.PerNode {
			s.t.Fatalf("round %d: node %s takes part in %d moves", s.rounds, node, n)
		}
	}
}

// counts returns the number of data shard replicas on each active node that is not dead.
func (s *simulation) counts() map[string]int { return copyCounts(&s.w.m, s.status) }

func copyCounts(m *Map, status ClusterStatus) map[string]int {
	c := map[string]int{}
	for _, n := range m.Nodes {
		if n.State == Active && n.Storage && !status.Dead[n.ID] {
			c[n.ID] = 0
		}
	}
	for _, sh := range m.Shards {
		for _, r := range sh.Replicas {
			if _, ok := c[r.Node]; ok {
				c[r.Node]++
			}
		}
	}
	return c
}

// countStats summarizes per-node counts.
type countStats struct {
	min, max  int
	mean      float64
	deviation float64 // largest distance from the mean, as a fraction of it
}

func statsOf(counts map[string]int) countStats {
	f := countStats{min: 1 << 30}
	sum := 0
	for _, n := range counts {
		f.min, f.max = min(f.min, n), max(f.max, n)
		sum += n
	}
	f.mean = float64(sum) / float64(len(counts))
	f.deviation = max(float64(f.max)-f.mean, f.mean-float64(f.min)) / f.mean
	return f
}

func (s countStats) String() string {
	return fmt.Sprintf("%d to %d, mean %.2f, at most %.1f %% off", s.min, s.max, s.mean, 100*s.deviation)
}

// balanced reports whether all counts are within 5% of the mean. The mean rounded up or down to an
// integer is always accepted.
func (s countStats) balanced() bool {
	low := min(float64(int(s.mean)), 0.95*s.mean)
	high := max(float64(int(s.mean)), 1.05*s.mean)
	if s.mean != float64(int(s.mean)) {
		high = max(float64(int(s.mean)+1), 1.05*s.mean)
	}
	return float64(s.min) >= low-1e-9 && float64(s.max) <= high+1e-9
}

func (s *simulation) leaders() countStats {
	c := map[string]int{}
	for node := range s.counts() {
		c[node] = 0
	}
	for _, sh := range s.w.m.Shards {
		c[s.status.Leaders[sh.ID]]++
	}
	return statsOf(c)
}

// minMoves returns a lower bound on the moves needed to relocate the leaving replicas and bring
// every count into [lo, hi].
func minMoves(counts map[string]int, leaving int, lo, hi int) int {
	above, missing := leaving, 0
	for _, n := range counts {
		above += max(0, n-hi)
		missing += max(0, lo-n)
	}
	return max(above, missing)
}

func (s *simulation) report(what string, moves, optimal int) {
	s.t.Helper()
	transfers := s.electLeaders()
	f, l := statsOf(s.counts()), s.leaders()
	s.t.Logf("%-34s %5d moves (at least %5d), %3d rounds, replicas %v; leaders %v, %d handed over",
		what, moves, optimal, s.rounds, f, l, transfers)
}

func TestAThousandNodesStayBalancedWithFewMoves(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	const nodes, shards, replication = 1000, 4096, 3
	all := makeNodes(nodes+100, oneZone)
	s := newSimulation(t, all[:nodes], shards, replication)
	s.report("initial", 0, 0)
	s.mustBeBalanced(0, 0)

	before := s.counts()
	s.add(all[nodes:]...)
	for _, n := range all[nodes:] {
		before[n.ID] = 0
	}
	s.mustConverge("100 nodes added", before, 0)

	before, leaving := s.counts(), 0
	for _, n := range all[200:250] {
		leaving += before[n.ID]
		delete(before, n.ID)
		s.edit(NewSetNodeState(n.ID, Draining))
	}
	s.mustConverge("50 nodes drained", before, leaving)
	for _, n := range all[200:250] {
		s.edit(NewSetNodeState(n.ID, Removed))
	}

	before, leaving = s.counts(), 0
	for _, n := range s.disjoint(12) {
		leaving += before[n]
		delete(before, n)
		s.status.Dead[n] = true
	}
	s.mustConverge("12 nodes dead", before, leaving)
	if s.peak != s.limits.PerNode {
		t.Errorf("peak moves per node = %d, want the limit %d", s.peak, s.limits.PerNode)
	}
	t.Logf("longest plan: %v", s.slowestPlan)
}

// disjoint chooses n nodes that have no shard in common.
func (s *simulation) disjoint(n int) []string {
	var chosen []string
	used := map[uint32]bool{}
	for _, i := range s.rng.Perm(len(s.w.m.Nodes)) {
		node := s.w.m.Nodes[i]
		held := shardsOn(&s.w.m, node.ID)
		if node.State != Active || slices.ContainsFunc(held, func(sh *Shard) bool { return used[sh.ID] }) {
			continue
		}
		for _, sh := range held {
			used[sh.ID] = true
		}
		if chosen = append(chosen, node.ID); len(chosen) == n {
			break
		}
	}
	return chosen
}

// mustConverge runs the planner to completion and compares the number of moves with the minimum.
func (s *simulation) mustConverge(what string, before map[string]int, leaving int) {
	s.t.Helper()
	lo, hi := band(len(s.w.m.Shards)*s.w.m.Replication, len(before))
	optimal := minMoves(before, leaving, lo, hi)
	moves := s.converge()
	s.report(what, moves, optimal)
	s.mustBeBalanced(moves, optimal)
}

func (s *simulation) mustBeBalanced(moves, optimal int) {
	s.t.Helper()
	if float64(moves) > 1.02*float64(optimal)+2 { // the catalog's own replicas are not counted
		s.t.Errorf("%d moves, %d are enough", moves, optimal)
	}
	if f := statsOf(s.counts()); !f.balanced() {
		s.t.Errorf("unbalanced replicas per node: %v", f)
	}
	if l := s.leaders(); !l.balanced() {
		s.t.Errorf("unbalanced leaders per node: %v", l)
	}
}

// With more than 20 replicas per node, the 5% tolerance is wider than one replica.
func TestAHundredNodesStayWithinFivePercent(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	all := makeNodes(120, oneZone)
	s := newSimulation(t, all[:100], 4096, 3)
	s.limits.PerNode = 8
	s.mustBeBalanced(0, 0)
	before := s.counts()
	s.add(all[100:]...)
	for _, n := range all[100:] {
		before[n.ID] = 0
	}
	s.mustConverge("20 nodes added to 100", before, 0)
	before, leaving := s.counts(), 0
	for _, n := range all[:30] {
		leaving += before[n.ID]
		delete(before, n.ID)
		s.edit(NewSetNodeState(n.ID, Draining))
	}
	s.mustConverge("30 nodes drained", before, leaving)
	for _, f := range []countStats{statsOf(s.counts()), s.leaders()} {
		if f.deviation > 0.05 {
			t.Errorf("%v", f)
		}
	}
}

// zoneCounts returns the largest number of replicas that any shard has in one zone, and the total
// number of replicas in each zone.
func (s *simulation) zoneCounts() (maxPerZone int, zones map[string]int) {
	zones = map[string]int{}
	for _, sh := range s.w.m.Shards {
		here := map[string]int{}
		for _, r := range sh.Replicas {
			z := s.w.m.Node(r.Node).Zone
			zones[z]++
			here[z]++
			maxPerZone = max(maxPerZone, here[z])
		}
	}
	return maxPerZone, zones
}

func TestZonesHoldOneReplicaOfEachShard(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	for _, c := range []struct {
		name string
		zone func(i int) string
	}{
		{"3 zones", zonesOf(3)},
		{"5 zones", zonesOf(5)},
		{"3 zones of 50, 30 and 20 %", func(i int) string { return string("aaaaabbbcc"[i%10]) }},
		{"4 zones of 60, 20, 10 and 10 %", func(i int) string { return string("aaaaaabbcd"[i%10]) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			all := makeNodes(1100, c.zone)
			s := newSimulation(t, all[:1000], 4096, 3)
			check := func(what string, moves int) {
				t.Helper()
				s.report(what, moves, 0)
				if maxPerZone, zones := s.zoneCounts(); maxPerZone > 1 {
					t.Errorf("%s: a zone has %d replicas of a shard; zones: %v", what, maxPerZone, zones)
				}
				s.mustBeBalancedInZones()
				eligible, maxPerZone := zoneLimits(s)
				s.mustShareFairly(0, eligible, maxPerZone)
			}
			check("initial", 0)
			s.add(all[1000:]...)
			check("100 nodes added", s.converge())
			for _, n := range all[300:350] {
				s.edit(NewSetNodeState(n.ID, Draining))
			}
			check("50 nodes drained", s.converge())
		})
	}
}

// byZone returns the replica count of each node, grouped by zone.
func (s *simulation) byZone() map[string]map[string]int {
	zones := map[string]map[string]int{}
	for node, n := range s.counts() {
		z := s.w.m.Node(node).Zone
		if zones[z] == nil {
			zones[z] = map[string]int{}
		}
		zones[z][node] = n
	}
	return zones
}

// mustBeBalancedInZones checks that each node's replica count is close to the mean of its zone.
func (s *simulation) mustBeBalancedInZones() {
	s.t.Helper()
	for z, counts := range s.byZone() {
		if f := statsOf(counts); !f.balanced() {
			s.t.Errorf("zone %s: %v", z, f)
		}
	}
	if l := s.leaders(); float64(l.max) > l.mean+1.0001 {
		s.t.Errorf("leaders: %v", l)
	}
}

func TestZoneLossAndReturn(t *testing.T) {
	all := makeNodes(30, zonesOf(3))
	s := newSimulation(t, all, 512, 3)
	s.limits.PerNode = 16
	for _, n := range all {
		if n.Zone == "z1" {
			s.status.Dead[n.ID] = true
		}
	}
	moves := s.converge()
	s.report("a zone of three is lost", moves, 512)
	if moves < 512 || moves > 520 {
		t.Errorf("%d moves; each of 512 shards, and perhaps the catalog, lost a replica", moves)
	}
	if maxPerZone, _ := s.zoneCounts(); maxPerZone != 2 {
		t.Errorf("the fullest zone has %d replicas of a shard, want 2", maxPerZone)
	}
	clear(s.status.Dead)
	moves = s.converge()
	s.report("the zone returns", moves, 512)
	if maxPerZone, _ := s.zoneCounts(); maxPerZone != 1 || moves > 520 {
		t.Errorf("a zone has %d replicas of a shard, after %d moves", maxPerZone, moves)
	}
	s.mustBeBalancedInZones()
}

func TestReplicationIsRaisedAndLowered(t *testing.T) {
	s := newSimulation(t, makeNodes(50, zonesOf(5)), 256, 3)
	for _, c := range []struct{ replicas, moves int }{{5, 2 * 257}, {1, 4 * 257}, {3, 2 * 257}} {
		s.edit(&catalogv1.SetReplication{Replicas: int64(c.replicas)})
		moves := s.converge()
		s.report(fmt.Sprint(c.replicas, " replicas"), moves, c.moves)
		if moves > c.moves+c.moves/20 {
			t.Errorf("%d replicas: %d moves, expected about %d", c.replicas, moves, c.moves)
		}
		for _, sh := range append(s.w.m.Shards, s.w.m.Catalog) {
			if len(sh.Replicas) != c.replicas {
				t.Fatalf("shard %d has %d replicas", sh.ID, len(sh.Replicas))
			}
		}
		s.mustBeBalancedInZones()
	}
}
