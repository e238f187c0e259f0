package e2e

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/kv/wait"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/simtest"
	"github.com/lianadb/liana/server/testenv"
)

// recoveryLimit is how soon the service must return after a disk has.
const recoveryLimit = time.Minute

// waitForService repeats checkService until it succeeds or ctx ends.
func (d *daemon) waitForService(ctx context.Context) error {
	err := d.checkService(ctx)
	for err != nil && wait.Sleep(ctx, 500*time.Millisecond) == nil {
		latest := d.checkService(ctx)
		if ctx.Err() == nil { // The earlier error says more than a timeout.
			err = latest
		}
	}
	return err
}

// checkService returns an error unless all replicas of the node run, and writes through the node succeed. The writes
// change nothing.
func (d *daemon) checkService(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	node, err := d.admin.GetStatus(ctx, &pb.GetStatusRequest{})
	if err != nil {
		return err
	}
	for _, shard := range node.GetShards() {
		if shard.GetFault() != "" {
			return fmt.Errorf("a replica has stopped: %v", shard)
		}
	}

	for i := range 8 {
		counter := &pb.CounterRef{Key: fmt.Sprint("absent-", i)}
		if _, err := d.counters.Delete(ctx, &pb.DeleteCounterRequest{Counter: counter}); err != nil {
			return err
		}
	}
	return nil
}

// diskTrial writes likes through all nodes of a cluster while their disks misbehave. It never restarts a node.
type diskTrial struct {
	*testCluster
	stopWriters func()

	mu           sync.Mutex
	acknowledged []*pb.Edge
}

func startDiskTrial(t *testing.T, nodes int) *diskTrial {
	trial := &diskTrial{testCluster: startClusterWithReplication(t, nodes, nodes)}
	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	for i := range nodes {
		writers.Go(func() { trial.write(ctx, i) })
	}

	trial.stopWriters = func() {
		cancel()
		writers.Wait()
	}
	t.Cleanup(trial.stopWriters)
	return trial
}

func (trial *diskTrial) write(ctx context.Context, node int) {
	for user := uint64(1); wait.Sleep(ctx, 200*time.Millisecond) == nil; user++ {
		edge := like(user, uint64(node+1))
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		_, err := trial.node(node).graph.AddEdge(attempt, &pb.AddEdgeRequest{Edge: edge})
		cancel()

		switch {
		case err == nil:
			trial.mu.Lock()
			trial.acknowledged = append(trial.acknowledged, edge)
			trial.mu.Unlock()
		case status.Code(err) == codes.DataLoss || strings.Contains(err.Error(), "restore"):
			trial.t.Errorf("a passing fault was reported as a permanent one: %v", err)
			return
		}
	}
}

// pause holds back the syncs of the given nodes for at least d. It calls during, which may be nil, once they all
// report the problem.
func (trial *diskTrial) pause(d time.Duration, during func(), nodes ...int) {
	trial.t.Helper()
	end := time.Now().Add(d)
	for _, i := range nodes {
		trial.stall(i, true)
	}

	for _, i := range nodes {
		probe := &readinessProbe{t: trial.t, http: trial.node(i).info["http"]}
		poll.Until(trial.t, "the node to report its disk", func() bool {
			code, body := probe.get(trial.t.Context(), "/readyz")
			return code != http.StatusOK && strings.Contains(string(body), "disk_slow") &&
				!strings.Contains(string(body), `"health":"healthy"`)
		})
	}
	if during != nil {
		during()
	}

	time.Sleep(time.Until(end))
	for _, i := range nodes {
		trial.stall(i, false)
	}
}

// requireService fails the test unless the given nodes serve requests within recoveryLimit.
func (trial *diskTrial) requireService(nodes ...int) {
	trial.t.Helper()
	ctx, cancel := context.WithTimeout(trial.t.Context(), recoveryLimit)
	defer cancel()
	for _, i := range nodes {
		if err := trial.node(i).waitForService(ctx); err != nil {
			trial.t.Fatalf("node %d does not serve: %v", i, err)
		}
	}
}

// finish requires that the cluster becomes healthy, and that it has every acknowledged like.
func (trial *diskTrial) finish() {
	trial.t.Helper()
	d := trial.node(0)
	d.awaitHealth(trial.t, "healthy", "", true)
	trial.stopWriters()

	for _, e := range trial.acknowledged {
		resp, err := retryRead(d, d.graph.HasEdge, &pb.HasEdgeRequest{
			Src: e.GetSrc(), Type: e.GetType(), Dst: e.GetDst(),
			Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
		})
		if !resp.GetExists() {
			trial.t.Fatalf("the acknowledged like %v is missing: %v", e, err)
		}
	}
}

// slowDown delays the syncs of the given nodes for 15 seconds.
func (trial *diskTrial) slowDown(nodes ...int) {
	setDelay := func(delay time.Duration) {
		for _, i := range nodes {
			trial.proxy.setHostFaults(trial.nodes[i].name, func(f *hostFaults) { f.diskDelay = delay })
		}
	}
	setDelay(400 * time.Millisecond)
	time.Sleep(15 * time.Second)
	setDelay(0)
}

func testSingleNodeOutlastsItsDisk(t *testing.T, pause time.Duration) {
	trial := startDiskTrial(t, 1)
	trial.pause(pause, func() { trial.node(0).countLikes(1) }, 0) // Reads need no sync.
	trial.requireService(0)

	trial.slowDown(0)
	trial.requireService(0)
	trial.finish()
}

func testClusterOutlastsItsDisks(t *testing.T, pause time.Duration) {
	trial := startDiskTrial(t, 3)
	all := []int{0, 1, 2}

	// The disks of two nodes pause in turn, as under a snapshot job. The other nodes take over.
	paused := -1
	for range 2 {
		if leader := trial.busiestLeader(); leader != paused {
			paused = leader
		} else {
			paused = (leader + 1) % len(all)
		}

		others := slices.Delete(slices.Clone(all), paused, paused+1)
		trial.pause(pause, func() {
			trial.requireService(others...)
			poll.Until(t, "the paused node to lead no shard", func() bool {
				node, err := trial.node(paused).admin.GetStatus(t.Context(), &pb.GetStatusRequest{})
				return err == nil && !slices.ContainsFunc(node.GetShards(), (*pb.ShardStatus).GetLeader)
			})
		}, paused)
	}
	trial.requireService(all...)

	trial.pause(2*pause, nil, all...)
	trial.requireService(all...)

	trial.slowDown(all...)
	trial.requireService(all...)
	trial.finish()
}

func TestSingleNodeOutlastsItsDisk(t *testing.T) {
	simulate(t, func(t *testing.T) { testSingleNodeOutlastsItsDisk(t, 2*time.Minute) })
}

func TestClusterOutlastsItsDisks(t *testing.T) {
	testenv.Integration(t)
	simulate(t, func(t *testing.T) { testClusterOutlastsItsDisks(t, 15*time.Second) })
}

// Unlike a simulation, this test holds back the writes and syncs of Pebble itself.
func TestProcessesOutlastTheirDisks(t *testing.T) {
	testenv.SkipInGate(t, "the disks of real processes pause for a minute")
	t.Parallel()
	t.Run("one node", func(t *testing.T) {
		t.Parallel()
		testSingleNodeOutlastsItsDisk(t, 15*time.Second)
	})
	t.Run("three nodes", func(t *testing.T) {
		t.Parallel()
		testClusterOutlastsItsDisks(t, 15*time.Second)
	})
}

// The errors last long enough for the first restarts to fail.
func TestNodesRecoverFromIOErrors(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				trial := startDiskTrial(t, nodes)
				for i, n := range trial.nodes {
					for _, length := range []time.Duration{2 * time.Second, 30 * time.Second} {
						simulation.Machine(n.name).SetDiskFault(simtest.DiskFault{Failing: true})
						time.Sleep(length)
						simulation.Machine(n.name).SetDiskFault(simtest.DiskFault{})
						trial.requireService(i)
					}
				}
				trial.finish()
			})
		})
	}
}
