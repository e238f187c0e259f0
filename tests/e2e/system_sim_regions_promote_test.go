package e2e

import (
	"cmp"
	"context"
	"fmt"
	"math/rand"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// siteEnd is how a region is lost.
type siteEnd string

const (
	siteKilled    siteEnd = "was killed"
	siteLostPower siteEnd = "lost power"
	siteCutOff    siteEnd = "was cut off" // It keeps taking writes.
)

// outageMoment is what the cluster is doing when a region is lost.
type outageMoment string

const (
	duringWrites       outageMoment = "writes"
	duringFaults       outageMoment = "other faults"
	duringSplit        outageMoment = "a split"
	duringSchemaChange outageMoment = "a schema change"
	duringSwitchAway   outageMoment = "a switch away from it"
	duringSwitchToIt   outageMoment = "a switch to it"
)

// promotionCrash is the node that crashes during the first attempt of a promotion.
type promotionCrash string

const (
	noCrash          promotionCrash = ""
	coordinatorCrash promotionCrash = "its coordinator"
	otherNodeCrash   promotionCrash = "another node"
	regionCrash      promotionCrash = "all nodes"
)

// outage describes the loss of a region, and what else goes wrong.
type outage struct {
	end       siteEnd
	during    outageMoment
	age       mapAge // of the old site when it returns
	losesNode bool   // the surviving region loses a node too
	crash     promotionCrash
	repair    repairFault
}

func (o outage) isDuringSwitch() bool {
	return o.during == duringSwitchAway || o.during == duringSwitchToIt
}

func drawOutage(rng *rand.Rand) outage {
	o := outage{
		end: drawFrom(rng, siteKilled, siteLostPower, siteCutOff, siteCutOff),
		during: drawFrom(rng, duringWrites, duringWrites, duringFaults, duringSplit, duringSchemaChange,
			duringSwitchAway, duringSwitchToIt),
		age:    drawFrom(rng, olderMap, equalMap, newerMap),
		crash:  drawFrom(rng, noCrash, noCrash, coordinatorCrash, otherNodeCrash, regionCrash),
		repair: drawFrom(rng, noRepairFault, repairCrash, repairCrash, secondPromotion),
	}

	// Other faults can leave only one current copy of a shard.
	o.losesNode = o.during != duringFaults && rng.Intn(4) == 0
	if o.isDuringSwitch() {
		o.age = equalMap // A switch needs all nodes, and leaves it to chance which side can change the map.
	}
	return o
}

// maxLoss is the age of the oldest write that a promotion may lose if nothing else had failed before, and if no link
// is slow.
const maxLoss = time.Second

// probeTimeout is how long a node waits for the response to a liveness probe. It then closes its Raft connections.
const probeTimeout = 1500 * time.Millisecond

// promotionRound loses a region, promotes the other one, and lets the old site return and rejoin.
func promotionRound(o outage) regionRound {
	return regionRound{fmt.Sprintf("promotion %+v", o), func(r *regionRun) error {
		fullRepairs := r.fullRepairs()
		r.startClients(0)

		watchers := r.newBackground()
		defer func() { watchers.stop() }()
		if promoted, err := r.failOver(o, watchers); err != nil || !promoted {
			return err
		}

		if o.repair == secondPromotion {
			err := r.waitFor("a new standby", func(ctx context.Context, d *daemon) error {
				_, err := r.checkLayout(ctx, d)
				return err
			})
			if err != nil {
				return err
			}

			time.Sleep(3 * time.Second) // Only the repair now keeps the status from being healthy.
			watchers.stop()
			watchers = r.newBackground()
			second := outage{end: drawFrom(r.rng, siteKilled, siteCutOff), during: duringWrites, age: equalMap}
			if _, err := r.failOver(second, watchers); err != nil {
				return err
			}
		}

		if err := r.waitFor("the repair", r.checkSettled); err != nil {
			return err
		}
		return r.checkRepairMethod(o, fullRepairs)
	}}
}

// failOver takes the cluster through an outage, until the old site has rejoined. It adds the checks that must run
// until the repair has ended to watchers. promoted is false if the survivors needed no promotion.
func (r *regionRun) failOver(o outage, watchers *background) (promoted bool, _ error) {
	notes, err := r.addPopularNotes(notesPerOutage, hideJob, unhideJob, deleteJob, deleteJob, clearJob, clearJob)
	if err != nil {
		return false, err
	}
	if err := r.prepareOutage(o); err != nil {
		return false, err
	}

	window, oldSite, err := r.loseRegion(o, notes)
	if err != nil {
		return false, err
	}

	var lost []string
	if o.losesNode {
		lost = append(lost, r.nodeIDs[oldSite[len(oldSite)-1].peer])
	}
	switch err := r.previewPromotion(lost); {
	case o.isDuringSwitch() && hasReason(err, "CLUSTER_OPERATION_REJECTED") &&
		strings.Contains(err.Error(), "every shard has a quorum"):
		return false, r.resumeWithoutPromotion(oldSite, notes)
	case err != nil:
		return false, fmt.Errorf("the preview of the promotion: %w", err)
	}

	if resumeRepair() {
		r.count("second promotion during a repair")
	}
	if o.repair != noRepairFault {
		stallRepair(r.rng.Int63n(drawFrom[int64](r.rng, 1, 4, 12)))
	}

	watchers.start(func(ctx context.Context, rng *rand.Rand) error { return r.watchJobs(ctx, rng, notes) })
	restored, err := r.promoteSurvivors(o, lost, watchers)
	if err != nil {
		return false, err
	}
	if err := r.resolveLoss(window, notes, restored); err != nil {
		return false, err
	}

	// The repair has to cope with writes and faults.
	r.startClients(0)
	if o.repair == repairCrash {
		r.raiseLoad(500 * time.Millisecond)
		sleepBetween(r.rng, 0, 2000)
		r.crashDuringRepair()
	}
	r.injectFaults(r.rng.Intn(3), true, r.primary)

	if err := r.returnOldSite(o, oldSite); err != nil {
		return false, err
	}
	return true, r.rejoin(oldSite)
}

// prepareOutage brings the cluster into the state in which it loses the region r.primary.
func (r *regionRun) prepareOutage(o outage) error {
	sleepBetween(r.rng, 500, 2000)
	if o.during == duringFaults {
		r.injectFaults(2, true, r.primary, r.standby)
	}

	if o.age == olderMap { // This node of the old site misses a change of the map.
		drawFrom(r.rng, r.cluster.nodesIn(r.primary)...).kill()
		put := r.beginSchemaChange()
		err := r.changeCluster(r.rng, func(ctx context.Context, d *daemon, _ *pb.GetClusterResponse) error {
			return put(ctx, d)
		})
		if err != nil {
			return err
		}
		time.Sleep(maxLoss)
	}

	if !o.isDuringSwitch() {
		return nil
	}
	if err := r.switchRegions(); err != nil {
		return err
	}
	if o.during == duringSwitchAway {
		r.primary, r.standby = r.standby, r.primary
	}
	return nil
}

// slowDownOneNode delays the messages from one node of a site to the other region. The shards that it leads then lose
// more than the others.
func (r *regionRun) slowDownOneNode(site []*clusterNode) (delay time.Duration) {
	delay = drawFrom[time.Duration](r.rng, 300, 500, 900, 1500) * time.Millisecond
	slow := drawFrom(r.rng, site...)
	r.record("slow link before an outage")()
	r.logf("fault: messages from node %s to the other region take %v longer", slow.peer, delay)
	for _, far := range r.cluster.nodesIn(r.standby) {
		r.cluster.proxy.set(slow.name, far.name, linkFault{delay: regionDelay + delay})
	}
	return delay
}

// safeOnSlowLink returns the time before which all writes have crossed a link that has been slow since slowedAt.
func safeOnSlowLink(slowedAt time.Time, delay time.Duration) time.Time {
	// A write may have to wait for the response to the previous message.
	sent := time.Now().Add(-2 * delay)

	// A link that fails the probes is broken. The search for another path takes several of its round trips.
	if delay >= probeTimeout && sent.After(slowedAt) {
		sent = slowedAt
	}
	return sent.Add(-maxLoss)
}

// loseRegion cuts off the region r.primary, and ends it. Only the survivors then belong to r.cluster. It returns
// the limits of the loss, and the other nodes.
func (r *regionRun) loseRegion(
	o outage, notes []*popularNote,
) (window lossWindow, oldSite []*clusterNode, _ error) {
	defer r.record(fmt.Sprint("loss of a region that ", o.end))()
	r.count(fmt.Sprint("loss during ", o.during))
	oldSite = r.cluster.nodesIn(r.primary)

	window.keepBefore(r.settledAt)
	trustsHealth := !o.isDuringSwitch() && !o.losesNode
	if trustsHealth {
		err := r.waitFor("a standby that is ready", func(ctx context.Context, d *daemon) error {
			return r.askHealth(ctx, d, &window)
		})
		if err != nil {
			return window, nil, err
		}
	}

	due := jobLeadTime
	if o.isDuringSwitch() {
		due = time.Duration(r.rng.Intn(8000)) * time.Millisecond
	}
	delay, slowedAt := r.slowDownOneNode(oldSite), time.Now()
	defer r.startJobs(notes, oldSite, due)()
	time.Sleep(due)

	interrupt := r.startDoomedOperation(o, oldSite)
	defer interrupt()

	// The links fail one after another, so that each shard loses a different last moment.
	r.raiseLoad(1500 * time.Millisecond)
	sleepBetween(r.rng, 100, 700)
	if o.during != duringFaults {
		window.keepBefore(safeOnSlowLink(slowedAt, delay))
	}
	r.cutOff(oldSite, drawFrom(r.rng, 1, 300, 600))
	window.cut = time.Now()
	r.logf("fault: the cut is complete; writes are safe before %v", window.safeBefore.Format(historyTimeFormat))

	if o.age == newerMap {
		r.changeOldMap(oldSite)
	}
	for _, n := range oldSite {
		if o.end == siteKilled && n.up {
			n.kill()
		} else if o.end == siteLostPower && n.up {
			n.cutSimulatedPower(drawFrom(r.rng, 0, 50))
		}
	}
	if o.losesNode {
		r.record("loss of a standby node before a promotion")()
		lost := drawFrom(r.rng, r.cluster.nodesIn(r.standby)...)
		lost.kill()
		oldSite = append(oldSite, lost)
	}
	sleepBetween(r.rng, 0, 5000)

	if trustsHealth { // A node may no longer know the lag, but must not understate it.
		ctx, cancel := context.WithTimeout(r.ctx, 5*time.Second)
		defer cancel()
		_ = r.askHealth(ctx, r.runningNode(r.cluster.nodesIn(r.standby)), &window)
	}

	for _, n := range oldSite {
		r.cluster.forget(n)
	}
	r.publishNodes()
	r.primary, r.standby = r.standby, r.primary
	return window, oldSite, context.Cause(r.ctx)
}

// askHealth asks a node whether the standby is ready. If so, it narrows the window to the lag that the node reports.
func (r *regionRun) askHealth(ctx context.Context, d *daemon, window *lossWindow) error {
	asked := time.Now()
	resp, err := d.admin.GetStatus(ctx, &pb.GetStatusRequest{})
	lag, isReady := standbyLag(resp.GetHealth(), r.standby)
	if err != nil || !isReady {
		return cmp.Or(err, fmt.Errorf("the health is %v", resp.GetHealth()))
	}

	r.logf("fault: node %s reports a lag of %v", d.peer, lag)
	r.count("reported lag")
	window.keepBefore(asked.Add(-lag))
	return nil
}

// startDoomedOperation starts the split or schema change that the outage interrupts.
func (r *regionRun) startDoomedOperation(o outage, oldSite []*clusterNode) (interrupt func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	var running sync.WaitGroup
	d, rng := r.runningNode(oldSite), forkRand(r.rng)

	switch o.during {
	case duringSplit:
		r.shards++
		req := &pb.SplitShardRequest{Shard: uint32(rng.Intn(4))}
		running.Go(func() {
			_, err := receiveAll(d.cluster.SplitShard(ctx, req))
			r.logf("fault: the split of shard %d ends with the error %v", req.GetShard(), err)
		})
		sleepBetween(rng, 0, 1500)
	case duringSchemaChange:
		running.Go(func() {
			sleepBetween(rng, 0, 700)
			r.logf("fault: the schema change ends with the error %v", r.beginSchemaChange()(ctx, d))
		})
	}

	return func() {
		cancel()
		running.Wait()
	}
}

func (r *regionRun) runningNode(nodes []*clusterNode) *daemon {
	for {
		if n := drawFrom(r.rng, nodes...); n.up {
			return n.daemon()
		}
	}
}

// cutOff blocks the links between a site and the other region, each at a random time within the given milliseconds.
func (r *regionRun) cutOff(site []*clusterNode, millis int) {
	var cuts sync.WaitGroup
	r.forEachLink(site, func(near, far *clusterNode) {
		if near.region() == far.region() {
			return
		}

		rng := forkRand(r.rng)
		cuts.Go(func() {
			sleepBetween(rng, 0, millis)
			r.cluster.proxy.set(near.name, far.name, linkFault{blocked: true})
			r.cluster.proxy.set(far.name, near.name, linkFault{blocked: true})
		})
	})
	cuts.Wait()
}

// changeOldMap gives the old site a newer map than the promotion will create. Its clients use the new edge types.
func (r *regionRun) changeOldMap(oldSite []*clusterNode) {
	ctx, cancel := context.WithTimeout(r.ctx, 5*time.Second)
	defer cancel()

	d := r.runningNode(oldSite)
	for range 4 {
		yaml := r.edgeKinds.yaml() + fmt.Sprintf("- {name: stray%d, from: user, to: note}\n", r.rng.Int31())
		_, err := d.admin.PutSchema(ctx, &pb.PutSchemaRequest{Yaml: yaml, Confirm: true})
		if err == nil {
			r.count("change of the old site's map")
		}
	}
}

func (r *regionRun) previewPromotion(lost []string) error {
	return r.retry(r.rng, func(_ context.Context, d *daemon) error {
		ctx, cancel := context.WithTimeout(r.ctx, 10*time.Second)
		defer cancel()

		resp, err := d.cluster.PromoteRegion(ctx, &pb.PromoteRegionRequest{Lost: lost})
		r.logf("fault: preview via %s: error %v: %v", d.peer, err, resp)
		return err
	})
}

// resumeWithoutPromotion brings the old site back into a cluster whose survivors have kept every quorum.
func (r *regionRun) resumeWithoutPromotion(oldSite []*clusterNode, notes []*popularNote) error {
	r.count("loss that needs no promotion")
	for _, node := range oldSite {
		r.cluster.readmit(node)
		if !node.up {
			r.relaunch(node)
		}
	}
	r.publishNodes()
	r.healLinks()

	for _, n := range notes {
		if err := r.resolveJob(n, lossWindow{safeBefore: time.Now()}); err != nil {
			return err
		}
	}

	r.primary, r.standby = r.standby, r.primary
	return r.switchRegions()
}

// promoteSurvivors promotes the region of r.cluster. The old site's clients keep writing to it meanwhile. It
// returns the data of the first backup, and adds the check of the status to watchers.
func (r *regionRun) promoteSurvivors(o outage, lost []string, watchers *background) (*restoredData, error) {
	defer r.record("promotion")()
	for _, c := range r.apps {
		if c.home == r.primary {
			c.abandon()
		}
	}
	r.mayNeedRepair.Store(true)

	var restored *restoredData
	backups := r.newBackground()
	defer backups.stop()
	backups.start(func(_ context.Context, rng *rand.Rand) (err error) {
		restored, err = r.restoreFirstBackup(rng)
		return err
	})

	stopProbe := r.startProbe()
	if o.crash != noCrash {
		r.interruptPromotion(o.crash, lost)
	}
	err := r.waitFor("the promotion", func(ctx context.Context, d *daemon) error {
		_, err := tryPromote(ctx, d, lost...)
		r.logf("fault: promotion via %s: error %v", d.peer, err)
		return err
	})
	watchers.start(r.watchHealth)

	for _, c := range r.apps {
		c.abandon()
	}
	r.announced.forgive()

	err = cmp.Or(r.abortOn(err), stopProbe())
	backups.stop()
	return restored, r.abortOn(err)
}

// interruptPromotion starts a promotion, and cuts the power of nodes at one of their next disk operations.
func (r *regionRun) interruptPromotion(crash promotionCrash, lost []string) {
	defer r.record(fmt.Sprintf("crash of %s during a promotion", crash))()
	nodes := shuffledCopy(r.rng, r.cluster.nodes)
	victims := map[promotionCrash][]*clusterNode{
		coordinatorCrash: nodes[:1],
		otherNodeCrash:   nodes[1:2],
		regionCrash:      nodes,
	}[crash]

	ctx, cancel := context.WithTimeout(r.ctx, 10*time.Second)
	defer cancel()
	var running sync.WaitGroup
	defer running.Wait()

	d := nodes[0].daemon()
	running.Go(func() {
		_, err := tryPromote(ctx, d, lost...)
		r.logf("fault: promotion via %s: error %v", d.peer, err)
	})

	// The nodes first wait three seconds for those of the old site.
	time.Sleep(2500 * time.Millisecond)
	r.cutPowerAtWrite(r.rng, 1+r.rng.Int63n(drawFrom[int64](r.rng, 10, 60, 200)), victims)
	sleepBetween(r.rng, 0, 2000)
	r.relaunch(victims...)
}

// startProbe increments the counters of new users through the survivors, even before they have been promoted. No
// acknowledged increment may be lost or applied twice. stop waits for the current one, and checks that.
//
// It also adds likes, so that the sink has to announce the very first writes after the promotion.
func (r *regionRun) startProbe() (stop func() error) {
	c := newRegionClient(r, r.primary)
	c.nodes = slices.Clone(r.cluster.nodes)

	var running sync.WaitGroup
	more, finish := context.WithCancel(r.ctx)
	for _, u := range c.users {
		writer := newRegionClient(r, r.primary)
		writer.nodes = c.nodes
		running.Go(func() {
			for ; more.Err() == nil; time.Sleep(200 * time.Millisecond) {
				_ = r.abortOn(writer.increment(r.ctx, u))
			}
		})
	}

	var likes []taggedEdge
	running.Go(func() {
		for ; more.Err() == nil; time.Sleep(100 * time.Millisecond) {
			src := vertexName{"user", uint64(c.rng.Int63n(1e12))}
			e := taggedEdge{src, userEdge{"like", vertexName{"note", 1}}, withRandomLabel(c.rng, src.String())}
			likes = append(likes, e)

			err := c.call(r.ctx, func(ctx context.Context, d *daemon) error { return addTaggedEdges(ctx, d, e) })
			_ = r.abortOn(err)
		}
	})

	return func() (err error) {
		finish()
		running.Wait()

		r.probeLikes = append(r.probeLikes, likes...)
		for _, e := range likes {
			r.announced.expect(e.tag)
		}
		for _, u := range c.users {
			err = cmp.Or(err, c.increment(r.ctx, u))
			r.probeVisits += u.state.visits
		}
		return r.abortOn(err)
	}
}

// resolveLoss checks that the promotion has lost only what it may, and removes that from the model.
func (r *regionRun) resolveLoss(window lossWindow, notes []*popularNote, restored *restoredData) error {
	var schema *pb.GetSchemaResponse
	err := r.retry(r.rng, func(ctx context.Context, d *daemon) (err error) {
		// The response to a linearizable read updates the node's schema.
		if _, err := d.graph.CountEdges(ctx, linearizableCount("like")); err != nil {
			return err
		}
		schema, err = d.admin.GetSchema(ctx, &pb.GetSchemaRequest{})
		return err
	})
	if err != nil {
		return err
	}

	window.isOldSite = true
	if err := r.edgeKinds.resolve(schema.GetYaml(), window); err != nil {
		return err
	}

	for _, n := range notes {
		if err := r.resolveJob(n, window); err != nil {
			return err
		}
		if err := r.checkRestoredNote(restored, n); err != nil {
			return err
		}
	}

	for _, c := range r.apps {
		window.isOldSite = c.home != r.primary
		lost, err := c.resolve(window, restored)
		if err != nil {
			return fmt.Errorf("client %d after the promotion: %w", c.id, err)
		}

		for _, w := range lost {
			if w.acknowledged.Before(window.cut) {
				r.count("lost write from before the cut")
			} else {
				r.count("lost write to the old site")
			}
		}
	}
	return nil
}

// returnOldSite starts the stopped nodes of the old site, and heals the links. Every old node must exit for good.
func (r *regionRun) returnOldSite(o outage, oldSite []*clusterNode) error {
	defer r.record(fmt.Sprint("return of a site with ", o.age))()

	var processes []*process
	for _, n := range oldSite {
		if n.up {
			processes = append(processes, n.markDown().process)
		} else {
			processes = append(processes, n.relaunch())
		}
	}
	sleepBetween(r.rng, 0, 4000) // They may elect leaders before they meet the new epoch.

	r.healLinks()
	for _, p := range processes {
		if err := checkSuperseded(p); err != nil {
			return err
		}
	}
	return checkSuperseded(drawFrom(r.rng, oldSite...).relaunch())
}

// rejoin starts the nodes of the old site with empty data directories, and often with their old addresses.
func (r *regionRun) rejoin(oldSite []*clusterNode) error {
	keepsAddresses := r.rng.Intn(2) == 0
	for _, n := range oldSite {
		seed := drawFrom(r.rng, r.cluster.nodesIn(r.primary)...).peer
		if !keepsAddresses {
			r.cluster.addNodeIn(n.region(), "--join", seed)
			r.cluster.connectRegions()
			continue
		}

		if err := os.RemoveAll(n.dir); err != nil {
			return err
		}
		r.cluster.readmit(n)
		r.cluster.connectRegions()
		n.start("--join", seed, "--peer-addr", n.peer)
	}

	r.publishNodes()
	r.stopClients()
	r.startClients(0)
	return nil
}

func regionBugs() []plantedBug {
	bug := func(name, file, old, new string) plantedBug {
		return plantedBug{name: name, edits: []sourceEdit{{file, old, new}}, needsRegions: true}
	}
	return []plantedBug{
		bug("promotion starts no repair", "server/cluster/scrub.go",
			"cluster.Checks.ShardsToRepair > 0", "$OLD && !$BUG"),
		bug("status ignores the repair", "server/health/checks.go", "if c.ShardsToRepair == 0", "$OLD || $BUG"),
		bug("repair always checks all data", "graph/check/loss.go", "if page.Trimmed", "$OLD || $BUG"),
		bug("repair skips derived counters", "graph/check/loss.go", "!delta.IsZero()", "$OLD && !$BUG"),
		{name: "job ends before the repair", needsRegions: true, edits: []sourceEdit{
			{"graph/store/jobs.go", "if !v.Recoveries.NeedsRepair()", "$OLD || $BUG"},
			{"graph/internal/state/jobs.go", "if jr.meta.recoveries.NeedsRepair()", "$OLD && !$BUG"},
		}},
		bug("repair repeats no erasure", "graph/internal/state/repair.go",
			"applyErasure(e codec.Erasure) error {", "$OLD if $BUG { return nil }"),
		bug("edge outlives its string ID", "graph/internal/state/repair.go", "if lost", "$OLD && !$BUG"),
		bug("backup that needs a repair is rejected", "graph/restore/archive.go",
			"if recoveries.NeedsRepair()", "$OLD && !$BUG"),
		bug("restore repairs nothing", "graph/restore/repair.go", "n := newNetwork()", "if $BUG { return nil }; $OLD"),
		{name: "job stops the replicas at a damaged list", needsRegions: true, edits: []sourceEdit{
			{"graph/store/jobs.go", "v.NextJobStep(job, n); err == nil", "$OLD || $BUG"},
			{"graph/internal/state/jobs.go", "if !l.IsInverse()", "$OLD || $BUG"},
		}},
		// Only even seeds have a sink, and a like must arrive before its snapshot. Seeds 6 and 8 reach that case early.
		{name: "likes after a promotion are not announced", needsRegions: true, firstSeed: 6, edits: []sourceEdit{
			{"server/sink/plan.go", "Pending: true, Continuous: true", "$OLD && !$BUG"},
		}},
		bug("old site is not fenced", "server/peer/fence.go", "|| other.epoch == own.epoch", "$OLD || $BUG"),
		bug("health understates the lag", "server/cluster/standby_health.go",
			"s.Lag = max(s.Lag, now.Sub(at))", "if !$BUG { $OLD }"),
		bug("promotion keeps the shortest log", "server/cluster/recover.go",
			"func newerFirst(a, b shard.StoredReplica) int {", "$OLD if $BUG { a, b = b, a }"),
	}
}
