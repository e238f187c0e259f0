package e2e

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// TestRegionSimulation takes simulated clusters with two regions through faults, switches and promotions.
// README.md describes it.
func TestRegionSimulation(t *testing.T) {
	totals := map[string]int{}
	simulateSeeds(t, func(t *testing.T, seed int64) (faults int, passed bool) {
		var r *regionRun
		passed = t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r = startRegionRun(t, seed)
				r.run(regionPlan(seed))
			})
		})
		if !passed || r == nil {
			return 0, false
		}

		for name, n := range r.counts {
			totals[name] += n
		}
		return int(r.faults.Load()), true
	})

	for _, name := range slices.Sorted(maps.Keys(totals)) {
		t.Logf("%6d %s", totals[name], name)
	}
}

// faultPrefix distinguishes the faults among the cases that a run counts.
const faultPrefix = "fault: "

// regionRun is the state of one seed. It uses the cluster, the history and the retries of systemRun, but has a
// model of its own, which can express the loss of writes.
type regionRun struct {
	*systemRun
	primary, standby string
	shards           int // an upper bound

	nodeIDs map[string]string // by peer address, as of the last settled state

	apps      []*regionClient
	clientIDs uint64 // the last one
	edgeKinds regionSchema
	notes     []*popularNote
	// probeLikes holds the likes that were written during promotions.
	probeLikes []taggedEdge
	// probeVisits is the sum of the increments that were made during promotions.
	probeVisits int64
	// uncertain holds the tags of the edges that may or may not exist after the repair. It changes only while the
	// clients are stopped.
	uncertain map[string]bool
	announced announcements
	// mayNeedRepair is true from a promotion until the cluster has settled.
	mayNeedRepair atomic.Bool
	// settledAt is the last time at which every standby copy was known to have all writes.
	settledAt time.Time
}

// regionRound starts and ends with a settled cluster and stopped clients.
type regionRound struct {
	name string
	run  func(*regionRun) error
}

// regionPlan returns the rounds of a seed. Each promotion is followed by a switch, so the old site takes over again.
func regionPlan(seed int64) []regionRound {
	rng := rand.New(rand.NewSource(seed))
	if seed == 0 { // The default seed must be short.
		return []regionRound{
			standbyFaultsRound(2),
			promotionRound(outage{end: siteCutOff, age: newerMap, during: duringFaults, repair: repairCrash}),
			plannedSwitchRound(),
		}
	}

	var rounds []regionRound
	switches := shuffledCopy(rng, []regionRound{plannedSwitchRound(), faultySwitchRound(), reversedSwitchRound()})
	for _, failback := range switches {
		faults := drawFrom(rng, standbyFaultsRound(6), randomFaultsRound(6), randomFaultsRound(6))
		rounds = append(rounds, faults, promotionRound(drawOutage(rng)), failback)
	}
	return rounds
}

func startRegionRun(t *testing.T, seed int64) *regionRun {
	r := &regionRun{systemRun: newSystemRun(t, seed), primary: "east", standby: "west", shards: 4}
	r.isDefaultSeed = seed == 0
	r.edgeKinds.calendar = newModelCalendar(seed)
	r.nodeIDs = map[string]string{}
	r.uncertain = map[string]bool{}
	r.announced.received = map[string]bool{}
	t.Cleanup(func() { resumeRepair() })
	t.Setenv(simulateDiskEnv, "1")
	t.Setenv(smallPagesEnv, drawFrom(r.rng, "", "1"))

	// With a fourth node, no node of the standby has all shards.
	standbyNodes := drawFrom(r.rng, 3, 3, 4)
	storage := fmt.Sprintf("job_edges_per_second: %d, %s", jobEdgesPerSecond, drawFrom(r.rng, "", smallRaftLog))
	hasSink := seed%2 == 0
	t.Logf("%d standby nodes, sink: %t, storage: {%s}", standbyNodes, hasSink, storage)

	config := r.startSink(seed, systemConfig{sink: hasSink}) + "storage: {" + storage + "}"
	if hasSink {
		r.sink.first.OnEdge = r.announced.receive
	}
	r.cluster = startRegions(t, standbyNodes,
		"--config", testenv.WriteFile(t, "liana.yaml", config),
		"--schema", testenv.WriteFile(t, "schema.yaml", r.edgeKinds.yaml()),
		fmt.Sprint("--spread-leaders=", seed%3 != 2))
	r.publishNodes()

	for _, home := range []string{"east", "east", "west", "west"} {
		r.apps = append(r.apps, newRegionClient(r, home))
	}
	return r
}

func (r *regionRun) run(rounds []regionRound) {
	defer r.cluster.omitLogs() // The history has them.
	defer func() {
		r.abort(context.Canceled)
		for _, c := range r.apps {
			c.running.Wait()
		}
	}()

	first := regionRound{"first writes", func(r *regionRun) error {
		r.startClients(0)
		r.raiseLoad(time.Second)
		time.Sleep(time.Second)
		return nil
	}}
	for i, round := range append([]regionRound{first}, rounds...) {
		r.t.Logf("%s round %d: %s", time.Now().Format(time.TimeOnly), i, round.name)
		r.logf("fault round %d: %s", i, round.name)
		err := r.abortOn(round.run(r))
		if err == nil {
			err = r.abortOn(r.settleAndVerify())
		}
		if err != nil {
			r.t.Fatal(violationPrefix, err)
		}
	}

	if !r.isDefaultSeed {
		if err := r.abortOn(r.checkJobAtDamagedList()); err != nil {
			r.t.Fatal(violationPrefix, err)
		}
	}
	r.t.Logf("%d faults in %v of simulated time", r.faults.Load(), time.Since(r.started).Round(time.Second))
}

// startClients starts all clients. Those in the strict regions must see no call fail or take longer than limit.
func (r *regionRun) startClients(limit time.Duration, strict ...string) {
	for _, c := range r.apps {
		if slices.Contains(strict, c.home) {
			c.start(limit)
		} else {
			c.start(0)
		}
	}
}

// stopClients waits until each client has finished its step.
func (r *regionRun) stopClients() {
	for _, c := range r.apps {
		c.finish()
	}
	for _, c := range r.apps {
		c.running.Wait()
		c.cancel()
	}
}

// standbyFaultsRound requires that the primary region does not notice the faults of the standby.
func standbyFaultsRound(groups int) regionRound {
	return regionRound{"faults of the standby", func(r *regionRun) error {
		r.startClients(2*time.Second, r.primary)
		r.injectFaults(groups, true, r.standby)

		defer r.record("schema change and check without the standby")()
		r.cluster.setRegionLinks(linkFault{blocked: true})
		defer r.healLinks()

		ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
		defer cancel()
		d := drawFrom(r.rng, r.cluster.nodesIn(r.primary)...).daemon()
		if err := r.beginSchemaChange()(ctx, d); err != nil {
			return fmt.Errorf("a schema change without the standby: %w", err)
		}
		report, err := d.runCheck(ctx, &pb.CheckRequest{Cluster: true})
		return cmp.Or(err, checkOneOf(report, report.GetFaults(), 0))
	}}
}

func randomFaultsRound(groups int) regionRound {
	return regionRound{"faults of both regions", func(r *regionRun) error {
		r.startClients(0)
		for range 2 {
			r.concurrently(r.splitOrChangeSchema, func() { r.injectFaults(groups/2, true, r.primary, r.standby) })
		}
		return nil
	}}
}

// switchDeadline is the deadline with which no call may fail during a planned switch.
const switchDeadline = 10 * time.Second

func plannedSwitchRound() regionRound {
	return regionRound{"planned switch", func(r *regionRun) error {
		defer r.record("switch")()
		r.startClients(switchDeadline, r.primary, r.standby)
		return r.switchRegions()
	}}
}

func reversedSwitchRound() regionRound {
	return regionRound{"reversed switch", func(r *regionRun) error {
		defer r.record("switch, reversed halfway")()
		r.startClients(switchDeadline, r.primary, r.standby)
		for range 1 + r.rng.Intn(2) {
			if err := r.switchRegions(); err != nil {
				return err
			}
			sleepBetween(r.rng, 0, 6000)
		}
		return r.switchRegions()
	}}
}

func faultySwitchRound() regionRound {
	return regionRound{"switch during faults", func(r *regionRun) error {
		defer r.record("switch, interrupted by faults")()
		r.startClients(0)
		if err := r.switchRegions(); err != nil {
			return err
		}

		sleepBetween(r.rng, 0, 3000)
		r.concurrently(r.splitOrChangeSchema, func() { r.injectFaults(4, false, r.primary, r.standby) })
		return nil
	}}
}

// switchRegions starts a switch to the standby.
func (r *regionRun) switchRegions() error {
	err := r.changeCluster(r.rng, func(ctx context.Context, d *daemon, _ *pb.GetClusterResponse) error {
		_, err := d.cluster.SwitchRegion(ctx, &pb.SwitchRegionRequest{Region: r.standby})
		return err
	})
	if err != nil {
		return fmt.Errorf("switching to %s: %w", r.standby, err)
	}

	r.primary, r.standby = r.standby, r.primary
	return nil
}

// waitFor repeats a check on random nodes until it passes. It polls slowly, because simulated time is cheaper than
// calls.
func (r *regionRun) waitFor(what string, check nodeCall) error {
	err := r.eventually(r.rng, func(_ context.Context, d *daemon) error {
		ctx, cancel := context.WithTimeout(r.ctx, 30*time.Second)
		defer cancel()

		err := check(ctx, d)
		if err != nil {
			time.Sleep(500 * time.Millisecond)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// settleAndVerify waits until the cluster has recovered without any help, stops the clients, and compares the data
// with the model.
func (r *regionRun) settleAndVerify() error {
	r.logf("fault round ends")
	if err := r.waitFor("settling", r.checkSettled); err != nil {
		return err
	}
	r.stopClients()
	r.mayNeedRepair.Store(false)
	stopped := time.Now()
	if err := r.waitFor("the end of the jobs", r.resolveUncertainEdges); err != nil {
		return err
	}

	for _, region := range []string{r.primary, r.standby} {
		n := drawFrom(r.rng, r.cluster.nodesIn(region)...)
		err := r.waitFor("the data in "+region, func(ctx context.Context, _ *daemon) error {
			return r.checkData(ctx, n.daemon())
		})
		if err != nil {
			return err
		}
	}

	if r.sink.broker != nil {
		if err := r.waitFor("the sink", r.checkPublished); err != nil {
			return err
		}
	}

	if err := r.checkArchiveContinues(r.rng); err != nil {
		return err
	}

	// The check compares the replicas of both regions with each other, and repairs nothing.
	var report *pb.CheckResponse
	err := r.waitFor("a check", func(ctx context.Context, d *daemon) (err error) {
		report, err = d.runCheck(ctx, &pb.CheckRequest{Cluster: true})
		return cmp.Or(err, checkOneOf("skipped items", report.GetSkipped(), 0))
	})
	if err := cmp.Or(err, checkOneOf(report, report.GetFaults(), 0), r.checkLogs()); err != nil {
		return err
	}

	r.settledAt = stopped
	for _, n := range r.cluster.nodes { // The next round may require that no call fails.
		err := r.waitFor("node "+n.peer, func(ctx context.Context, _ *daemon) error {
			_, err := n.daemon().graph.CountEdges(ctx, linearizableCount("like"))
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkSettled returns an error unless the cluster has its layout and is healthy.
func (r *regionRun) checkSettled(ctx context.Context, d *daemon) error {
	health, err := r.checkLayout(ctx, d)
	if err == nil && health.GetState() != "healthy" {
		return fmt.Errorf("the health is %v", health)
	}
	return err
}

// checkLayout returns an error unless all voters are in the primary region, and the standby is ready and has all its
// copies.
func (r *regionRun) checkLayout(ctx context.Context, d *daemon) (*pb.Health, error) {
	cluster, err := d.cluster.GetCluster(ctx, &pb.GetClusterRequest{})
	if err != nil {
		return nil, err
	}

	for _, n := range cluster.GetNodes() {
		if n.GetState() == "active" {
			r.nodeIDs[n.GetPeerAddr()] = n.GetId()
		}
	}

	for _, s := range cluster.GetShards() {
		voters := replicasIn(cluster, s.GetReplicas(), r.primary)
		copies := replicasIn(cluster, s.GetReadReplicas(), r.standby)
		if len(voters) != 3 || len(copies) != 3 {
			return nil, fmt.Errorf("shard %d has %d voters in %s and %d copies in %s: %v",
				s.GetId(), len(voters), r.primary, len(copies), r.standby, cluster)
		}
	}
	if !clustertest.IsStable(cluster) || !readReplicasCaughtUp(cluster) {
		return nil, fmt.Errorf("replicas are moving or catching up: %v", cluster)
	}

	health := cluster.GetHealth()
	if _, isReady := standbyLag(health, r.standby); !isReady {
		return nil, fmt.Errorf("the health is %v", health)
	}
	return health, checkOneOf("the primary region", cluster.GetPrimaryRegion(), r.primary)
}

// standbyLag returns what a promotion of a region would lose, and whether it would work.
func standbyLag(health *pb.Health, region string) (lag time.Duration, isReady bool) {
	for _, s := range health.GetStandbys() {
		if s.GetRegion() == region && s.GetReady() && s.LagSeconds != nil {
			return time.Duration(s.GetLagSeconds() * float64(time.Second)), true
		}
	}
	return 0, false
}

// checkData compares the outgoing edges, the incoming edges and the counters with the model. It uses the node's
// own replicas where it can.
func (r *regionRun) checkData(ctx context.Context, d *daemon) error {
	if err := checkIdle(ctx, d); err != nil {
		return err
	}

	edges := r.visibleEdges()
	messages, err := receiveAll(d.admin.ExportEdges(ctx, &pb.ExportEdgesRequest{}))
	var exported []*pb.Edge
	for _, m := range messages {
		exported = append(exported, m.GetEdges()...)
	}
	if err := cmp.Or(err, checkEdgeLines("the export", exported, edges)); err != nil {
		return err
	}

	for list, want := range r.incomingLists(edges) {
		got, err := listAllEdges(ctx, d, list.dst, list.kind, pb.Direction_IN, nil)
		if err := cmp.Or(err, checkEdgeLines(fmt.Sprint("the incoming edges of ", list), got, want)); err != nil {
			return err
		}
	}

	counters := r.expectedCounters(edges)
	for name, want := range counters {
		got, err := readMetric(ctx, d, name.vertex, name.metric, nil)
		if err := cmp.Or(err, checkOneOf(fmt.Sprint(name.vertex, " ", name.metric), got, want)); err != nil {
			return err
		}
	}

	logs := r.expectedLogs(exported)
	return cmp.Or(r.checkPeriods(ctx, d, logs), r.checkTopScores(ctx, d, logs), r.checkTotals(ctx, d, edges, counters))
}

func (r *regionRun) users() (all []*modelUser) {
	for _, c := range r.apps {
		all = append(all, c.users...)
	}
	return all
}

// visibleEdges returns the edges of the model that reads must return.
func (r *regionRun) visibleEdges() []taggedEdge {
	edges := slices.Clone(r.probeLikes)
	isHidden := map[vertexName]bool{}
	for _, n := range r.notes {
		edges = append(edges, n.edges...)
		isHidden[n.vertexName] = n.hidden
	}
	for _, u := range r.users() {
		for e, tag := range u.state.edges {
			edges = append(edges, taggedEdge{u.vertexName, e, tag})
		}
		isHidden[u.vertexName] = u.state.hidden
	}

	return slices.DeleteFunc(edges, func(e taggedEdge) bool { return isHidden[e.src] || isHidden[e.dst] })
}

// incomingLists groups edges by incoming list. It includes the empty lists that may once have had edges.
func (r *regionRun) incomingLists(edges []taggedEdge) map[userEdge][]taggedEdge {
	lists := map[userEdge][]taggedEdge{}
	for _, kind := range r.edgeKinds.kinds() {
		for id := range uint64(sharedNotes) {
			if e := (userEdge{kind, vertexName{"note", id + 1}}); !e.isFollow() {
				lists[e] = nil
			}
		}
	}
	for _, c := range r.apps {
		for post := range c.posts {
			lists[userEdge{"like", post}] = nil
		}
	}
	for _, u := range r.users() {
		lists[userEdge{"follow", u.vertexName}] = nil
	}
	for _, n := range r.notes {
		lists[userEdge{"like", n.vertexName}] = nil
	}

	for _, e := range edges {
		lists[e.userEdge] = append(lists[e.userEdge], e)
	}
	return lists
}

// expectedCounters returns the counters of all users who may have published a note. edges must be the visible ones.
func (r *regionRun) expectedCounters(edges []taggedEdge) map[counterName]int64 {
	counters := map[counterName]int64{}
	add := func(v vertexName, liked, score int64) {
		counters[counterName{vertex: v, metric: "liked"}] += liked
		counters[counterName{vertex: v, metric: "score"}] += score
	}
	for _, u := range r.users() {
		counters[counterName{vertex: u.vertexName, metric: "visits"}] = u.state.visits
		counters[counterName{vertex: u.vertexName, metric: "friend_visits"}] = 0
		add(u.vertexName, 0, 0)
	}
	for i := range min(len(r.notes), notesPerOutage) {
		add(fan(i), 0, 0)
	}

	lists := r.incomingLists(edges)
	for _, e := range edges {
		if e.isFollow() {
			visits := counters[counterName{vertex: e.dst, metric: "visits"}]
			counters[counterName{vertex: e.src, metric: "friend_visits"}] += visits
		}
		if e.kind != "publish" {
			continue
		}
		for _, like := range lists[userEdge{"like", e.dst}] {
			add(e.src, 1, weightOf(like.tag))
		}
	}
	return counters
}
