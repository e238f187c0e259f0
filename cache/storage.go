package cache

import (
	"context"

	"github.com/lianadb/liana/graph"
)

// Request identifies a cache entry and the change log position that the entry must have reached.
type Request struct {
	Key Key
	Min Position
}

// Source provides entries. A cache tier is a Source that wraps another Source.
type Source interface {
	// Load sets got[i] to an entry at or after reqs[i].Min, or leaves it zero to make the query
	// fall back to storage. An empty list or a missing counter yields a nonzero entry, so it can be
	// cached. got must be zeroed and as long as reqs, and Load must not retain either slice.
	//
	// Errors come only from storage. A failing cache tier leaves entries zero instead.
	Load(ctx context.Context, reqs []Request, got []Entry) error
}

// Storage is the source of truth behind the cache.
type Storage interface {
	// Load must read each entry from a single snapshot and label it with the shard's position in
	// that snapshot. Windows hold the newest WindowEdges edges. Chunks with fewer than
	// MinChunkEdges edges are left zero.
	Source
	// Read executes queries with the consistency that opt requires. It returns opt.Token, extended
	// with the positions that were read.
	Read(ctx context.Context, opt Options, qs []Query, results []Result) (graph.Token, error)
	Leaders
}

// WindowEdges is the maximum number of a list's newest edges that a Window caches.
const WindowEdges = 1000

// One Load call on the Redis tier loads at most MaxLoads missing entries and returns at most MaxWindows
// windows. A Window takes up to 16 KB, so fetching more of them is slower than querying storage.
const (
	MaxLoads   = 1000
	MaxWindows = 128
)

// PollFunc receives the polled position of a slot. head is a position of the slot's shard such that
// the slot has no change after at and at or before head.
type PollFunc func(slot graph.Slot, at Position, head uint64)

// Leaders queries shard leaders for the current change log positions of slots.
type Leaders interface {
	// Poll calls emit, possibly concurrently, with a position at or after each slot's last change.
	// It must be linearizable: the positions include every write acknowledged before the call.
	// Slots whose leader does not respond in time are omitted.
	Poll(ctx context.Context, slots []graph.Slot, emit PollFunc) error
}

// Options specifies the consistency of a read. Linearizable reads must not use the cache.
type Options struct {
	// AllowStale lets storage use any state that satisfies Token, even beyond the staleness bound.
	AllowStale bool
	// Token holds the minimum positions that the read must observe. Its Overflow field must be false.
	Token graph.Token
}

// QueryKind is the operation that a Query performs.
type QueryKind uint8

// Query kinds. All except ListPage can be converted to a graph.LookupKind.
const (
	HasEdge    = QueryKind(graph.LookupExists) // whether List contains Peer
	GetEdge    = QueryKind(graph.LookupEdge)   // like HasEdge, but also reads the time and properties
	CountEdges = QueryKind(graph.LookupCount)  // number of edges in List from Page.Since to Page.Until
	ReadMetric = QueryKind(graph.LookupMetric) // value of Metric for List.Vertex
	ListPage   = GetEdge + 1                   // a page of List
)

// Query is a read of one list or metric.
type Query struct {
	Kind   QueryKind
	Slot   graph.Slot
	List   graph.ListKey
	Peer   uint64
	Dense  bool // peer IDs are densely allocated, so HasEdge may use a Chunk bitmap
	Page   PageQuery
	Metric graph.Metric
}

// Result is the result of a Query. Which fields are set depends on the query's kind.
type Result struct {
	Found bool   // whether the edge or counter exists
	Count uint64 // result of a CountEdges query
	Value int64  // result of a ReadMetric query, or the edge's time for GetEdge
	Edges []Edge // result of a ListPage query, newest first
	More  bool   // whether another page follows Edges
	// Properties and expiry times are not cached, so only storage sets these fields. Props is
	// parallel to Edges, or nil if no edge has properties. For GetEdge, it has at most one element.
	Props    [][]byte
	ExpireAt int64
}

// Log gives a rediscache.Feeder access to the change logs of the shards that this node leads.
type Log interface {
	// LeaderShards returns the shards that this node leads. Bounds and Changes fail if a shard's
	// slot range has changed since the last call.
	LeaderShards() []Shard
	// Bounds returns the range of committed positions that can be read.
	Bounds(shard uint32) (Bounds, error)
	// Changes calls emit in order for about limit changes following position after, and returns the
	// position it has read through. Positions may have gaps. Changes that share a position are
	// never split across calls. Changes fails if the range has been trimmed.
	Changes(ctx context.Context, shard uint32, after uint64, limit int, emit func(*Change)) (through uint64, err error)
}

// Shard describes the range of slots that a shard owns. Timeline changes with each restore from
// backup; see Position.
type Shard struct {
	ID       uint32
	Timeline uint64
	First    graph.Slot
	Last     graph.Slot // inclusive
}

// Bounds is an inclusive range of change log positions.
type Bounds struct {
	First, Last uint64
}

// ChangeKind is the type of a Change.
type ChangeKind uint8

// Change kinds.
const (
	EdgeAdded ChangeKind = iota + 1
	EdgeDeleted
	EdgeUpdated // the edge's time or properties changed
	MetricSet
	MetricDeleted // the counter was deleted or has expired
	// SlotInvalidated is a change that the log does not describe edge by edge, such as a list
	// repair. All entries of the slot must be invalidated.
	SlotInvalidated
	// UncachedChange advances the slot's position without affecting any entry. It is used for
	// counters that are identified by a string key instead of a vertex.
	UncachedChange
)

// Change is a change log record for a list or metric.
type Change struct {
	Kind     ChangeKind
	Number   uint64
	Slot     graph.Slot
	List     graph.ListKey // only Vertex is set for metrics
	Edge     Edge          // for EdgeDeleted, includes the deleted edge's time
	Old      Edge          // the edge before the change; set only for EdgeUpdated
	HasProps bool
	Metric   graph.Metric
	Value    Field // new value for MetricSet; Unknown if the counter has an expiry time
}
