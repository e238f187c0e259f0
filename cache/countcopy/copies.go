package countcopy

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/stripe"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// maxTables limits the shapes that have copies. Each change is looked up in every table of its vertex type.
	maxTables = 32
	// maxWanted limits the vertices that wait for their first load.
	maxWanted = 1 << 15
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
	Follower *cache.LogFollower

	// Redis, if non-nil, provides the packed counts from which most copies are made. See Copies.Load.
	Redis cache.Source
	// HotKeys, if non-nil, counts the reads that copies serve.
	HotKeys *cache.TopK
	// Peers returns the other nodes, in the order in which to ask them for the vertices that they have copied.
	Peers func() []ListFunc

	// Reserve takes memory from the node's budget, unless it returns false. A negative size gives memory back.
	Reserve func(bytes int) bool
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
	cfg    Config
	meta   *graph.Metadata
	budget budget
	stats  Stats
	reads  sync.Pool // holds *read

	mu     sync.Mutex // serializes the changes of tables
	tables atomic.Pointer[tableSet]

	// changed holds, for each slot, a position after which no change is in any of its copies. A copy can be ahead of
	// the progress, and the token of a read must cover all that it has seen.
	changed [graph.NumSlots]cache.AtomicPosition
	// loaded is like changed, but only for the changes that did not come from the follower.
	loaded [graph.NumSlots]cache.AtomicPosition

	wanted        chan wantedCopy
	needsFill     chan struct{} // a table is new, or has lost copies
	invalidations atomic.Uint64 // calls of Discard
	lacksMemory   atomic.Bool
	lateSlot      atomic.Int32 // 1 + a slot whose progress was too old for a read since the last check, or 0
	lateChecks    atomic.Int32 // consecutive checks at which that progress was still too old
}

// A tableSet is an immutable list of tables that fit a schema.
type tableSet struct {
	schema *graph.Schema
	tables []*table
}

// A wantedCopy is a vertex that a read has not found in a table.
type wantedCopy struct {
	table *table
	id    uint64
}

// New returns Copies that observe cfg.Follower. They need Run, and the follower must run too.
func New(cfg Config) *Copies {
	c := &Copies{
		cfg:       cfg,
		meta:      cfg.Storage.Meta(),
		budget:    budget{reserve: cfg.Reserve, maxCopies: int64(cfg.MaxCopies)},
		reads:     sync.Pool{New: func() any { return new(read) }},
		wanted:    make(chan wantedCopy, maxWanted),
		needsFill: make(chan struct{}, 1),
	}
	c.tables.Store(new(tableSet))
	cfg.Follower.SetObserver(c)
	return c
}

// Stats returns the counters.
func (c *Copies) Stats() *Stats { return &c.stats }

// Size returns the number of copies, and their memory in bytes.
func (c *Copies) Size() (copies, bytes int64) { return c.budget.copies.Load(), c.budget.bytes.Load() }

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

// currentTables returns all tables. After a change of the schema, it first removes those that no longer fit.
func (c *Copies) currentTables() []*table {
	if set := c.tables.Load(); set.schema == c.meta.Schema() {
		return set.tables
	}
	return c.pruneTables(nil)
}

// pruneTables removes victim, which may be nil, and the tables that no longer fit the schema. It returns the others.
func (c *Copies) pruneTables(victim *table) (kept []*table) {
	c.mu.Lock()
	defer c.mu.Unlock()

	schema := c.meta.Schema()
	for _, t := range c.tables.Load().tables {
		if t == victim || !t.fits(schema) {
			t.remove()
		} else {
			kept = append(kept, t)
		}
	}

	c.tables.Store(&tableSet{schema, kept})
	return kept
}

// tableFor returns the table with the given columns, which it creates if necessary. It returns nil if there are no
// columns, or too many tables.
func (c *Copies) tableFor(columns []graph.Lookup) *table {
	tables := c.currentTables()
	for _, t := range tables {
		if t.hasColumns(columns) {
			return t
		}
	}
	if len(columns) == 0 || len(tables) == maxTables {
		return nil
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	// This read does without copies if the tables or the schema have changed meanwhile.
	set := c.tables.Load()
	t := newTable(set.schema, columns, &c.budget)
	if !slices.Equal(set.tables, tables) || !t.fits(set.schema) {
		return nil
	}

	c.tables.Store(&tableSet{set.schema, append(slices.Clip(tables), t)})
	wait.Signal(c.needsFill)
	return t
}
