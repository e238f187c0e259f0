package graph

import "slices"

// LoadFormat identifies the layout of the rows in a LoadPart. Increment it if the format of edge
// list keys or pages changes, or if package bulk divides the rows into parts differently.
const LoadFormat = 1

// MaxLoadPartBytes is the maximum size of LoadPart.Rows. It limits how long ingesting one part
// delays the shard's other writes.
const MaxLoadPartBytes = 4 << 20

// LoadPhase is a shard's progress in a bulk load, which fills an empty edge type with prebuilt
// lists. Each step is an idempotent command in the shard's Raft log.
//
// First, every shard is fenced. A fenced shard rejects splits, writes of the edge type, and
// requests to delete or hide vertices that the type can connect. Once all earlier updates between
// shards have been delivered, nothing else can change the type's lists. The client then uploads the
// lists in parts (see LoadPart). Each replica stores them under their final keys, but readers
// continue to see empty lists.
//
// The shard that owns slot 0 decides whether the load commits or aborts. Its leader then sends that
// decision to the other shards. All shards stay fenced until every one of them has applied the
// decision, so an inverse edge is never delivered to a list that is incomplete or being deleted.
// A recovery that may have lost Raft entries also aborts the load in each shard that has no parts.
type LoadPhase byte

// These are the phases of a bulk load. Their numeric values are stored on disk and must not change.
const (
	LoadNone      LoadPhase = iota
	LoadDraining            // earlier updates may still be on their way between shards
	LoadIngesting           // parts are arriving
	LoadIngested            // all parts have arrived
	LoadAborting            // the ingested rows are being deleted
	LoadAborted             // the edge type is empty again
	LoadCommitted           // the lists are visible
)

func (p LoadPhase) String() string {
	return [...]string{"none", "draining", "ingesting", "ingested", "aborting", "aborted", "committed"}[min(p, LoadCommitted)]
}

// Load describes the current or last bulk load of a shard. Its methods accept a nil receiver.
type Load struct {
	ID     uint64 // increases with each load
	Phase  LoadPhase
	Active bool       // the shard is fenced
	Types  []EdgeType // the edge type's IDs, one for each destination type
	Source uint64     // identifies the input, so that the client can recognize a load to resume
	Time   int64      // start of the load in Unix microseconds
	Parts  uint64     // number of ingested parts
	Digest uint64     // LoadPart.Digest of those parts
}

// InProgress reports whether the shard is fenced for a load.
func (l *Load) InProgress() bool { return l != nil && l.Active }

// Fences reports whether writes of an edge type must be rejected.
func (l *Load) Fences(t EdgeType) bool { return l.InProgress() && slices.Contains(l.Types, t) }

// Hides reports whether the stored lists of an edge type may be incomplete and must read as empty.
func (l *Load) Hides(t EdgeType) bool {
	return l.Fences(t) && l.Phase >= LoadIngesting && l.Phase <= LoadAborting
}

// LoadShard is the bulk load status of one shard.
type LoadShard struct {
	ShardDescriptor
	Load
	Drained     bool // other shards have applied all updates that the shard sent before the load
	Backfilling bool // derived counters do not include all loaded edges yet
}

// LoadPart is a piece of a bulk load that each replica of one shard ingests as an SSTable.
type LoadPart struct {
	Shard  uint32
	Index  uint64 // position among the shard's parts, starting at 0
	Last   bool
	Digest uint64 // hash of the whole input, which keeps parts of different inputs from being mixed
	Rows   []byte // list pages in key order, encoded like a backup block
}
