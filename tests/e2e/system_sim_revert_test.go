package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// The procedures in this file start nodes from old copies of their disks, as docs/recovery.md forbids. Everything
// that has seen the lost writes must raise an alarm, and the remedies must lead to the data of the model.

// These are parts of the alarms. No node may log one unless disks have been reverted.
const (
	lostChangesText     = "has lost changes"
	divergedReplicaText = "has writes that its leader lacks"
	lostMapText         = "the cluster map has gone back"
)

// TestRevertedDisks runs the main steps of the procedures without other faults.
func TestRevertedDisks(t *testing.T) {
	none := systemFault{name: "none", inject: func(*systemRun, *rand.Rand) {}}
	rounds := slices.Concat(revertAllRounds(none, true), divergedReplicaRounds(none))
	simulateRounds(t, seedOf(t, 3), revertConfig(), rounds)
}

// A node saves the keys of the catalog's last entry at once, but a crash loses the fact that it has applied that entry.
func TestCrashedNodeKeepsItsLastCatalogEdit(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startThreeNodes(t)
		tc.waitForStable()
		s := &systemRun{t: t}

		// An election would add later entries, so the catalog's leader keeps running.
		cluster := tc.overview()
		i := slices.IndexFunc(tc.nodes, func(n *clusterNode) bool {
			return n.member(cluster).GetId() == leaders(cluster)[catalog.CatalogShard]
		})
		witness, reverted, lagging := tc.nodes[i], tc.nodes[(i+1)%3], tc.nodes[(i+2)%3]
		copies := s.copyDisks(reverted)
		tc.waitForStable()
		lagging.stop()

		d := witness.daemon()
		d.addLikes(1, 1, 20)
		d.addLikes(2, 1, 20)
		key, err := pb.NewAuthClient(d.conn).CreateKey(testCtx(t), &pb.CreateKeyRequest{Name: "ops", Role: "admin"})
		if err != nil {
			t.Fatal(err)
		}

		witness.cutSimulatedPower(0)
		d.wait()
		copies.revert(reverted)
		s.restartNodes([]*clusterNode{reverted, lagging}, func(*clusterNode) {})
		slowPoll.Until(t, "the other nodes lead all shards", func() bool { return allHaveLeaders(tc.overview()) })
		time.Sleep(time.Second) // The new leaders commit their first entries.
		d = witness.launch("--peer-addr", witness.peer, "--grpc-addr", d.info["grpc"]).connect(d.info)

		slowPoll.Until(t, "the catalog's replica has stopped", func() bool {
			return slices.ContainsFunc(tc.tryOverview().GetWarnings(), func(warning string) bool {
				return strings.Contains(warning, "catalog") && strings.Contains(warning, divergedReplicaText)
			})
		})
		slowPoll.Until(t, "a check of only that node finds its stopped replicas", func() bool {
			report, _ := d.runCheck(withKey(testCtx(t), key.GetSecret()), &pb.CheckRequest{})
			return strings.Contains(fmt.Sprint(report.GetFindings()), divergedReplicaText)
		})
	})
}

func revertConfig() systemConfig { return systemConfig{cluster: true, cache: true, sink: true} }

func revertOneProcedure() procedure {
	rounds := func(faults systemFault) []systemRound {
		return append([]systemRound{{admin: harmlessRevertOp(), fault: faults}}, divergedReplicaRounds(faults)...)
	}
	return procedure{name: "revert-one", needs: revertConfig(), rounds: rounds}
}

func revertAllProcedure() procedure {
	rounds := func(faults systemFault) []systemRound {
		return slices.Concat(revertAllRounds(faults, false), revertAllRounds(faults, true))
	}
	return procedure{name: "revert-all", needs: revertConfig(), rounds: rounds}
}

// diskCopies holds the directory with the copy of each node's disk.
type diskCopies map[*clusterNode]string

// copyDisks kills the nodes, copies their disks and starts them again.
func (s *systemRun) copyDisks(nodes ...*clusterNode) diskCopies {
	for _, n := range nodes {
		n.kill()
	}

	copies := diskCopies{}
	s.restartNodes(nodes, func(n *clusterNode) {
		copies[n] = s.t.TempDir()
		if err := os.CopyFS(copies[n], os.DirFS(n.dir)); err != nil {
			s.t.Fatal(err)
		}
	})
	return copies
}

// revert kills a node and replaces its disk with the copy.
func (c diskCopies) revert(n *clusterNode) {
	n.destroy()
	if err := errors.Join(os.Rename(c[n], n.dir), os.Chmod(n.dir, 0o700)); err != nil {
		n.cluster.t.Fatal(err)
	}
}

// harmlessRevertOp reverts one node while the others have every write. It must catch up without an alarm.
func harmlessRevertOp() adminOp {
	var victim *clusterNode
	var copies diskCopies
	before := func(s *systemRun, rng *rand.Rand) error {
		victim = drawFrom(rng, s.storageNodes()...)
		copies = s.copyDisks(victim)
		return nil
	}
	after := func(s *systemRun, rng *rand.Rand) error {
		if err := s.awaitRest(rng); err != nil {
			return err
		}

		defer s.recordFault("revert a node")()
		copies.revert(victim)
		if err := s.awaitCluster(rng, "led by the others", allHaveLeaders); err != nil {
			return err
		}
		victim.restart()
		return nil
	}
	return adminOp{name: "revert a node that is not needed", before: before, after: after}
}

func divergedReplicaRounds(faults systemFault) (rounds []systemRound) {
	for _, keep := range []bool{false, true} {
		op := adminOp{
			name:   fmt.Sprint("elect a leader that lacks writes, and keep them: ", keep),
			before: func(s *systemRun, rng *rand.Rand) error { return s.divergeReplica(rng, keep) },
		}
		rounds = append(rounds, systemRound{admin: op, fault: faults})
	}
	return rounds
}

// divergeReplica lets a reverted node and a lagging one elect leaders that lack writes. Only the third node, the
// witness, still has those. divergeReplica then keeps them or gives them up, as the alarm describes.
func (s *systemRun) divergeReplica(rng *rand.Rand, keep bool) error {
	hadGateway := s.gateway != nil
	if err := cmp.Or(s.shrinkToThreeNodes(rng), s.awaitQuiet(rng, s.cluster.nodes...)); err != nil {
		return err
	}
	nodes := shuffledCopy(rng, s.cluster.nodes)
	witness, reverted, lagging := nodes[0], nodes[1], nodes[2]

	drawFrom(rng, lagging.stop, lagging.kill)()
	copies := s.copyDisks(reverted)
	lost, err := s.writeLostChanges(rng)
	if err != nil {
		return err
	}

	defer s.recordFault("revert a node of the quorum")()
	copies.revert(reverted)
	drawFrom(rng, witness.stop, witness.kill, func() { witness.cutSimulatedPower(0) })()
	s.restartNodes(nodes[1:], func(*clusterNode) {})
	if err := s.checkLossIsNoticed(rng, lost); err != nil {
		return err
	}

	for range 2 { // A restart must change nothing.
		if err := s.checkReplicaStops(rng, witness); err != nil {
			return err
		}
	}

	replaced, want := nodes[:1], lost.before
	if keep {
		replaced, want = nodes[1:], lost.after
		reverted.kill()
		lagging.kill()
		s.forgetAllBut(nodes[:1])
		if err := s.recoverSurvivors(rng, nodes[:1]); err != nil {
			return err
		}
	} else {
		s.forgetAllBut(nodes[1:])
		s.restartNodes(nodes[1:], (*clusterNode).stop)
	}

	if err := cmp.Or(s.finishRecovery(rng, replaced, hadGateway), s.checkMarker(rng, want)); err != nil {
		return err
	}
	return s.clearAlarms(rng)
}

// shrinkToThreeNodes leaves three storage nodes, each of which then has a voter of every shard.
func (s *systemRun) shrinkToThreeNodes(rng *rand.Rand) error {
	s.removeGateway()
	for len(s.cluster.nodes) > 3 {
		if err := s.awaitRest(rng); err != nil {
			return err
		}

		n := s.cluster.nodes[0]
		id := n.member(s.cluster.overview()).GetId()
		n.stop()
		s.forgetAllBut(slices.Clone(s.cluster.nodes[1:]))
		err := s.changeCluster(rng, func(ctx context.Context, d *daemon, _ *pb.GetClusterResponse) error {
			_, err := d.cluster.RemoveNode(ctx, &pb.RemoveNodeRequest{Node: id})
			return err
		})
		if err != nil {
			return err
		}
	}
	return s.awaitRest(rng)
}

func (s *systemRun) removeGateway() {
	if s.gateway != nil {
		s.gateway.stop()
		s.forgetAllBut(s.storageNodes())
	}
}

// checkReplicaStops runs a node whose replica of shard 0 has diverged, tries to repair it, and kills the node.
// If that replica wins an election, the other replicas stop instead.
func (s *systemRun) checkReplicaStops(rng *rand.Rand, n *clusterNode) error {
	launched := n.relaunch()
	defer launched.wait()
	defer n.cutSimulatedPower(0)

	isReported := func(cluster *pb.GetClusterResponse) bool {
		namesChoices := func(p *pb.HealthProblem) bool {
			return strings.Contains(p.GetMessage(), divergedReplicaText) &&
				strings.Contains(p.GetMessage(), "docs/recovery.md")
		}
		return cluster.GetHealth().GetState() == "unhealthy" && !clustertest.IsStable(cluster) &&
			slices.ContainsFunc(cluster.GetHealth().GetProblems(), namesChoices) &&
			hasWarning(cluster, "will not be rebuilt automatically")
	}
	if err := s.awaitCluster(rng, "reporting a diverged replica", isReported); err != nil {
		return err
	}

	err := s.eventually(rng, func(ctx context.Context, d *daemon) error {
		report, err := d.runCheck(ctx, &pb.CheckRequest{Cluster: true, Repair: true})
		s.logf("  check via %s: error %v: %v", d.info["peer"], err, report)
		if isTransient(err) || !strings.Contains(fmt.Sprint(report, err), divergedReplicaText) {
			return fmt.Errorf("a repair does not report the diverged replica as final: error %v: %v", err, report)
		}
		return nil
	})
	if err != nil {
		return err
	}

	time.Sleep(5 * time.Second) // A corrupt replica would be rebuilt by now.
	return s.awaitCluster(rng, "reporting a diverged replica after a repair", isReported)
}

// revertAllRounds copies the disks of all storage nodes, runs a round, and returns to the copies. A gateway keeps
// running. If catchUp is true, the readers of the change logs return only when their positions are in use again.
func revertAllRounds(faults systemFault, catchUp bool) []systemRound {
	var copies diskCopies
	var revertModel func()

	copyAll := func(s *systemRun, rng *rand.Rand) error {
		s.removeGateway()
		if err := s.awaitQuiet(rng, s.cluster.nodes...); err != nil {
			return err
		}
		revertModel = s.snapshotModel()
		copies = s.copyDisks(s.cluster.nodes...)
		return s.joinGateway(rng)
	}
	revertAll := func(s *systemRun, rng *rand.Rand) error {
		if err := s.revertAll(rng, copies, catchUp); err != nil {
			return err
		}
		revertModel()
		if err := cmp.Or(s.resolveCounters(rng), s.startWatcher(rng), s.clearAlarms(rng)); err != nil {
			return err
		}

		if rng.Intn(2) == 0 { // The new shard may get the ID of a lost one.
			splitRandomShard(s.cluster, rng)
		}
		return nil
	}
	return []systemRound{
		{admin: adminOp{name: "copy all disks", before: copyAll}, fault: faults},
		{admin: adminOp{name: fmt.Sprint("revert all disks, catch up: ", catchUp), before: revertAll}, fault: faults},
	}
}

// snapshotModel returns a function that resets the model to its present state, and starts new sessions.
func (s *systemRun) snapshotModel() (revert func()) {
	keys := slices.Clone(s.keys.active)
	var restoreModels []func()
	for _, c := range s.clients {
		restoreModels = append(restoreModels, c.model.snapshot())
	}

	return func() {
		s.keys.active = keys
		for i, c := range s.clients {
			restoreModels[i]()
			c.token, c.covered, c.replays = "", map[any]bool{}, nil
		}
	}
}

func (s *systemRun) revertAll(rng *rand.Rand, copies diskCopies, catchUp bool) error {
	if rng.Intn(2) == 0 { // The readers then know a shard that will not exist.
		splitRandomShard(s.cluster, rng)
	}
	for range 10 { // The restarts below must not use up the lost versions of the cluster map.
		if err := s.createKey(rng, s.newRecoveryKey(), "read"); err != nil {
			return err
		}
	}
	lost, err := s.writeLostChanges(rng)
	if err != nil {
		return err
	}

	defer s.recordFault("revert all nodes")()
	if catchUp {
		s.cluster.isolate(slices.Index(s.cluster.nodes, s.gateway))
	}
	s.sink.broker.SetDown(catchUp)
	s.redisBridge.down.Store(catchUp)
	gateway := s.gateway.markDown()
	s.forgetAllBut(s.storageNodes())
	s.restartNodes(s.cluster.nodes, copies.revert)

	if catchUp {
		err = s.writePast(rng, s.archived)
	} else {
		err = s.checkTokenIsNotReached(rng, lost.token)
	}
	if err != nil {
		return err
	}

	s.cluster.proxy.heal()
	s.sink.broker.SetDown(false)
	s.redisBridge.down.Store(false)
	return cmp.Or(s.checkLossIsNoticed(rng, lost), s.checkGatewayExits(gateway, lost), s.joinGateway(rng))
}

// lostChanges describes increments of the marker, a counter in shard 0 that is not part of the model.
type lostChanges struct {
	before, after int64
	token         string // the consistency token of the last increment
	resumeToken   string // of a watch that has seen it
}

func markerRef() *pb.CounterRef { return &pb.CounterRef{Key: newBacklog(1).keys[0]} }

// writeLostChanges increments the marker, and waits until the archive, the sink, the watcher and the caches have
// seen that. It stops the watcher.
func (s *systemRun) writeLostChanges(rng *rand.Rand) (lost lostChanges, err error) {
	const increments = 20
	for range increments {
		req := &pb.IncrByRequest{
			Increment: &pb.Increment{Counter: markerRef(), Delta: 1},
			RequestId: fmt.Sprint("marker", rng.Int63()),
		}
		err := s.retry(rng, func(ctx context.Context, d *daemon) error {
			resp, err := d.counters.IncrBy(ctx, req)
			lost.after, lost.token = resp.GetValue(), resp.GetToken()
			return err
		})
		if err != nil {
			return lost, err
		}
	}
	lost.before = lost.after - increments

	if err := s.awaitPublished(rng, &backlog{keys: []string{markerRef().GetKey()}, value: lost.after}); err != nil {
		return lost, err
	}
	time.Sleep(10 * time.Second) // The sink stores its checkpoint, and the watcher catches up.
	s.watcher.stop()
	lost.resumeToken = s.watcher.request.GetResumeToken()

	if err := cmp.Or(s.checkMarker(rng, lost.after), s.checkArchiveContinues(rng), s.checkLogs()); err != nil {
		return lost, err
	}
	s.expectsAlarms = true
	return lost, nil
}

func readMarker(ctx context.Context, d *daemon, c *pb.Consistency) (int64, error) {
	resp, err := d.counters.Get(ctx, &pb.GetCounterRequest{Counter: markerRef(), Consistency: c})
	if err != nil {
		return 0, err
	}
	return resp.GetCounters()[0].GetValue(), nil
}

// checkMarker reads the marker often enough that the caches admit it. No read may return another value.
func (s *systemRun) checkMarker(rng *rand.Rand, want int64) error {
	for range 100 {
		err := s.retry(rng, func(ctx context.Context, d *daemon) error {
			got, err := readMarker(ctx, d, nil)
			return cmp.Or(err, checkOneOf("the marker at "+d.peer, got, want))
		})
		if err != nil {
			return err
		}
		time.Sleep(retryInterval)
	}
	return nil
}

// checkTokenIsNotReached requires that a read fails if its token is ahead of the shard.
func (s *systemRun) checkTokenIsNotReached(rng *rand.Rand, token string) error {
	c := &pb.Consistency{Level: pb.ReadLevel_AT_LEAST_AS_FRESH, Token: token}
	value, err := readMarker(s.ctx, s.drawNode(rng), c)
	s.logf("  read with a lost token: error %v", err)
	if !hasReason(err, "TOKEN_NOT_REACHED") {
		return fmt.Errorf("a read with the token of a lost write returned %d, %v", value, err)
	}
	return nil
}

// writePast increments counters outside the model until all shards have passed the given positions.
func (s *systemRun) writePast(rng *rand.Rand, positions []*toolsv1.ChangeLogPosition) error {
	isBehind := func(p *toolsv1.ChangeLogPosition) bool {
		return slices.ContainsFunc(positions, func(lost *toolsv1.ChangeLogPosition) bool {
			overlaps := lost.GetFirstSlot() <= p.GetLastSlot() && p.GetFirstSlot() <= lost.GetLastSlot()
			return overlaps && p.GetPosition() <= lost.GetPosition()
		})
	}

	var reached []*toolsv1.ChangeLogPosition
	for {
		round, err := s.readChangeLogs(rng, reached)
		if err != nil {
			return err
		}
		reached = round[len(round)-1].GetPositions()

		i := slices.IndexFunc(reached, isBehind)
		if i < 0 {
			return nil
		}

		req := fillerIncrements(reached[i])
		err = s.retry(rng, func(ctx context.Context, d *daemon) error {
			_, err := d.counters.BatchIncrBy(ctx, req)
			return err
		})
		if err != nil {
			return err
		}
	}
}

// fillerIncrements returns increments in the slots of p. Random keys could miss a shard that has few slots.
func fillerIncrements(p *toolsv1.ChangeLogPosition) *pb.BatchIncrByRequest {
	req := &pb.BatchIncrByRequest{}
	for i := 0; len(req.Increments) < backlogCounters; i++ {
		key := fmt.Sprint(expiringPrefix, "filler", i)
		if slot := uint32((&graph.CounterRef{Key: key}).Slot()); p.GetFirstSlot() <= slot && slot <= p.GetLastSlot() {
			req.Increments = append(req.Increments, &pb.Increment{Counter: &pb.CounterRef{Key: key}, Delta: 1})
		}
	}
	return req
}

// checkLossIsNoticed requires that no cache serves the lost changes, and that no reader continues after them.
func (s *systemRun) checkLossIsNoticed(rng *rand.Rand, lost lostChanges) error {
	if err := s.checkMarker(rng, lost.before); err != nil {
		return err
	}
	if err := s.checkArchiveContinues(rng); !errors.Is(err, errArchiveDiverged) {
		return fmt.Errorf("the archive has not noticed the loss: error %v", err)
	}

	err := s.retry(rng, func(ctx context.Context, d *daemon) error {
		_, err := receiveAll(d.changes.Watch(ctx, &pb.WatchRequest{ResumeToken: lost.resumeToken}))
		return err
	})
	if !hasReason(err, "WRONG_CLUSTER") || !strings.Contains(err.Error(), lostChangesText) {
		return fmt.Errorf("the watcher has not noticed the loss: error %v", err)
	}

	return s.awaitCluster(rng, "reporting that the sink has stopped", func(cluster *pb.GetClusterResponse) bool {
		return slices.ContainsFunc(cluster.GetHealth().GetProblems(), func(p *pb.HealthProblem) bool {
			return p.GetCondition() == string(health.SinkResumeRequired) &&
				strings.Contains(p.GetMessage(), lostChangesText)
		})
	})
}

// checkGatewayExits requires that a gateway serves no lost change, and exits because it has a lost cluster map.
func (s *systemRun) checkGatewayExits(gateway *daemon, lost lostChanges) error {
	for start := time.Now(); time.Since(start) < systemTimeout; {
		ctx, cancel := context.WithTimeout(s.ctx, time.Second)
		value, err := readMarker(ctx, gateway, nil)
		cancel()
		if err == nil && value != lost.before {
			return fmt.Errorf("the marker is %d at the old gateway, want %d", value, lost.before)
		}

		select {
		case <-gateway.exited:
			namesCause := strings.Contains(gateway.stderr.String(), lostMapText)
			return checkOneOf("the gateway names the cause of its exit", namesCause, true)
		case <-time.After(100 * time.Millisecond):
		}
	}
	return errors.New("the gateway still runs with a lost cluster map")
}

// clearAlarms resumes the sink and starts a new archive. Any later alarm is a false one.
func (s *systemRun) clearAlarms(rng *rand.Rand) error {
	if err := cmp.Or(s.awaitRecovery(rng), s.checkSink(rng)); err != nil {
		return err
	}

	s.archived = nil
	s.expectsAlarms = false
	for _, p := range s.cluster.launched {
		s.alarmsEnd[p] = len(p.stderr.String())
	}
	return s.checkArchiveContinues(rng)
}

var errArchiveDiverged = errors.New("the archive belongs to another history")

// checkArchiveContinues reads the next round of the archive. That may have a gap, because no hold protects it.
func (s *systemRun) checkArchiveContinues(rng *rand.Rand) error {
	round, err := s.readChangeLogs(rng, s.archived)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(round, (*toolsv1.ReadChangeLogsResponse).GetDiverged) {
		return fmt.Errorf("%w: %v", errArchiveDiverged, s.archived)
	}

	s.archived = round[len(round)-1].GetPositions()
	return nil
}

// checkNoFalseAlarm fails if a node has reported a loss that no reverted disk explains.
func (s *systemRun) checkNoFalseAlarm() error {
	if s.expectsAlarms {
		return nil
	}

	for _, p := range s.cluster.launched {
		for line := range strings.Lines(p.stderr.String()[s.alarmsEnd[p]:]) {
			for _, text := range []string{lostChangesText, divergedReplicaText, lostMapText} {
				if strings.Contains(line, text) {
					return fmt.Errorf("node %s raised a false alarm: %s", p.peer, line)
				}
			}
		}
	}
	return nil
}
