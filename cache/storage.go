package cache

import "context"

// Request asks a Source for an entry at or past a position.
type Request struct {
	Key Key
	Min Position
}

// Source gives entries. Tiers are Sources that stand on another.
type Source interface {
	// Load sets got[i] to an entry for wants[i], or leaves it none: then the
	// question itself is to be put to storage. An entry must cover its want;
	// absence is an entry too (an empty window, a row of absent fields). got has the
	// length of wants, and holds nothing yet; neither is kept. An error is one of
	// storage: a tier that fails only leaves gaps. It is no answer to a question, which
	// is then put to storage.
	Load(ctx context.Context, reqs []Request, got []Entry) error
}

// Storage is what the cache stands on. package graph's reader and its cluster
// router fit behind it.
type Storage interface {
	// Load reads entries. Of each, position, head and edges come from one
	// snapshot, and the entry's position is the shard's change counter in it, not the
	// version of the list. A window has the newest WindowEdges edges. A chunk that
	// holds few edges is left none.
	Source
	// Read answers queries as the token and the level in opt ask, and returns
	// opt's token with what was seen.
	Read(ctx context.Context, opt Options, qs []Query, results []Result) (Token, error)
	Leaders
}

// WindowEdges is how many edges a window has when it is filled.
const WindowEdges = 1000

// MaxLoads is how many entries a tier has loaded in one call; what is left is loaded by later
// calls. MaxWindows is how many windows a tier outside of this process gives in one call: each
// may have 16 KB, and the questions themselves are answered by storage in less time.
const (
	MaxLoads   = 1000
	MaxWindows = 128
)

// Leaders tells how far slots have come.
type Leaders interface {
	// Poll calls tell for each of slots with the position of its last change, or a
	// later one, and that of the shard's timeline. It asks the leaders as a
	// linearizable read does: their leadership confirmed by a round begun after the
	// call, and what was acknowledged before the call applied. Slots whose leader
	// cannot say so in time are left out. tell may be called by several goroutines.
	Poll(ctx context.Context, slots []Slot, emit func(Slot, Position)) error
}

// Options are what a read asks for.
type Options struct {
	Linearizable bool
	// AllowStale says that storage may answer from any state that the token permits, also one
	// that is older than the bound.
	AllowStale bool
	Token      Token
}

// QueryKind is what a query asks.
type QueryKind uint8

// The kinds of queries.
const (
	HasEdge    QueryKind = iota + 1 // is Peer in List?
	CountEdges                      // how many edges has List between Since and Until?
	ListPage                        // a page of List
	ReadMetric                      // the value of Metric of List.Vertex
)

// Query is one question about the list or the vertex of a slot.
type Query struct {
	Kind   QueryKind
	Slot   Slot
	List   List
	Peer   uint64
	Dense  bool // HasEdge: the ids of peers are dense, a bitmap may pay
	Page   PageQuery
	Metric uint16
}

// Result is the answer to a query.
type Result struct {
	Found bool   // HasEdge; ReadMetric: the counter exists
	Count uint64 // CountEdges
	Value int64  // ReadMetric
	Edges []Edge // ListPage
	More  bool   // ListPage: edges lie behind the page
	// What only storage tells, as it is not cached: of a page the properties of each
	// edge, nil if none has any; of a counter its expiry.
	Props    [][]byte
	ExpireAt int64
}

// The change log, as the feeder of a tier needs it.

// Log is the change log of the shards that are led here.
type Log interface {
	// LeaderShards returns the shards that this node leads. What is told of a shard by Bounds and
	// Changes is for the slots that Led told; where it has lost some since, they fail.
	LeaderShards() []Shard
	// Bounds returns where a shard's log begins and ends: the changes with
	// first <= number <= last can be read. All of them are committed.
	Bounds(shard uint32) (Bounds, error)
	// Changes calls tell with the changes of a shard past after, in order,
	// until limit of them are told, and returns the position up to which all are
	// told. Numbers of changes rise, with gaps; changes of one number are told
	// together. What was trimmed meanwhile is an error.
	Changes(ctx context.Context, shard uint32, after uint64, limit int, emit func(*Change)) (through uint64, err error)
}

// Shard is a range of slots, and the timeline of its state.
type Shard struct {
	ID       uint32
	Timeline uint64
	First    Slot
	Last     Slot // included
}

// Bounds of a change log.
type Bounds struct {
	First, Last uint64
}

// ChangeKind is what a change does.
type ChangeKind uint8

// The kinds of changes.
const (
	EdgeAdded ChangeKind = iota + 1
	EdgeDeleted
	EdgeUpdated   // a new time, or new properties
	MetricSet     // a new value
	MetricDeleted // deleted, or expired
	// SlotInvalidated says that more changed in the slot than is told: a vertex was removed or
	// hidden as a whole. What is cached of the slot is to be forgotten.
	SlotInvalidated
	// UncachedChange is a change that concerns nothing which is cached, and yet the slot has changed: of a counter
	// without a vertex.
	UncachedChange
)

// Change is one change of a list or of a metric.
type Change struct {
	Kind     ChangeKind
	Number   uint64
	Slot     Slot
	List     List // metrics: only List.Vertex
	Edge     Edge // EdgeDeleted: with the time that it had
	Old      Edge // EdgeUpdated
	HasProps bool // the edge has properties
	Metric   uint16
	Value    Field // MetricSet; Unknown if the counter expires
}
