// Package clustercheck verifies and repairs the data of a running cluster.
//
// Each node first checks its own replicas. Edges and derived counters that span nodes are then hashed into buckets in
// such a way that matching data cancels out when a bucket is summed over all shards. Only buckets with a nonzero sum
// are examined in detail. Finally, the replicas of each shard are compared by a checksum taken at the same log index.
//
// A repair first reads from the change logs what a recovery has lost. It then alternates between checking and fixing.
// It fixes corrupt replicas first, then unreadable lists, then edges and then counters.
//
// A [Checker] does this for a caller who waits, and needs every voter. A [Scrubber] does it in the background, and
// resumes after failures. Both run the steps in steps.go. Neither needs a read replica, or waits long for a standby
// region.
package clustercheck

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/catalog"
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
	// standbyGrace is how long a step waits for a standby node after twice the time that the other nodes took.
	standbyGrace = 5 * time.Second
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
	Diverged    error               // set if a replica has writes that its leader lacks
	Leaders     map[uint32]string   // by shard ID
	Members     map[uint32][]string // nodes in the Raft group of each data shard
	Learners    map[uint32][]string // the members that do not vote
	Standby     map[string]bool     // see catalog.Map.IsNonVotingStandby
	OutboxStuck bool
	Healthy     bool  // every shard has all its voters, and no replica has failed
	Stopped     error // set if all voters of a shard have failed
}

// Shards proposes checksum and repair commands to the shard leaders.
type Shards interface {
	Schema() *graph.Schema
	Checkpoint(ctx context.Context, id uint32, name uint64) error
	Repair(ctx context.Context, r *check.Report) (int, error)
	RepairFromLogs(ctx context.Context, c *check.Comparison) (check.LogRepair, error)
	FinishRepair(ctx context.Context, c *check.Comparison, shards map[uint32]*check.Observation) error
}

// Checker checks and repairs a cluster. It is safe for concurrent use.
type Checker struct {
	cluster   Cluster
	shards    Shards
	log       *slog.Logger
	repairing sync.Mutex
}

// New returns a Checker.
func New(cluster Cluster, shards Shards, log *slog.Logger) *Checker {
	return &Checker{cluster: cluster, shards: shards, log: log}
}

// Check verifies the whole cluster. All nodes with voters must be reachable. If repair is true, it repairs the
// faults that it finds and checks again. The progress callback, if non-nil, receives each step, and the
// lists that the local node has read.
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
		c, err := k.runPass(ctx, repair, progress)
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
func (k *Checker) runPass(ctx context.Context, repair bool, progress func(check.Progress)) (*pass, error) {
	for restarts := 0; ; restarts++ {
		c := k.newPass()
		c.onProgress = progress
		err := c.runForCaller(ctx, repair)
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

func (k *Checker) newPass() *pass {
	return &pass{
		topology: k.cluster.Topology,
		node:     k.cluster.Checker,
		shards:   k.shards,
		log:      k.log,
		seed:     rand.Uint64(),
	}
}

// pass holds the state of one attempt to check the cluster, with one view of its topology.
type pass struct {
	topology func(context.Context) Topology
	node     func(node string) (peer.Checker, error)
	shards   Shards
	log      *slog.Logger
	seed     uint64
	// These callbacks may be nil.
	onProgress func(check.Progress)
	store      func(context.Context, *catalogv1.ScrubProgress) error

	// Topology is the result of loadTopology. The pass adds the standby nodes that fail a step to Unreachable.
	Topology
	incidents map[uint32]*check.Observation // of the shards that needed a repair when the steps began

	progressMu wait.Mutex // held while the progress is stored
	progress   *catalogv1.ScrubProgress
	advanced   bool // a step or a repair has finished

	// The report covers only the steps of this pass.
	mu         sync.Mutex
	report     check.Report
	corrupt    []replicaLocation // replicas that are unreadable or differ from the majority
	unreadable bool              // a node has reported a corrupt replica
	disputed   bool              // the replicas of a shard differ, and no majority agrees
}

// loadTopology polls the nodes. It fails unless every shard has a leader, which reports the shard's members.
func (c *pass) loadTopology(ctx context.Context) error {
	t := c.topology(ctx)
	if t.Diverged != nil { // A repair would mix two histories.
		return t.Diverged
	}

	c.Topology = t

	if t.Stopped != nil {
		return t.Stopped
	}
	for _, s := range c.Map.Shards {
		if c.Leaders[s.ID] == "" {
			return fmt.Errorf("shard %d has no leader: %w", s.ID, kv.ErrNotLeader)
		}
	}
	return nil
}

// requireVoters returns an error if a node with a voter is unreachable.
func (c *pass) requireVoters() error {
	if i := slices.IndexFunc(c.Unreachable, c.hasVoters); i >= 0 {
		return fmt.Errorf("node %s: %w", c.Unreachable[i], graph.ErrUnreachable)
	}
	return nil
}

// runForCaller runs all steps from the start. It counts a voter that could not be compared as skipped.
func (c *pass) runForCaller(ctx context.Context, repair bool) error {
	// An unreachable voter is reported first, because it may be why a shard has no leader.
	topologyErr := c.loadTopology(ctx)
	if err := c.requireVoters(); err != nil {
		return err
	}
	if topologyErr != nil {
		return topologyErr
	}

	// A shard that cannot be read must not prevent the steps that find out why, so it only keeps its incident.
	if c.findIncidents(ctx) == nil && repair {
		if err := c.repairFromLogs(ctx); err != nil {
			return err
		}
	}

	uncompared, err := c.runSteps(ctx, true)
	if uncompared != nil && c.report.Faults == 0 {
		c.report.Skipped++
	}
	return err
}

// callNodes calls fn for all nodes concurrently, and returns the error of each. It cancels the calls to standby
// nodes that take much longer than the others. The rest of the pass omits a standby node whose call has failed.
func (c *pass) callNodes(ctx context.Context, nodes []string, fn func(ctx context.Context, i int) error) []error {
	standbyCtx, cancel := context.WithCancel(ctx)
	defer cancel()

	start := time.Now()
	errs := make([]error, len(nodes))
	var required, optional sync.WaitGroup
	for i, node := range nodes {
		if c.isOptional(node) {
			optional.Go(func() { errs[i] = fn(standbyCtx, i) })
		} else {
			required.Go(func() { errs[i] = fn(ctx, i) })
		}
	}

	required.Wait()
	timer := time.AfterFunc(time.Since(start)+standbyGrace, cancel)
	defer timer.Stop()
	optional.Wait()

	for i, node := range nodes {
		if errs[i] != nil && c.isOptional(node) {
			c.Unreachable = append(c.Unreachable, node)
		}
	}
	return errs
}

// isOptional reports whether a node belongs to a standby region. It asks the Raft groups too, because the map
// may be older.
func (c *pass) isOptional(node string) bool { return c.Standby[node] && !c.hasVoters(node) }

func (c *pass) mergeReport(node string, r check.Report) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.report.Lists += r.Lists
	c.report.Edges += r.Edges
	c.report.Counters += r.Counters
	if !c.hasOnlyLearners(node) && !c.isOptional(node) { // The nodes with voters have the same edges.
		c.report.Skipped += skippedOnNode(r)
	}

	for _, f := range r.Findings {
		c.report.Faultf("node %s: %s", node, f)
	}

	r.Repairs.Lists = slices.DeleteFunc(r.Repairs.Lists, func(l graph.ListKey) bool {
		return slices.Contains(c.Learners[c.shardOf(l)], node) // A learner is rebuilt instead.
	})
	c.report.Repairs.Add(&r.Repairs)
	for _, id := range r.Repairs.CorruptShards {
		c.corrupt = append(c.corrupt, replicaLocation{id, node})
		c.unreadable = true
	}

	c.report.Faults += r.Faults - uint64(len(r.Findings))
}

// skippedOnNode returns how many items a node has skipped although it has all their data.
func skippedOnNode(r check.Report) uint64 { return r.Skipped - min(r.Skipped, r.CrossNode) }

func (c *pass) shardOf(l graph.ListKey) uint32 {
	return c.Map.ShardOf(uint16(graph.SlotOf(l.Vertex))).ID
}

func (c *pass) isVoter(id uint32, node string) bool {
	return slices.Contains(c.voters(id), node)
}

func (c *pass) hasVoters(node string) bool {
	for id := range c.Members { // any order: one match is enough
		if c.isVoter(id, node) {
			return true
		}
	}
	return false
}

func (c *pass) hasOnlyLearners(node string) bool {
	for _, nodes := range c.Learners { // any order: one match is enough
		if slices.Contains(nodes, node) {
			return !c.hasVoters(node)
		}
	}
	return false
}

// reachable returns the nodes with a replica of a shard that answered the poll.
func (c *pass) reachable(id uint32) []string {
	isUnreachable := func(node string) bool { return slices.Contains(c.Unreachable, node) }
	return slices.DeleteFunc(slices.Clone(c.Members[id]), isUnreachable)
}

func (c *pass) shardIDs() []uint32 { return slices.Sorted(maps.Keys(c.Members)) }

// voters returns the nodes that have a voter of a shard.
func (c *pass) voters(id uint32) []string {
	isLearner := func(node string) bool { return slices.Contains(c.Learners[id], node) }
	return slices.DeleteFunc(slices.Clone(c.Members[id]), isLearner)
}

// compareReplicas compares the checksums of a shard's replicas at the same log index. A replica
// that differs from the majority of the voters is corrupt. Read replicas have no say, because all of them
// may have been copied from one corrupt leader. It returns the voters that have computed a checksum.
func (c *pass) compareReplicas(ctx context.Context, id uint32) (compared []string, _ error) {
	nodes := c.reachable(id)
	if len(nodes) < 2 {
		return slices.DeleteFunc(nodes, func(node string) bool { return !c.isVoter(id, node) }), nil
	}

	if err := c.shards.Checkpoint(ctx, id, c.seed|1); err != nil {
		return nil, err
	}

	checksums := make([]check.Checksum, len(nodes))
	errs := c.callNodes(ctx, nodes, func(ctx context.Context, i int) (err error) {
		checksums[i], err = c.checksum(ctx, nodes[i], id)
		return err
	})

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
				compared = append(compared, node)
			}
			hasMajority = hasMajority || 2*votes[hash] > len(voters)
		case ctx.Err() != nil:
			return nil, fmt.Errorf("node %s: %w", node, errs[i])
		default: // The replica is receiving a snapshot, or it has failed and its node reports that.
		}
	}
	if len(hashes) < 2 {
		return compared, nil
	}

	c.disputed = c.disputed || !hasMajority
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
	return compared, nil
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
