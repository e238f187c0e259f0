package e2e

import (
	"cmp"
	"context"
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// The procedures in this file follow "A majority is lost" in docs/recovery.md. A recovery may lose the writes
// that reached no survivor, which the model cannot express. The procedures therefore let one survivor catch up
// before they lose nodes, and then require all of the model's data. The round's faults hit the recovered cluster
// while it rebuilds its replicas.

const (
	staleSurvivorsName = "stale-survivors"
	returningNodesName = "returning-nodes"
)

func staleSurvivorsProcedure() procedure {
	rounds := func(faults systemFault) []systemRound {
		op := adminOp{name: "recover from stale survivors", before: (*systemRun).recoverFromStaleSurvivors}
		return []systemRound{{admin: op, fault: faults}}
	}
	return procedure{name: staleSurvivorsName, needs: systemConfig{cluster: true, sink: true}, rounds: rounds}
}

// mapAge compares the cluster map of the nodes that return with that of the survivors at the time of the recovery.
type mapAge string

const (
	olderMap mapAge = "an older map"
	equalMap mapAge = "an equal map"
	newerMap mapAge = "a newer map"
)

func returningNodesProcedure() procedure {
	rounds := func(faults systemFault) (rounds []systemRound) {
		for _, age := range []mapAge{newerMap, equalMap, olderMap} {
			op := adminOp{
				name:   fmt.Sprint("recover without nodes that return with ", age),
				before: func(s *systemRun, rng *rand.Rand) error { return s.recoverDuringPartition(rng, age) },
			}
			rounds = append(rounds, systemRound{admin: op, fault: faults})
		}
		return rounds
	}
	return procedure{name: returningNodesName, needs: systemConfig{cluster: true, sink: true}, rounds: rounds}
}

// recoverFromStaleSurvivors keeps one catalog voter, which has missed writes and the revocation of a key. Only a
// node without a catalog replica has seen those.
func (s *systemRun) recoverFromStaleSurvivors(rng *rand.Rand) error {
	voters, other, err := s.prepareRecovery(rng)
	if err != nil {
		return err
	}
	stale, lost := voters[0], voters[1:]
	key := s.newRecoveryKey()
	if err := s.createKey(rng, key, "read"); err != nil {
		return err
	}
	if err := s.awaitKey(rng, key, codes.OK, s.cluster.nodes...); err != nil {
		return err
	}

	drawFrom(rng, stale.stop, stale.kill)()
	s.runClients(rng, systemWrites(), func(step int) bool { return step < 4 })
	err = s.retry(rng, func(ctx context.Context, d *daemon) error {
		_, err := pb.NewAuthClient(d.conn).RevokeKey(ctx, &pb.RevokeKeyRequest{Id: key.id})
		return ignoreMessage(err, "does not exist")
	})
	if err := cmp.Or(err, s.awaitKey(rng, key, codes.Unauthenticated, other)); err != nil {
		return err
	}
	if err := s.awaitQuiet(rng, other); err != nil {
		return err
	}

	s.watcher.stop()
	for _, n := range s.cluster.nodes {
		if n != stale {
			n.kill()
		}
	}
	survivors := []*clusterNode{stale, other}
	hadGateway := s.forgetAllBut(survivors)
	if err := s.recoverSurvivors(rng, survivors); err != nil {
		return err
	}

	// No node may accept the key even once.
	for _, n := range survivors {
		_, err := n.daemon().admin.GetSchema(withKey(s.ctx, key.secret()), &pb.GetSchemaRequest{})
		if err := checkOneOf("a call with a revoked key", status.Code(err), codes.Unauthenticated); err != nil {
			return fmt.Errorf("node %s: %w", n.peer, err)
		}
	}
	return s.finishRecovery(rng, lost, hadGateway)
}

// recoverDuringPartition recovers two nodes while the other two, and any gateway, keep running behind a partition.
func (s *systemRun) recoverDuringPartition(rng *rand.Rand, age mapAge) error {
	voters, other, err := s.prepareRecovery(rng)
	if err != nil {
		return err
	}
	survivors, lost := []*clusterNode{voters[0], other}, voters[1:]
	if age != newerMap && rng.Intn(2) == 0 && s.hasShardWithVoters(voters[2], other) {
		s.count("recovery with an intact catalog")
		survivors, lost = voters[:2], []*clusterNode{voters[2], other}
	}
	oldSide := slices.DeleteFunc(slices.Clone(s.cluster.nodes), func(n *clusterNode) bool {
		return slices.Contains(survivors, n)
	})
	if err := s.awaitQuiet(rng, survivors...); err != nil {
		return err
	}

	s.watcher.stop()
	if age == olderMap {
		s.cluster.isolate(slices.Index(s.cluster.nodes, lost[0]))
		key := s.newRecoveryKey()
		if err := cmp.Or(s.createKey(rng, key, "read"), s.awaitKey(rng, key, codes.OK, survivors...)); err != nil {
			return err
		}
	}
	for _, n := range survivors {
		for _, old := range oldSide {
			s.cluster.partition(slices.Index(s.cluster.nodes, n), slices.Index(s.cluster.nodes, old))
		}
	}
	for _, n := range survivors {
		n.kill()
	}

	// The old side accepts what it can. None of it may ever reach the recovered cluster, whose export is checked.
	strayKey := s.newRecoveryKey()
	if age == newerMap {
		if err := s.createKey(rng, strayKey, "read"); err != nil {
			return err
		}
	}
	gateway := s.gateway
	hadGateway := s.forgetAllBut(survivors)
	s.addStrayLikes(lost[0].daemon(), 1)
	if err := s.recoverSurvivors(rng, survivors); err != nil {
		return err
	}
	s.addStrayLikes(lost[1].daemon(), 100)
	if err := s.checkLaterTokenIsRejected(rng, lost[0].daemon()); err != nil {
		return err
	}

	oldSide = slices.DeleteFunc(oldSide, func(n *clusterNode) bool { return n == gateway })
	if err := s.checkOldSideStops(rng, oldSide); err != nil {
		return err
	}
	if hadGateway { // It follows the cluster to the new epoch, and forgets the keys of the old side.
		if err := s.awaitKey(rng, strayKey, codes.Unauthenticated, gateway); err != nil {
			return err
		}
		gateway.stop()
	}
	if err := s.awaitKey(rng, strayKey, codes.Unauthenticated, survivors...); err != nil {
		return err
	}
	return s.finishRecovery(rng, lost, hadGateway)
}

// prepareRecovery waits until each of four storage nodes has a replica of every data shard. It returns the
// voters of the catalog in random order, and the remaining node.
func (s *systemRun) prepareRecovery(rng *rand.Rand) (voters []*clusterNode, other *clusterNode, err error) {
	if err := s.joinSpareNode(rng); err != nil {
		return nil, nil, err
	}
	s.publishNodes()

	var last *pb.GetClusterResponse
	isReady := func(cluster *pb.GetClusterResponse) bool {
		last = cluster
		lacksCopy := slices.ContainsFunc(cluster.GetShards(), func(shard *pb.ClusterShard) bool {
			return !shard.GetCatalog() && len(shard.GetReadReplicas()) != 1
		})
		return clustertest.IsStable(cluster) && readReplicasCaughtUp(cluster) && !lacksCopy
	}
	if err := s.rebalance(rng); err != nil {
		return nil, nil, err
	}
	if err := s.awaitCluster(rng, "copied to every node", isReady); err != nil {
		return nil, nil, err
	}

	catalog := last.GetShards()[slices.IndexFunc(last.GetShards(), (*pb.ClusterShard).GetCatalog)]
	for _, n := range shuffledCopy(rng, s.storageNodes()) {
		if hasVoterOn(catalog, n.member(last)) {
			voters = append(voters, n)
		} else {
			other = n
		}
	}
	return voters, other, nil
}

func hasVoterOn(shard *pb.ClusterShard, n *pb.ClusterNode) bool {
	return slices.ContainsFunc(shard.GetReplicas(), func(r *pb.ClusterReplica) bool { return r.GetNode() == n.GetId() })
}

func (s *systemRun) hasShardWithVoters(a, b *clusterNode) bool {
	cluster := s.cluster.overview()
	return slices.ContainsFunc(cluster.GetShards(), func(shard *pb.ClusterShard) bool {
		return hasVoterOn(shard, a.member(cluster)) && hasVoterOn(shard, b.member(cluster))
	})
}

// awaitQuiet waits until no background work changes the data, and the given nodes have every change.
func (s *systemRun) awaitQuiet(rng *rand.Rand, nodes ...*clusterNode) error {
	if err := cmp.Or(s.resolveCounters(rng), s.awaitExpiredEdges(rng)); err != nil {
		return err
	}
	time.Sleep(30 * time.Second) // This lets counters and hidden edges expire.

	for _, n := range s.cluster.nodes {
		if !n.up {
			continue
		}
		err := s.eventually(rng, func(ctx context.Context, _ *daemon) error { return checkIdle(ctx, n.daemon()) })
		if err != nil {
			return fmt.Errorf("node %s: %w", n.peer, err)
		}
	}

	return s.awaitCluster(rng, "caught up", func(cluster *pb.GetClusterResponse) bool {
		for _, shard := range cluster.GetShards() {
			for _, r := range slices.Concat(shard.GetReplicas(), shard.GetReadReplicas()) {
				isAwaited := func(n *clusterNode) bool { return n.member(cluster).GetId() == r.GetNode() }
				if slices.ContainsFunc(nodes, isAwaited) && (r.GetLag() > 0 || r.GetCatchingUp()) {
					return false
				}
			}
		}
		return allHaveLeaders(cluster)
	})
}

// checkIdle returns an error if a node knows of a running job or has undelivered changes.
func checkIdle(ctx context.Context, d *daemon) error {
	jobs, err := d.graph.ListJobs(ctx, &pb.ListJobsRequest{})
	if err := cmp.Or(err, checkOneOf("running jobs", len(jobs.GetVertices())+len(jobs.GetBackfills()), 0)); err != nil {
		return err
	}

	node, err := d.admin.GetStatus(ctx, &pb.GetStatusRequest{})
	for _, shard := range node.GetShards() {
		if shard.GetLeader() && shard.GetOutboxPending() > 0 {
			return fmt.Errorf("the outbox is not empty: %v", shard)
		}
	}
	return err
}

func (s *systemRun) newRecoveryKey() modelKey {
	s.keys.created++
	return modelKey{id: fmt.Sprintf("key%05d", s.keys.created)}
}

// awaitKey waits until a call with a key has the wanted result on each of the nodes.
func (s *systemRun) awaitKey(rng *rand.Rand, key modelKey, want codes.Code, nodes ...*clusterNode) error {
	return s.eventually(rng, func(ctx context.Context, _ *daemon) (err error) {
		for _, n := range nodes {
			_, got := n.daemon().admin.GetSchema(withKey(ctx, key.secret()), &pb.GetSchemaRequest{})
			err = cmp.Or(err, checkOneOf("a call to "+n.peer+" with "+key.id, status.Code(got), want))
		}
		return err
	})
}

// forgetAllBut keeps clients and faults away from all nodes but the survivors. It reports whether there was a gateway.
func (s *systemRun) forgetAllBut(survivors []*clusterNode) (hadGateway bool) {
	for _, n := range slices.Clone(s.cluster.nodes) {
		if !slices.Contains(survivors, n) {
			s.cluster.forget(n)
		}
	}
	s.publishNodes()

	hadGateway = s.gateway != nil
	s.gateway = nil
	return hadGateway
}

// recoverSurvivors starts and promotes stopped nodes. Sometimes they lose power right afterward.
func (s *systemRun) recoverSurvivors(rng *rand.Rand, survivors []*clusterNode) error {
	resp, err := promoteStopped(s.ctx, shuffledCopy(rng, survivors)...)
	s.logf("  promotion: %v", resp)
	if err != nil {
		return err
	}
	s.count("recovery")

	if rng.Intn(2) == 0 {
		s.cutPowerAtWrite(rng, 1+rng.Int63n(150), survivors)
		s.restartNodes(survivors, func(n *clusterNode) { n.markDown().wait() })
	}
	return nil
}

// addStrayLikes tries to add likes that the model does not have.
func (s *systemRun) addStrayLikes(d *daemon, firstUser uint64) {
	const unusedID = 1 << 40
	for i := range uint64(8) {
		ctx, cancel := context.WithTimeout(s.ctx, 500*time.Millisecond)
		_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(unusedID+firstUser+i, unusedID)})
		cancel()
		if err == nil || hasReason(err, "INVERSE_PENDING") {
			s.count("write to the old side")
		}
	}
}

// checkLaterTokenIsRejected requires that a node of the old side serves no request with a token of the new side.
func (s *systemRun) checkLaterTokenIsRejected(rng *rand.Rand, old *daemon) error {
	var token string
	err := s.retry(rng, func(ctx context.Context, d *daemon) error {
		resp, err := d.graph.CountEdges(ctx, linearizableCount("like"))
		token = resp.GetToken()
		return err
	})
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(s.ctx, 10*time.Second)
	defer cancel()
	_, readErr := old.graph.CountEdges(ctx, countWithToken(token))
	_, writeErr := old.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1, 1), Token: token})
	for _, err := range []error{readErr, writeErr} {
		if !hasReason(err, "TOKEN_NOT_REACHED") || !strings.Contains(err.Error(), supersededText) {
			return fmt.Errorf("the old side got a token of a later epoch and returned the error %v", err)
		}
	}
	return nil
}

// checkOldSideStops heals the partition, and requires that every node of the old side exits for good. Some nodes
// are restarted first.
func (s *systemRun) checkOldSideStops(rng *rand.Rand, oldSide []*clusterNode) error {
	var processes []*process
	for _, n := range oldSide {
		if rng.Intn(3) > 0 {
			processes = append(processes, n.markDown().process)
			continue
		}
		n.kill()
		processes = append(processes, n.relaunch())
	}

	s.cluster.proxy.heal()
	for _, p := range processes {
		if err := checkSuperseded(p); err != nil {
			return err
		}
	}

	n := drawFrom(rng, oldSide...)
	defer s.cluster.proxy.heal()
	for _, survivor := range s.cluster.nodes {
		s.cluster.proxy.set(n.name, survivor.name, linkFault{blocked: true})
		s.cluster.proxy.set(survivor.name, n.name, linkFault{blocked: true})
	}
	return checkSuperseded(n.relaunch())
}

func checkSuperseded(p *process) error {
	const limit = 30 * time.Second
	select {
	case <-p.exited:
	case <-time.After(limit):
		return fmt.Errorf("node %s of the old side still runs after %v", p.peer, limit)
	}

	log := p.stderr.String()
	if p.exitCode() != exitFailed || !strings.Contains(log, supersededText) {
		return fmt.Errorf("node %s of the old side exited with code %d, but not because of its epoch: %s",
			p.peer, p.exitCode(), log[max(0, len(log)-300):])
	}
	return nil
}

// finishRecovery replaces the lost nodes. It does not wait for their replicas to be rebuilt.
func (s *systemRun) finishRecovery(rng *rand.Rand, lost []*clusterNode, hadGateway bool) error {
	for range lost {
		s.cluster.join()
	}
	if hadGateway {
		s.ensureGateway()
	}
	s.publishNodes()

	// If the catalog kept its quorum, it still lists the lost nodes as active.
	err := s.changeCluster(rng, func(ctx context.Context, d *daemon, cluster *pb.GetClusterResponse) (err error) {
		for _, n := range cluster.GetNodes() {
			isMember := slices.ContainsFunc(s.cluster.nodes, func(node *clusterNode) bool {
				return node.peer == n.GetPeerAddr()
			})
			if !isMember && n.GetState() == "active" && err == nil {
				_, err = d.cluster.RemoveNode(ctx, &pb.RemoveNodeRequest{Node: n.GetId()})
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	return s.startWatcher(rng)
}

func staleCatalogBug() plantedBug {
	return plantedBug{
		name:      "recovered catalog continues its own log",
		procedure: staleSurvivorsName,
		edits: []sourceEdit{
			{"server/cluster/recover.go", "var out [][]byte", "if $BUG { edits = nil }; $OLD"},
			{"server/node/internal/quorum/apply.go", "if err := mapFile.Save(plan.Map);", "if $BUG {} else $OLD"},
		},
	}
}

func missingFenceBug() plantedBug {
	return plantedBug{
		name:      "epochs exchange data",
		procedure: returningNodesName,
		edits:     []sourceEdit{{"server/peer/fence.go", "|| other.epoch == own.epoch", "$OLD || $BUG"}},
	}
}
