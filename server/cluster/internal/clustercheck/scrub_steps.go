package clustercheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/kv/wait"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/peer"
)

// A scrub consists of steps, and the catalog records each step that finds no fault. An attempt runs the remaining
// steps that the reachable nodes allow, so the nodes never have to be up at the same time:
//
//  1. Each voter of each shard is compared with the shard's other replicas. That takes a majority of the voters.
//  2. Each node checks its replicas. It first tries all at once, because snapshots from one moment let it match
//     edges with their inverses even under heavy writes. If that is interrupted, it checks one shard at a time.
//  3. Unless a node has checked all shards at once, the sums of edges and then of derived counters are added up,
//     one shard at a time. Any replica can supply them.
//
// Cursors are slots, so they stay valid when shards split or move. A step that finds faults is repeated after their
// repair. A recovery makes the scrub start over, because it can lose changes that earlier steps have seen.

// scrubAttempt continues a scrub with one view of the cluster. The report of its pass covers only its own steps.
type scrubAttempt struct {
	*pass
	scrubber *Scrubber

	progressMu wait.Mutex // held while the catalog stores the progress
	progress   *catalogv1.ScrubProgress
	advanced   bool // a step or a repair has finished
}

func (a *scrubAttempt) run(ctx context.Context) error {
	if err := a.loadTopology(ctx); err != nil {
		return err
	}
	if err := a.findIncidents(ctx); err != nil {
		return err
	}
	if err := a.resume(ctx); err != nil {
		return err
	}

	obstacle := errors.Join(a.compareShards(ctx), a.checkEachNode(ctx))
	if a.report.Faults == 0 && obstacle == nil {
		obstacle = a.compareAcrossShards(ctx)
	}
	if a.report.Faults > 0 {
		return a.repairFaults(ctx)
	}
	if obstacle != nil {
		return obstacle
	}

	a.report.Skipped = a.progress.Skipped
	if err := a.markVerified(ctx); err != nil {
		return err
	}
	return a.finish(ctx)
}

func (a *scrubAttempt) finish(ctx context.Context) error {
	err := a.scrubber.finish(ctx, a.progress, &a.report)
	a.advanced = err == nil
	return err
}

// resume prepares a.progress for the current nodes. It begins a new scrub if there is none or if it is outdated.
func (a *scrubAttempt) resume(ctx context.Context) error {
	var incidents uint64
	// The child of a split has the incident of its parent, so a split does not change the hash.
	for _, incident := range slices.Compact(slices.Sorted(maps.Values(a.incidents))) {
		incidents = graph.Mix64(incidents + incident)
	}

	outdated := incidents != 0 && incidents != a.progress.GetIncidents()
	if a.progress == nil || outdated {
		a.progress = &catalogv1.ScrubProgress{StartTime: a.scrubber.cfg.Now().Unix(), Incidents: incidents}
	}

	nodes := map[string]*catalogv1.ScrubNode{}
	for _, members := range a.nodes { // any order: fills a map
		for _, node := range members {
			nodes[node] = cmp.Or(a.progress.Nodes[node], new(catalogv1.ScrubNode))
		}
	}
	return a.save(ctx, func() { a.progress.Nodes = nodes })
}

// save calls edit, which may change a.progress, and stores the result in the catalog.
func (a *scrubAttempt) save(ctx context.Context, edit func()) error {
	a.progressMu.Lock()
	defer a.progressMu.Unlock()

	edit()
	return a.scrubber.update(ctx, func(state *catalogv1.Scrub) { state.Progress = a.progress })
}

// completeStep is like save, and also notes that the attempt has advanced.
func (a *scrubAttempt) completeStep(ctx context.Context, edit func()) error {
	return a.save(ctx, func() {
		edit()
		a.advanced = true
	})
}

// slotsThrough returns the cursor that follows a shard.
func slotsThrough(s *catalog.Shard) uint32 { return uint32(s.Last) + 1 }

// compareShards runs step 1. A voter that misses a shard continues there in a later attempt.
func (a *scrubAttempt) compareShards(ctx context.Context) error {
	behind := map[string]error{}
	for _, s := range a.mp.Shards {
		pending := slices.DeleteFunc(a.voters(s.ID), func(node string) bool {
			return behind[node] != nil || a.progress.Nodes[node].ComparedSlots >= slotsThrough(&s)
		})

		var agreed []string
		if slices.ContainsFunc(pending, a.isReachable) {
			faults := a.report.Faults
			compared, err := a.compareReplicas(ctx, s.ID)
			if err != nil {
				return fmt.Errorf("shard %d: %w", s.ID, err)
			}
			if a.report.Faults == faults && 2*len(compared) > len(a.voters(s.ID)) {
				agreed = compared
			}
		}

		for _, node := range pending {
			if !slices.Contains(agreed, node) {
				behind[node] = fmt.Errorf("node %s: its replica of shard %d has not been compared", node, s.ID)
				continue
			}
			a.progress.Nodes[node].ComparedSlots = slotsThrough(&s)
			a.advanced = true
		}
		if len(agreed) == 0 {
			continue
		}
		if err := a.save(ctx, func() {}); err != nil {
			return err
		}
	}

	if len(behind) > 0 {
		return behind[slices.Min(slices.Collect(maps.Keys(behind)))]
	}
	return nil
}

func (a *scrubAttempt) isReachable(node string) bool { return !slices.Contains(a.unreachable, node) }

// checkEachNode runs step 2 on all nodes at once. It does not wait for the return of a node that has no voters.
func (a *scrubAttempt) checkEachNode(ctx context.Context) error {
	nodes := slices.Sorted(maps.Keys(a.progress.Nodes))
	errs := a.callNodes(ctx, nodes, func(ctx context.Context, i int) error { return a.checkNode(ctx, nodes[i]) })

	for i, node := range nodes {
		if errs[i] != nil && a.hasVoters(node) {
			return fmt.Errorf("node %s: %w", node, errs[i])
		}
	}
	return nil
}

func (a *scrubAttempt) checkNode(ctx context.Context, node string) error {
	progress := a.progress.Nodes[node]
	if progress.CheckedSlots == graph.NumSlots {
		return nil
	}
	if !a.isReachable(node) {
		return graph.ErrUnreachable
	}

	checker, err := a.node(node)
	if err != nil {
		return err
	}
	if progress.Interrupted {
		return a.checkNodeByShard(ctx, node, checker)
	}

	if err := a.save(ctx, func() { progress.Interrupted = true }); err != nil {
		return err
	}
	r, err := checker.Check(ctx, nil)
	if err != nil {
		return err
	}

	a.mergeReport(node, r)
	if r.Faults > 0 {
		return a.save(ctx, func() { progress.Interrupted = false })
	}

	lacksShard := func(id uint32) bool { return !a.isVoter(id, node) }
	together := r.CrossNode == 0 && !slices.ContainsFunc(a.shardIDs(), lacksShard)
	return a.completeStep(ctx, func() {
		progress.CheckedSlots = graph.NumSlots
		progress.Interrupted = false
		a.progress.CheckedTogether = a.progress.CheckedTogether || together
		if a.hasVoters(node) {
			a.progress.Skipped += skippedOnNode(r)
		}
	})
}

func (a *scrubAttempt) checkNodeByShard(ctx context.Context, node string, checker peer.Checker) error {
	progress := a.progress.Nodes[node]
	clean := true
	for _, s := range a.mp.Shards {
		if !slices.Contains(a.nodes[s.ID], node) || progress.CheckedSlots >= slotsThrough(&s) {
			continue
		}

		r, err := checker.CheckShard(ctx, s.ID)
		if err != nil && !a.isVoter(s.ID, node) && ctx.Err() == nil {
			continue
		}
		if err != nil {
			return err
		}

		a.mergeReport(node, r)
		if clean = clean && r.Faults == 0; !clean {
			continue // The faults of the other shards can be repaired at the same time.
		}
		err = a.completeStep(ctx, func() {
			progress.CheckedSlots = slotsThrough(&s)
			a.progress.Skipped += skippedOnNode(r)
		})
		if err != nil {
			return err
		}
	}

	if !clean {
		return nil
	}
	return a.completeStep(ctx, func() { progress.CheckedSlots = graph.NumSlots })
}

// compareAcrossShards runs step 3. Counters come last, because a wrong edge makes a correct counter appear wrong.
func (a *scrubAttempt) compareAcrossShards(ctx context.Context) error {
	if a.progress.CheckedTogether {
		return nil
	}

	source := a.source()
	err := a.compareSums(ctx, &a.progress.Edges, source.SumEdges, (*check.Comparison).CheckEdgeBuckets)
	if err != nil {
		return err
	}
	if a.report.Faults > 0 {
		return nil
	}

	return a.compareSums(ctx, &a.progress.Derived, source.SumDerived, (*check.Comparison).CheckDerivedBuckets)
}

// compareSums adds up the hash buckets of the remaining shards, and examines those that do not cancel out. The
// catalog has room only for folded sums, so a resumed step has more buckets to examine.
func (a *scrubAttempt) compareSums(
	ctx context.Context,
	stored **catalogv1.ScrubSums,
	sum func(ctx context.Context, shard uint32, seed uint64) ([]uint64, error),
	examine func(*check.Comparison, context.Context, []uint32) error,
) error {
	if *stored == nil {
		*stored = &catalogv1.ScrubSums{Seed: rand.Uint64()}
	}
	progress := *stored
	if progress.Done {
		return nil
	}

	total := check.Sums(slices.Clone(progress.Sums))
	for _, s := range a.mp.Shards {
		if progress.Slots >= slotsThrough(&s) {
			continue
		}

		buckets, err := sum(ctx, s.ID, progress.Seed)
		if err != nil {
			return err
		}
		if total, err = total.Add(buckets); err != nil {
			return fmt.Errorf("shard %d: %w", s.ID, err)
		}
		err = a.completeStep(ctx, func() { progress.Slots, progress.Sums = slotsThrough(&s), total.Fold() })
		if err != nil {
			return err
		}
	}

	skipped := a.report.Skipped
	if err := examine(a.comparison(progress.Seed), ctx, total.Suspects()); err != nil {
		return err
	}
	if a.report.Faults > 0 {
		return nil
	}

	return a.completeStep(ctx, func() {
		*stored = &catalogv1.ScrubSums{Done: true}
		a.progress.Skipped += a.report.Skipped - skipped
	})
}

// repairFaults repairs the faults of this attempt. It ends the scrub if repairs no longer reduce them.
func (a *scrubAttempt) repairFaults(ctx context.Context) error {
	if err := a.requireVoters(); err != nil && (a.disputed || len(a.corrupt) > 0) {
		return err // The missing voter may decide which replica is right.
	}

	p := a.progress
	p.FutileRepairs++
	if p.MinFaults == 0 || a.report.Faults < p.MinFaults {
		p.MinFaults = a.report.Faults
		p.FutileRepairs = 0
	}
	if p.FutileRepairs >= maxPasses {
		return a.finish(ctx)
	}

	// Manual repairs on this node must not run concurrently.
	if !a.scrubber.checker.repairing.TryLock() {
		return errors.New("another repair is running")
	}
	defer a.scrubber.checker.repairing.Unlock()

	// A repair changes the sums, even if it is interrupted.
	if err := a.save(ctx, func() { p.CheckedTogether, p.Edges, p.Derived = false, nil, nil }); err != nil {
		return err
	}
	recheck, err := a.repair(ctx)
	if err != nil {
		return fmt.Errorf("repair: %w", err)
	}
	if !recheck && p.FutileRepairs > 0 {
		return a.finish(ctx)
	}
	if !recheck { // The fault may be a stuck outbox, which can end by itself.
		return fmt.Errorf("found %d faults that have no repair; checking them again", a.report.Faults)
	}

	if len(a.corrupt) == 0 && a.report.Repairs.IsEmpty() {
		return errors.New("some items kept changing; checking them again")
	}

	for _, f := range a.report.Findings {
		a.scrubber.cfg.Log.Warn("scrub repaired a fault", "finding", f)
	}
	a.scrubber.repaired.Add(a.report.Faults)
	a.advanced = true
	return nil
}
