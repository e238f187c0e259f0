package countcopy

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv/stripe"
	"github.com/lianadb/liana/kv/wait"
)

// Storage reads counts from the replicas of their shards.
type Storage interface {
	Meta() *graph.Metadata
	// LookupVertices reads the columns for each of the IDs, from replicas that have reached after(slot).
	LookupVertices(
		ctx context.Context, columns []graph.Lookup, ids []uint64, after func(graph.Slot) graph.Position,
	) ([]graph.VersionedRow, error)
}

// Config configures Copies.
type Config struct {
	Storage  Storage
	Table    *store.CountTable
	Follower *cache.LogFollower

	// Redis, if non-nil, provides the packed counts from which most copies are made.
	Redis cache.Source
	// HotKeys, if non-nil, counts the reads that the table serves.
	HotKeys *cache.TopK
	// Peers returns the other nodes, in the order in which to ask them for the vertices that they use.
	Peers func() []ListFunc

	// MaxCopies limits the number of copies.
	MaxCopies int
}

// Stats counts the events of Copies. Except for Pages, the unit is a vertex.
type Stats struct {
	Hits      stripe.Counter
	Absent    atomic.Uint64  // the vertex had no copy
	Stale     atomic.Uint64  // the copy was older than the staleness bound or the token allows
	Pages     stripe.Counter // reads that needed no other tier
	Refreshes atomic.Uint64  // copies that were read again after a change

	Audit cache.AuditResults
}

// Copies serves counts from memory. It is safe for concurrent use.
type Copies struct {
	cfg   Config
	meta  *graph.Metadata
	stats Stats
	reads sync.Pool // holds *read

	plansMu sync.Mutex // serializes the changes of plans
	plans   atomic.Pointer[planSet]

	slots [graph.NumSlots]slotState
	// changed holds, for each slot, a position after which no change is in any of its copies. A copy can be ahead of
	// the observed round, and the token of a read must cover all that it has seen.
	changed [graph.NumSlots]cache.AtomicPosition

	// These queues hold what reads have not found in the table. The columns have no IDs.
	wantedColumns  chan graph.Lookup
	wantedVertices chan graph.Vertex

	needsFill     chan struct{} // a plan has grown, or copies were lost
	invalidations atomic.Uint64 // calls of Discard
	isFull        atomic.Bool   // a copy was refused since the last sweep
	lacksMemory   atomic.Bool
	lateSlot      atomic.Int32 // 1 + a slot whose round was too old for a read since the last check, or 0
	lateChecks    atomic.Int32 // consecutive checks at which that round was still too old
}

// slotState holds what only the writers of a slot's copies use.
type slotState struct {
	mu    sync.Mutex
	dirty map[graph.Vertex]struct{} // the vertices that have changed since their copies were stored
	// loaded is like Copies.changed, but only for the changes that did not come from the follower.
	loaded cache.AtomicPosition
}

// A planSet holds the plan of each type of vertex that has copies. It is immutable.
type planSet struct {
	schema *graph.Schema
	byType map[graph.VertexType]*store.CopyPlan
}

// New returns Copies that observe cfg.Follower. They need Run, and the follower must run too.
func New(cfg Config) *Copies {
	c := &Copies{
		cfg:            cfg,
		meta:           cfg.Storage.Meta(),
		reads:          sync.Pool{New: func() any { return new(read) }},
		wantedColumns:  make(chan graph.Lookup, maxWantedColumns),
		wantedVertices: make(chan graph.Vertex, maxWantedVertices),
		needsFill:      make(chan struct{}, 1),
	}
	c.plans.Store(new(planSet))
	cfg.Follower.SetObserver(c)
	return c
}

// Stats returns the counters.
func (c *Copies) Stats() *Stats { return &c.stats }

// Size returns the number of copies, and their memory in bytes.
func (c *Copies) Size() (copies, bytes int64) { return c.cfg.Table.CopySize() }

// Run loads, audits and evicts copies until ctx is done. It calls onMismatch for a copy that differs from storage,
// after it has discarded that copy.
func (c *Copies) Run(ctx context.Context, onMismatch func(graph.Vertex)) {
	var workers sync.WaitGroup
	workers.Go(func() { c.loadWanted(ctx) })
	workers.Go(func() { c.runFills(ctx) })
	workers.Go(func() { c.runAudits(ctx, onMismatch) })
	workers.Go(func() { c.runSweeps(ctx) })
	workers.Wait()
}

// currentPlans returns which counts are copied of each vertex type. It compiles the plans again if the schema has
// changed. The caller must not modify the map.
func (c *Copies) currentPlans() map[graph.VertexType]*store.CopyPlan {
	if set := c.plans.Load(); set.schema == c.meta.Schema() {
		return set.byType
	}
	return c.extendPlans(nil)
}

// extendPlans adds columns to the plans of their vertex types, and removes those that the schema no longer has.
func (c *Copies) extendPlans(added []graph.Lookup) map[graph.VertexType]*store.CopyPlan {
	c.plansMu.Lock()
	defer c.plansMu.Unlock()

	old := c.plans.Load().byType
	columns := map[graph.VertexType][]graph.Lookup{}
	for t := range old { // any order: the plans are independent
		columns[t] = slices.Clone(old[t].Columns)
	}
	for _, q := range added {
		columns[q.List.Vertex.Type] = append(columns[q.List.Vertex.Type], q)
	}

	next := &planSet{schema: c.meta.Schema(), byType: map[graph.VertexType]*store.CopyPlan{}}
	hasGrown := false
	for t := range columns { // any order: the plans are independent
		if plan := c.cfg.Table.PlanCopies(columns[t]); len(plan.Columns) > 0 {
			next.byType[t] = plan
			hasGrown = hasGrown || old[t] == nil || len(plan.Columns) > len(old[t].Columns)
		}
	}

	c.plans.Store(next)
	if hasGrown {
		wait.Signal(c.needsFill)
	}
	return next.byType
}

func vertexType(plan *store.CopyPlan) graph.VertexType { return plan.Columns[0].List.Vertex.Type }

func vertexOf(plan *store.CopyPlan, id uint64) graph.Vertex {
	return graph.Vertex{Type: vertexType(plan), ID: id}
}
