package check

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// maxRechecks limits how often a mismatched edge is read again before it counts as skipped.
	maxRechecks = 100
	// stableRechecks is how often in a row the same mismatch must be seen if other data in its slots keeps changing.
	// To cause that, a client would have to add and delete one edge, with one time, in step with the check.
	stableRechecks = 20
)

// A Source reads from a replica of the given shard. A [Checker] is the Source for local replicas.
type Source interface {
	// SumEdges assigns the shard's edges to hash buckets and returns the sum of the edge hashes in
	// each bucket.
	SumEdges(ctx context.Context, shard uint32, seed uint64) ([]uint64, error)
	// FindEdges calls found with batches of all forward and inverse edges that hash to the given buckets.
	FindEdges(ctx context.Context, shard uint32, seed uint64, buckets []uint32, found func([]Entry) error) error
	// ObserveEdges reads the given edges, and how far outbox delivery to and from the shard has progressed.
	ObserveEdges(ctx context.Context, shard uint32, seed uint64, entries []Entry) (*Observation, error)
	// SumDerived returns one checksum per hash bucket. The shard's derived counters are subtracted
	// from the checksums, and the edge counts that such counters are derived from are added.
	SumDerived(ctx context.Context, shard uint32, seed uint64) ([]uint64, error)
	// FindDerived calls found with the derived counters in the requested hash buckets. See DerivedParts.
	FindDerived(ctx context.Context, req DerivedRequest, found func(*DerivedParts) error) error
	// ReadLog returns the next rows of the shard's change log after a position.
	ReadLog(ctx context.Context, shard uint32, after graph.Position) (*LogPage, error)
}

// A Comparison verifies the invariants that span shards and adds its results to Report.
type Comparison struct {
	Source  Source
	Shards  []uint32
	ShardOf func(graph.Slot) uint32
	Schema  *graph.Schema
	Seed    uint64 // hash seed; should be random
	Report  *Report
	// FeatureLevel is one that the cluster has reached. It decides whether derived counters may wrap around.
	FeatureLevel uint32

	// reached holds a position that each shard is known to have reached. A replica that is behind it is not read.
	reached map[uint32]graph.Position
}

// A suspect is an edge whose forward and inverse copies differed when they were last read. Its
// arrays are indexed by the constants forward and inverse.
type suspect struct {
	name   graph.EdgeName
	at     [2]location
	states [2]EntryState
	stable int // consecutive rechecks that have seen the same mismatch, although pending deliveries had arrived
}

// observeSuspects returns a suspect with the current states for each edge whose type has not been dropped.
func (c *Comparison) observeSuspects(ctx context.Context, names []graph.EdgeName) ([]suspect, error) {
	var edges []suspect
	for _, name := range names {
		if c.Schema.EdgeTypeDropped(name.Type) {
			continue
		}

		at, err := locate(c.Schema, name)
		if err != nil {
			return nil, err
		}
		edges = append(edges, suspect{name: name, at: at})
	}

	_, err := c.observe(ctx, edges)
	return edges, err
}

// CheckEdges compares all forward edges with their inverse edges. Its memory does not depend on their number.
func (c *Comparison) CheckEdges(ctx context.Context) error {
	buckets, err := c.suspectBuckets(ctx, c.Source.SumEdges)
	if err != nil {
		return err
	}
	if len(buckets) == 0 {
		return nil
	}

	for _, id := range c.Shards {
		err := c.Source.FindEdges(ctx, id, c.Seed, buckets, func(entries []Entry) error {
			return c.checkEntries(ctx, entries)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkEntries reports the entries that differ from the other copy of their edge.
func (c *Comparison) checkEntries(ctx context.Context, entries []Entry) error {
	var names []graph.EdgeName
	isForward := map[graph.EdgeName]bool{}
	for _, e := range entries {
		if _, seen := isForward[e.EdgeName]; !seen {
			names = append(names, e.EdgeName)
		}
		isForward[e.EdgeName] = isForward[e.EdgeName] || e.Forward
	}

	edges, err := c.observeSuspects(ctx, names)
	if err != nil {
		return err
	}

	// If both copies exist, the comparison finds the edge twice. It reports the mismatch only for the forward copy.
	edges = slices.DeleteFunc(edges, func(e suspect) bool {
		isSecond := !isForward[e.name] && e.states[forward].Hash != 0
		return e.matches() || isSecond
	})
	return c.confirmEdges(ctx, edges)
}

// matches reports whether both copies of the edge were read, and need no repair.
func (e suspect) matches() bool {
	fwd, inv := e.states[forward], e.states[inverse]
	return fwd.Hash == inv.Hash && !fwd.Moved && !inv.Moved && !inv.LostID
}

// suspectBuckets adds up the bucket sums of all shards and returns the nonzero buckets. It starts all scans at once,
// because every write between their starts makes another bucket suspect.
func (c *Comparison) suspectBuckets(
	ctx context.Context, sum func(ctx context.Context, shard uint32, seed uint64) ([]uint64, error),
) ([]uint32, error) {
	var mu sync.Mutex
	total := make([]uint64, numBuckets)

	scans, ctx := errgroup.WithContext(ctx)
	for _, id := range c.Shards {
		scans.Go(func() error {
			sums, err := sum(ctx, id, c.Seed)
			if err != nil {
				return err
			}
			if len(sums) != numBuckets {
				return fmt.Errorf("shard %d: got %d hash buckets, want %d: the nodes run different versions",
					id, len(sums), numBuckets)
			}

			mu.Lock()
			defer mu.Unlock()
			for i, sum := range sums {
				total[i] += sum
			}
			return nil
		})
	}

	if err := scans.Wait(); err != nil {
		return nil, err
	}
	return nonzero(total), nil
}

// confirmEdges rereads each edge until it matches its inverse, is confirmed as a fault or is skipped.
func (c *Comparison) confirmEdges(ctx context.Context, edges []suspect) error {
	prev, err := c.observe(ctx, edges)
	if err != nil {
		return err
	}

	for range maxRechecks {
		before := slices.Clone(edges)
		cur, err := c.observe(ctx, edges)
		if err != nil {
			return err
		}

		undecided := edges[:0]
		for i, e := range edges {
			src, dst := c.shardAt(e.at[forward]), c.shardAt(e.at[inverse])
			delivered := caughtUp(prev, cur, src, dst) && caughtUp(prev, cur, dst, src)
			if !e.hasContentOf(before[i]) {
				e.stable = 0
			} else if delivered {
				e.stable++
			}

			switch {
			case e.states[forward].Moved || e.states[inverse].Moved:
				c.Report.Skipped++
			case e.matches():
			case delivered && e.unchangedSince(before[i]), e.stable == stableRechecks:
				c.reportEdge(e)
			default:
				undecided = append(undecided, e)
			}
		}
		edges = undecided
		prev = cur

		if len(edges) == 0 {
			return nil
		}
		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}

	c.Report.Skipped += uint64(len(edges))
	return nil
}

func (c *Comparison) shardAt(at location) uint32 { return c.ShardOf(graph.SlotOf(at.list.Vertex)) }

func (e suspect) unchangedSince(old suspect) bool {
	return old.states[forward].Before == e.states[forward].After &&
		old.states[inverse].Before == e.states[inverse].After
}

func (e suspect) hasContentOf(old suspect) bool {
	return old.states[forward].Hash == e.states[forward].Hash && old.states[inverse].Hash == e.states[inverse].Hash
}

// caughtUp reports whether a mismatch between two shards can no longer be explained by outbox records in
// transit. prev and cur are successive observations of the shards. In cur, the receiver must have applied
// every record that the sender had sent in prev. The sender may have been read from a lagging follower, so
// in cur it must also have sent every record that the receiver had applied in prev.
func caughtUp(prev, cur map[uint32]*Observation, from, to uint32) bool {
	return cur[to].Received[from] >= prev[from].Sent[to] && cur[from].Sent[to] >= prev[to].Received[from]
}

// observe reads the forward and inverse copies of each edge into edges[i].states. It sends one
// request per shard and returns the responses by shard ID.
func (c *Comparison) observe(ctx context.Context, edges []suspect) (map[uint32]*Observation, error) {
	requests := map[uint32][]Entry{}
	targets := map[uint32][]*EntryState{}
	for i := range edges {
		for side, at := range edges[i].at {
			id := c.shardAt(at)
			requests[id] = append(requests[id], Entry{EdgeName: edges[i].name, Forward: side == forward})
			targets[id] = append(targets[id], &edges[i].states[side])
		}
	}

	responses := map[uint32]*Observation{}
	for id, entries := range requests { // any order: each request fills in different entries
		obs, err := c.Source.ObserveEdges(ctx, id, c.Seed, entries)
		if err != nil {
			return nil, err
		}
		if obs.Position < c.reached[id] {
			return nil, fmt.Errorf("shard %d: %w", id, graph.ErrReplicaBehind)
		}

		responses[id] = obs
		for i, target := range targets[id] {
			*target = obs.Entries[i]
		}
	}
	return responses, nil
}

// reportEdge adds a confirmed mismatch between an edge and its inverse to the report, along with
// the repair that it needs.
func (c *Comparison) reportEdge(e suspect) {
	problem := "the forward and inverse edges have different properties"
	switch fwd, inv := e.states[forward], e.states[inverse]; {
	case fwd.Hash == 0:
		problem = "the inverse edge has no forward edge"
	case inv.LostID:
		problem = "a recovery has lost the string ID of the destination"
	case inv.Hash == 0:
		problem = "the inverse edge is missing"
	case fwd.Time != inv.Time:
		problem = fmt.Sprintf("the forward edge has time %d, but the inverse edge has time %d", fwd.Time, inv.Time)
	}

	kind := edgeTypeName(c.Schema, e.name.Type)
	if e.name.Hidden {
		kind = "hidden " + kind
	}
	src, dst := e.at[forward], e.at[inverse]
	c.Report.repairableFaultf("%s edge %s -> %s: %s (source in shard %d, destination in shard %d)",
		kind, c.Schema.DescribeVertex(src.list.Vertex), c.Schema.DescribeVertex(dst.list.Vertex), problem,
		c.shardAt(src), c.shardAt(dst))
	c.Report.Repairs.addEdge(e.name)
}

// WaitForDeliveries waits until every outbox record that the shards had queued for each other before the call has
// been delivered. It returns an observation of each shard from after that. It fails with graph.ErrReplicaBehind if
// a split has created a shard that c lacks.
func (c *Comparison) WaitForDeliveries(ctx context.Context) (map[uint32]*Observation, error) {
	senders, err := c.observeUntil(ctx, func(id uint32, obs *Observation) bool { return obs.Position >= c.reached[id] })
	if err != nil {
		return nil, err
	}

	return c.observeUntil(ctx, func(to uint32, obs *Observation) bool {
		isPending := func(from uint32) bool { return obs.Received[from] < senders[from].Sent[to] }
		return obs.Position >= senders[to].Position && !slices.ContainsFunc(c.Shards, isPending)
	})
}

// observeUntil returns an observation of each shard for which ok is true.
func (c *Comparison) observeUntil(
	ctx context.Context, ok func(shard uint32, obs *Observation) bool,
) (map[uint32]*Observation, error) {
	all := map[uint32]*Observation{}
	slots := 0
	for _, id := range c.Shards {
		for all[id] == nil {
			obs, err := c.Source.ObserveEdges(ctx, id, 0, nil)
			if err != nil {
				return nil, err
			}

			if ok(id, obs) {
				all[id] = obs
				slots += obs.Slots
			} else if err := wait.Sleep(ctx, pollInterval); err != nil {
				return nil, fmt.Errorf("waiting for the deliveries to shard %d: %w", id, err)
			}
		}
	}

	if slots != graph.NumSlots {
		return nil, fmt.Errorf("a shard is being split: %w", graph.ErrReplicaBehind)
	}
	return all, nil
}
