package soak

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// survivor is the node that is never killed. The nodes after it are killed in turn.
	survivor = 0

	leaderPollInterval = 250 * time.Millisecond
	snapshotsMetric    = "liana_shard_snapshots_applied_total"
)

// A killer kills leaders, and counts the snapshots that follow. It is not safe for concurrent use.
//
// A leader needs more resources than a follower, so a change of the survivor's role would look like a leak. The
// survivor therefore leads all Raft groups, except while a victim takes over, is killed and recovers.
type killer struct {
	deployment *target.Deployment
	logf       func(format string, args ...any)
	downtime   time.Duration

	kills          []report.Kill
	err            error           // why the kills stopped early
	snapshots      map[int]float64 // by PID, including killed nodes
	setupSnapshots int
	replicas       []string // the IDs at the end of the setup
}

// prepare makes the survivor the leader, and records the state that the setup has left.
func (k *killer) prepare(ctx context.Context) (err error) {
	if _, err := k.handOver(ctx, survivor); err != nil {
		return err
	}

	k.snapshots = map[int]float64{}
	if k.setupSnapshots, err = k.countSnapshots(ctx); err != nil {
		return err
	}
	k.replicas, err = k.replicaIDs(ctx)
	return err
}

// run kills and restarts a leader for each value from due. It stops at the first failure, because another
// kill could then cost the quorum.
func (k *killer) run(ctx context.Context, start time.Time, due <-chan struct{}) {
	for range due {
		victim := survivor + 1 + len(k.kills)%(nodes-1)
		if k.err = k.killLeader(ctx, start, victim); k.err != nil {
			k.logf("FAILED, and continuing without kills: %v", k.err)
			return
		}
	}
}

func (k *killer) killLeader(ctx context.Context, start time.Time, victim int) error {
	d := k.deployment
	if err := d.CheckRunning(); err != nil {
		return err
	}

	// The victim leads for a while, so that it dies with writes, jobs and a sink of its own.
	if _, err := k.handOver(ctx, victim); err != nil {
		return err
	}
	if err := wait.Sleep(ctx, k.downtime/2); err != nil {
		return err
	}
	snapshots, err := k.countSnapshots(ctx)
	if err != nil {
		return err
	}

	// Nothing may delay the kill after the victim has confirmed that it still leads.
	terms, err := k.handOver(ctx, victim)
	if err != nil {
		return err
	}
	if err := d.CrashNode(victim); err != nil {
		return err
	}

	k.kills = append(k.kills, report.Kill{At: time.Since(start).Seconds(), Node: d.Components()[victim].Name})
	kill := &k.kills[len(k.kills)-1]
	if err := k.recoverFrom(ctx, victim, terms, kill); err != nil {
		return fmt.Errorf("after the kill of %s: %w", kill.Node, err)
	}

	total, err := k.countSnapshots(ctx)
	if err != nil {
		return err
	}
	kill.Snapshots = total - snapshots
	k.logf("%s caught up %.1f s after its restart, with %d snapshots", kill.Node, kill.Recovery, kill.Snapshots)

	_, err = k.handOver(ctx, survivor)
	return err
}

// recoverFrom waits for the successors of a victim that has just died, and restarts it after the downtime.
func (k *killer) recoverFrom(ctx context.Context, victim int, terms map[uint32]uint64, kill *report.Kill) error {
	restart := time.Now().Add(k.downtime)
	next, err := k.awaitSuccessors(ctx, victim, terms)
	if err != nil {
		return err
	}

	shard := slices.Min(slices.Collect(maps.Keys(terms)))
	kill.Leader = true
	kill.Term = terms[shard]
	kill.NextTerm = next[shard]
	k.logf("killed %s, the leader in term %d; another node leads in term %d", kill.Node, kill.Term, kill.NextTerm)

	if err := wait.Sleep(ctx, time.Until(restart)); err != nil {
		return err
	}
	start := time.Now()
	if err := k.deployment.Revive(ctx, victim, settleTimeout); err != nil {
		return err
	}
	kill.Recovery = time.Since(start).Seconds()
	return nil
}

// handOver makes a node the leader of all Raft groups, and returns its terms.
func (k *killer) handOver(ctx context.Context, node int) (terms map[uint32]uint64, err error) {
	err = target.Poll(ctx, leaderPollInterval, settleTimeout, func(ctx context.Context) (err error) {
		terms, err = k.deployment.GatherLeaders(ctx, node)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("make %s the leader: %w", k.deployment.Components()[node].Name, err)
	}
	return terms, nil
}

// awaitSuccessors waits until the other nodes lead all groups in later terms, and returns those.
func (k *killer) awaitSuccessors(ctx context.Context, victim int, old map[uint32]uint64) (map[uint32]uint64, error) {
	next := map[uint32]uint64{}
	err := target.Poll(ctx, leaderPollInterval, settleTimeout, func(ctx context.Context) error {
		for _, node := range []int{(victim + 1) % nodes, (victim + 2) % nodes} {
			terms, err := k.deployment.LeaderTerms(ctx, node)
			if err != nil {
				return err
			}
			maps.Copy(next, terms)
		}

		for shard, term := range old {
			if next[shard] <= term {
				return fmt.Errorf("shard %d has had no leader since term %d", shard, term)
			}
		}
		return nil
	})
	return next, err
}

// countSnapshots returns the number of snapshots that the nodes of both regions have applied since the setup.
// A restart resets a node's metric, so this must also be called before each kill.
func (k *killer) countSnapshots(ctx context.Context) (int, error) {
	for _, c := range k.deployment.Components() {
		if c.Node == nil || c.IsGateway {
			continue
		}

		err := target.Poll(ctx, time.Second, time.Minute, func(ctx context.Context) error {
			sums, err := target.SumMetrics(ctx, c.Node, []string{snapshotsMetric})
			if err == nil {
				k.snapshots[c.PID] = sums[0]
			}
			return err
		})
		if err != nil {
			return 0, fmt.Errorf("count the snapshots of %s: %w", c.Name, err)
		}
	}

	total := 0
	for _, n := range k.snapshots {
		total += int(n)
	}
	return total - k.setupSnapshots, nil
}

func (k *killer) replicaIDs(ctx context.Context) (ids []string, err error) {
	err = target.Poll(ctx, time.Second, time.Minute, func(ctx context.Context) (err error) {
		ids, err = k.deployment.ReplicaIDs(ctx)
		return err
	})
	return ids, err
}

// verifyKills returns an error unless all planned kills have hit a leader that then recovered.
func verifyKills(kills []report.Kill, planned int) (string, error) {
	confirmed := 0
	for _, kill := range kills {
		if kill.Leader && kill.Recovery > 0 {
			confirmed++
		}
	}

	detail := fmt.Sprintf("%d of %d planned kills hit the leader of all shards and of the catalog, "+
		"caused an election and ended with a restart", confirmed, planned)
	if confirmed == 0 || confirmed < planned {
		return "", errors.New("only " + detail)
	}
	return detail, nil
}

// checkSnapshots also compares the replicas, because one that is rebuilt starts its metric at 0.
func (k *killer) checkSnapshots(ctx context.Context) (string, error) {
	if len(k.kills) == 0 {
		return "", errors.New("no node was restarted, so there is nothing to verify")
	}
	snapshots, err := k.countSnapshots(ctx)
	if err != nil {
		return "", err
	}
	replicas, err := k.replicaIDs(ctx)
	if err != nil {
		return "", err
	}

	detail := fmt.Sprintf("%d snapshots in both regions after %d restarts", snapshots, len(k.kills))
	if snapshots != 0 {
		return "", errors.New(detail)
	}
	if !slices.Equal(replicas, k.replicas) {
		return "", fmt.Errorf("the replicas have changed from %v to %v", k.replicas, replicas)
	}
	return fmt.Sprintf("%s, and none of %d replicas was rebuilt", detail, len(replicas)), nil
}
