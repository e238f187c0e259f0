package e2e

import (
	"bytes"
	"context"
	"fmt"
	"math/rand"
	"os"
	"slices"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// rollingRestartProcedure stops storage nodes in turn, for long enough that the others flush and truncate their
// logs. No replica may need a snapshot, although leaders change and all other nodes restart meanwhile.
func rollingRestartProcedure() procedure {
	rounds := func(faults systemFault) []systemRound {
		return []systemRound{
			{admin: adminOp{name: "none"}, fault: faults},
			{
				admin: adminOp{name: "use the default log size", before: (*systemRun).useDefaultLogSize},
				fault: systemFault{name: "rolling-restart", inject: (*systemRun).restartInTurn},
			},
		}
	}
	return procedure{name: "rolling-restart", needs: systemConfig{cluster: true}, rounds: rounds}
}

// useDefaultLogSize undoes the setting with which some seeds provoke snapshots, and waits until none is due.
func (s *systemRun) useDefaultLogSize(rng *rand.Rand) error {
	path := s.cluster.commonArgs[slices.Index(s.cluster.commonArgs, "--config")+1]
	config, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	if bytes.Contains(config, []byte(smallRaftLog)) {
		if err := os.WriteFile(path, bytes.ReplaceAll(config, []byte(smallRaftLog), nil), 0o600); err != nil {
			return err
		}
		s.restartNodes(s.storageNodes(), (*clusterNode).kill)
	}
	return s.awaitRest(rng)
}

// awaitRest waits until all replicas are in place and up to date, and have stayed so for longer than the cluster
// takes to plan a change. A new replica would rightly get a snapshot.
func (s *systemRun) awaitRest(rng *rand.Rand) error {
	const restTime = 15 * time.Second
	changed, previous := time.Now(), ""
	return s.awaitCluster(rng, "at rest", func(cluster *pb.GetClusterResponse) bool {
		var replicas []string
		for _, shard := range cluster.GetShards() {
			for _, r := range slices.Concat(shard.GetReplicas(), shard.GetReadReplicas()) {
				replicas = append(replicas, fmt.Sprint(r.GetReplica(), r.GetVoter()))
			}
		}

		isSettled := clustertest.IsStable(cluster) && readReplicasCaughtUp(cluster)
		if layout := fmt.Sprint(replicas); layout != previous || !isSettled {
			changed, previous = time.Now(), layout
		}
		return time.Since(changed) > restTime
	})
}

func (s *systemRun) restartInTurn(rng *rand.Rand) {
	const outages = 2 // Each takes several CPU seconds.
	for _, n := range shuffledCopy(rng, s.storageNodes())[:outages] {
		if err := s.restartAfterTruncation(n, rng); err != nil {
			s.abort(fmt.Errorf("rolling restart of node %s: %w", n.peer, err))
			return
		}
	}
}

func (s *systemRun) restartAfterTruncation(absent *clusterNode, rng *rand.Rand) error {
	const (
		missedEntries      = 1200             // more than a log keeps for a member that seems up to date
		truncationInterval = 31 * time.Second // at least one truncation follows a restart within this time
	)
	defer s.recordFault("long restart")()
	drawFrom(rng, (*clusterNode).stop, (*clusterNode).kill)(absent)

	increment := &pb.IncrByRequest{
		Increment: &pb.Increment{Counter: counterName{key: expiringPrefix + "missed"}.ref(), Delta: 1},
	}
	for range missedEntries {
		time.Sleep(10 * time.Millisecond) // On a busy machine, the fake clock would otherwise seem to have stopped.
		err := s.eventually(rng, func(ctx context.Context, d *daemon) error {
			_, err := d.counters.IncrBy(ctx, increment)
			return err
		})
		if err != nil {
			return err
		}
	}

	// A clean stop flushes a node's data and hands over its leaderships. The node also forgets what the others need.
	for _, node := range shuffledCopy(rng, s.storageNodes()) {
		if node != absent {
			s.restartNodes([]*clusterNode{node}, (*clusterNode).stop)
		}
	}
	time.Sleep(truncationInterval)

	absent.restart()
	err := s.awaitCluster(rng, "caught up", func(cluster *pb.GetClusterResponse) bool {
		return clustertest.IsStable(cluster) && !slices.ContainsFunc(cluster.GetShards(), hasLaggingReplica)
	})
	if err != nil {
		return err
	}

	// Every storage node has restarted, so the counters cover only this step.
	if n := s.cluster.sumSamples("liana_shard_snapshots_applied_total"); n > 0 {
		return fmt.Errorf("%v snapshots were sent, want none", n)
	}
	return nil
}

func hasLaggingReplica(shard *pb.ClusterShard) bool {
	return slices.ContainsFunc(slices.Concat(shard.GetReplicas(), shard.GetReadReplicas()),
		func(r *pb.ClusterReplica) bool { return r.GetLag() > 100 })
}
