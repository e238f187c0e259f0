package graph

import "slices"

// LoadFormat identifies the layout of the rows in a LoadPart. It must change whenever the keys or
// pages of edge lists do, or the way in which package bulk divides them into parts.
const LoadFormat = 1

// MaxLoadPartBytes limits LoadPart.Rows, and thereby the time for which a part delays other writes.
const MaxLoadPartBytes = 4 << 20

// LoadPhase is a shard's progress in a bulk load, which fills an empty edge type with prebuilt
// lists. Each step is an idempotent command in the shard's Raft log.
//
// First, every shard is fenced: it rejects splits, writes of the edge type, and jobs on the
// vertices that the type connects. Once all earlier updates between shards have been delivered,
// nothing else can change the type's lists. Each replica then ingests the parts at their final
// keys, while readers continue to see empty lists.
//
// The shard that owns slot 0 decides whether the load commits or aborts, and its leader carries out
// the decision on the other shards. No fence is lifted before all shards have followed the
// decision, so an inverse edge is never delivered to a list that is incomplete or being deleted.
type LoadPhase byte

// Load phases. The values are stored.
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
	Types  []EdgeType // all variants of the edge type
	Source uint64     // chosen by the client, to recognize the load when it resumes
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
	Index  uint64 // counts the shard's parts from 0
	Last   bool
	Digest uint64 // hash of the whole input, which keeps parts of different inputs from being mixed
	Rows   []byte // list pages in key order, encoded like a backup block
}
