// Package clustercheck verifies and repairs the data of a running cluster.
//
// Each node first checks its own replicas. The replicas of each shard are then compared by a
// checksum taken at the same log index. Finally, edges and derived counters that span nodes are
// hashed into buckets in such a way that matching data cancels out when a bucket is summed over all
// shards. Only buckets with a nonzero sum are examined in detail.
//
// A repair alternates between checking and fixing. It fixes corrupt replicas first, then unreadable
// lists, then edges and then counters.
package clustercheck

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/catalog"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/server/internal/backend"
	"github.com/lianadb/liana/server/peer"
)

const (
	repairDeliveryTimeout = 30 * time.Second
	// maxPasses limits how many check-and-repair passes may run without reducing the number of
	// faults. Normally one pass repairs edges, one repairs counters and one verifies the result.
	// Concurrent writes can make an additional pass necessary.
	maxPasses = 5
	// maxRestarts limits how often a pass starts again after a transient failure.
	maxRestarts  = 4
	restartDelay = 250 * time.Millisecond
)

// Cluster gives a Checker access to the nodes.
type Cluster interface {
	// Topology polls all nodes.
	Topology(ctx context.Context) Topology
	Checker(node string) (peer.Checker, error)
}

// Topology is the observed layout of the cluster.
type Topology struct {
	Map         *catalog.Map
	Unreachable []string
	Leaders     map[uint32]string   // by shard ID
	Members     map[uint32][]string // nodes in the Raft group of each data shard
	Learners    map[uint32][]string // the members that do not vote
	OutboxStuck bool
	Healthy     bool // every shard has all its voters, and no replica has failed
}

func (t Topology) hasReplicaOn(node string) bool {
	for _, members := range t.Members { // any order: one match is enough
		if slices.Contains(members, node) {
			return true
		}
	}
	return false
}

// Shards proposes checksum and repair commands to the shard leaders.
type Shards interface {
	Schema() *graph.Schema
	Checkpoint(ctx context.Context, id uint32, name uint64) error
	Repair(ctx context.Context, r *check.Report) (int, error)
	MarkVerified(ctx context.Context, id uint32, incident uint64) error
}

// Checker checks and repairs a cluster. It is safe for concurrent use.
type Checker struct {
	cluster   Cluster
	shards    Shards
	repairing sync.Mutex
}

// New returns a Checker.
func New(cluster Cluster, shards Shards) *Checker { return &Checker{cluster: cluster, shards: shards} }

// Check verifies the whole cluster. All nodes with data must be reachable. If repair is true, it repairs the
// faults that it finds and checks again. The progress callback, if non-nil, receives the progress
// of the local node only.
func (k *Checker) Check(ctx context.Context, repair bool, progress func(check.Progress)) (check.Report, error) {
	if repair {
		if !k.repairing.TryLock() {
			return check.Report{}, fmt.Errorf("%w: a cluster repair is already running on this node",
				backend.ErrOperationRejected)
		}
		defer k.repairing.Unlock()
	}
	var repaired check.Report
	minFaults := uint64(math.MaxUint64)
	for attempt := 1; ; attempt++ {
		c, err := k.runPass(ctx, progress)
		if err != nil {
			return c.report, err
		}
		if c.report.Faults < minFaults && attempt > 1 {
			attempt-- // Do not count a pass that made progress: repairing a long list can take many.
		}
		minFaults = min(minFaults, c.report.Faults)
		if repair && c.report.Faults > 0 && attempt < maxPasses {
			recheck, err := c.repair(ctx)
			if err != nil {
				return c.report, fmt.Errorf("repair: %w", err)
			}
			if recheck {
				repaired.RepairedFaults += c.report.Faults
				repaired.Repaired = append(repaired.Repaired, c.report.Findings...)
				continue
			}
		}
		c.report.Repaired = repaired.Repaired[:min(len(repaired.Repaired), check.MaxFindings)]
		c.report.RepairedFaults = repaired.RepairedFaults
		return c.report, nil
	}
}

// runPass checks the cluster once. The cluster moves and rebuilds replicas on its own, so runPass
// starts again with the new topology if a replica disappears while it is being read. It also starts
// again if a node is unreachable, because a busy node can miss a single status poll.
func (k *Checker) runPass(ctx context.Context, progress func(check.Progress)) (*pass, error) {
	for restarts := 0; ; restarts++ {
		c := &pass{topology: k.cluster.Topology, node: k.cluster.Checker, shards: k.shards, seed: rand.Uint64()}
		err := c.run(ctx, progress)
		interrupted := graph.IsWrongReplica(err) || errors.Is(err, graph.ErrReplicaBehind) ||
			errors.Is(err, graph.ErrUnreachable)
		if !interrupted || restarts == maxRestarts {
			return c, err
		}
		if wait.Sleep(ctx, restartDelay) != nil {
			return c, err
		}
	}
}

// pass holds the state of one check of the cluster.
type pass struct {
	topology       func(context.Context) Topology
	shards         Shards
	mp             *catalog.Map
	seed           uint64
	nodes          map[uint32][]string // nodes with a replica, by shard
	learners       map[uint32][]string // those of the nodes whose replica does not vote
	leaders        map[uint32]string
	incidents      map[uint32]uint64 // of the shards that were unverified when the pass began
	crossNodeEdges uint64
	node           func(node string) (peer.Checker, error)

	mu      sync.Mutex
	report  check.Report
	corrupt []replicaLocation // replicas that are unreadable or differ from the majority
}

func (c *pass) run(ctx context.Context, progress func(check.Progress)) error {
	t := c.topology(ctx)
	for _, node := range t.Unreachable {
		if t.hasReplicaOn(node) {
			return fmt.Errorf("node %s: %w", node, graph.ErrUnreachable)
		}
	}
	c.mp, c.nodes, c.learners, c.leaders = t.Map, t.Members, t.Learners, t.Leaders
	for _, s := range c.mp.Shards {
		if c.leaders[s.ID] == "" {
			return fmt.Errorf("shard %d has no leader: %w", s.ID, kv.ErrNotLeader)
		}
	}
	for _, step := range []func(context.Context) error{
		c.findIncidents,
		func(ctx context.Context) error { return c.checkNodes(ctx, t.Unreachable, progress) },
		c.checkReplicas,
		c.checkAcrossNodes,
		c.markVerified,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// checkNodes runs the local check concurrently on all nodes but those to skip.
func (c *pass) checkNodes(ctx context.Context, skip []string, progress func(check.Progress)) error {
	var wg sync.WaitGroup
	errs := make([]error, len(c.mp.Nodes))
	for i, n := range c.mp.Nodes {
		if n.State == catalog.Removed || slices.Contains(skip, n.ID) {
			continue
		}
		wg.Go(func() {
			a, err := c.node(n.ID)
			var r check.Report
			if err == nil {
				r, err = a.Check(ctx, progress)
			}
			if err != nil {
				errs[i] = fmt.Errorf("node %s: %w", n.ID, err)
				return
			}
			c.mergeReport(n.ID, r)
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (c *pass) mergeReport(node string, r check.Report) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report.Lists += r.Lists
	c.report.Edges += r.Edges
	c.report.Counters += r.Counters
	c.report.Skipped += r.Skipped - min(r.Skipped, r.CrossNode)
	c.crossNodeEdges += r.CrossNode
	for _, f := range r.Findings {
		c.report.Faultf("node %s: %s", node, f)
	}
	c.report.Repairs.Add(&r.Repairs)
	for _, id := range r.Repairs.CorruptShards {
		c.corrupt = append(c.corrupt, replicaLocation{id, node})
	}
	c.report.Faults += r.Faults - uint64(len(r.Findings))
}

func (c *pass) shardIDs() []uint32 { return slices.Sorted(maps.Keys(c.nodes)) }

// voters returns the nodes that have a voter of a shard.
func (c *pass) voters(id uint32) []string {
	isLearner := func(node string) bool { return slices.Contains(c.learners[id], node) }
	return slices.DeleteFunc(slices.Clone(c.nodes[id]), isLearner)
}

func (c *pass) checkReplicas(ctx context.Context) error {
	for _, id := range c.shardIDs() {
		if err := c.compareReplicas(ctx, id); err != nil {
			return fmt.Errorf("shard %d: %w", id, err)
		}
	}
	return nil
}

// compareReplicas compares the checksums of a shard's replicas at the same log index. A replica
// that differs from the majority of the voters is corrupt. Read replicas have no say, because all of them
// may have been copied from one corrupt leader.
func (c *pass) compareReplicas(ctx context.Context, id uint32) error {
	nodes := c.nodes[id]
	if len(nodes) < 2 {
		return nil
	}
	if err := c.shards.Checkpoint(ctx, id, c.seed|1); err != nil {
		return err
	}
	checksums := make([]check.Checksum, len(nodes))
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() { checksums[i], errs[i] = c.checksum(ctx, node, id) })
	}
	wg.Wait()
	voters := c.voters(id)
	votes := map[uint64]int{}
	hashes := map[uint64]bool{}
	hasMajority := false
	for i, node := range nodes {
		switch {
		case errs[i] == nil:
			hash := checksums[i].Hash
			hashes[hash] = true
			if slices.Contains(voters, node) {
				votes[hash]++
			}
			hasMajority = hasMajority || 2*votes[hash] > len(voters)
		case ctx.Err() != nil:
			return fmt.Errorf("node %s: %w", node, errs[i])
		default: // The replica is receiving a snapshot, or it has failed and its node reports that.
			c.report.Skipped++
		}
	}
	if len(hashes) < 2 {
		return nil
	}
	for i, node := range nodes {
		if errs[i] != nil || 2*votes[checksums[i].Hash] > len(voters) {
			continue
		}
		c.report.Faultf(
			"shard %d: checksum mismatch at log index %d: the replica on node %s differs from other replicas",
			id, checksums[i].Applied, node)
		if hasMajority {
			c.corrupt = append(c.corrupt, replicaLocation{id, node})
		}
	}
	return nil
}

// checksum returns the checksum of a node's replica. It waits for a lagging replica to catch up.
func (c *pass) checksum(ctx context.Context, node string, id uint32) (check.Checksum, error) {
	a, err := c.node(node)
	if err != nil {
		return check.Checksum{}, err
	}
	return a.Checksum(ctx, id, c.seed|1)
}

type replicaLocation struct {
	shard uint32
	node  string
}
