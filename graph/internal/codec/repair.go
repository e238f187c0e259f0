package codec

import (
	"cmp"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// EncodeRepairInverse returns a command that makes a shard resend the current state of each edge,
// as a RecSync record, to the shard of the inverse edge. The records are delivered in order with
// ordinary writes, so the repair is safe at any time and can be repeated.
func EncodeRepairInverse(edges []graph.EdgeName) []byte { return encode(CmdRepairInverse, edges) }

// StageChange is the command that moves a shard to another RepairStage. The shard ignores it unless it still has
// the stage From and the given Recoveries.Incident, on which the decision was based.
type StageChange struct {
	Incident uint64
	From, To RepairStage
}

// Encode returns the command encoded for the Raft log.
func (c StageChange) Encode() []byte { return encode(CmdSetStage, c) }

func (c StageChange) validate() error {
	if c.To > RepairEnding {
		return kv.Corruptionf("unknown repair stage %d", c.To)
	}
	return nil
}

// An Erasure repeats the deletion of a forward edge, which its shard may have lost. It applies only if the edge's time
// is in [Since, Until], so that it spares an edge that was added again.
type Erasure struct {
	Edge         graph.EdgeName
	Since, Until int64
}

// EncodeErasures returns the command that applies erasures. It can be repeated.
func EncodeErasures(erasures []Erasure) []byte { return encode(CmdErase, erasures) }

// Corrections is the command that corrects derived counters for the outbox records that a recovery has lost. The shard
// applies it only in the stage RepairFromLogs of the given Recoveries.Incident.
//
// All commands of an incident must list their counters in the order of CompareCounters. The shard can then ignore
// those up to Loss.Corrected, so an interrupted repair can start again.
type Corrections struct {
	Incident uint64
	Deltas   []Correction
}

// A Correction is the amount that a derived counter lacks.
type Correction struct {
	Counter graph.CounterRef
	Delta   int64
	Wraps   int64 // completes Delta to a graph.Sum
}

// Encode returns the command encoded for the Raft log.
func (c Corrections) Encode() []byte { return encode(CmdCorrect, c) }

// CompareCounters orders the counters of vertices. The zero value comes first.
func CompareCounters(a, b graph.CounterRef) int {
	return cmp.Or(cmp.Compare(a.Vertex.Type, b.Vertex.Type), cmp.Compare(a.Vertex.ID, b.Vertex.ID),
		cmp.Compare(a.Metric, b.Metric), cmp.Compare(a.Period, b.Period))
}

// ClearList is the command that empties a corrupt inverse list, so that a repair can rebuild it.
type ClearList struct{ List graph.ListKey }

// EncodeClearList returns a ClearList encoded for the Raft log.
func EncodeClearList(l graph.ListKey) []byte { return encode(CmdClearList, ClearList{l}) }

func (c ClearList) validate() error {
	if !IsListKey(AppendHeadKey(nil, c.List)) || !c.List.IsInverse() {
		return kv.Corruptionf("cannot clear %v: it is not an inverse list", c.List)
	}
	return nil
}

// Adjustment is the command that corrects a derived counter or the edge counts of an edge type by
// adding a delta. Concurrent writes change the stored value and the correct value by the same
// amount, so a delta measured earlier is still valid. ID deduplicates the command.
type Adjustment struct {
	ID          string
	Counter     graph.CounterRef // zero to adjust the totals
	Delta       int64
	Type        graph.EdgeType
	TotalDeltas [4]int64 // indexed by direction
	Wraps       int64    // completes Delta to a graph.Sum
}

// Encode returns the command encoded for the Raft log.
func (a Adjustment) Encode() []byte { return encode(CmdAdjust, a) }

func (a Adjustment) validate() error {
	if a.Counter.Key != "" || len(a.ID) > graph.MaxRequestID {
		return kv.Corruptionf("a counter repair must name a vertex counter and have an ID of at most %d bytes, not %d",
			graph.MaxRequestID, len(a.ID))
	}
	return nil
}

// Checkpoint is the command that makes every replica take a snapshot, so that their checksums can be
// compared. Its value identifies the snapshot and must not be 0.
type Checkpoint uint64

// EncodeCheckpoint returns a Checkpoint encoded for the Raft log.
func EncodeCheckpoint(name uint64) []byte { return encode(CmdCheckpoint, name) }

func (c Checkpoint) validate() error {
	if c == 0 {
		return kv.Corruptionf("checkpoint command has no ID")
	}
	return nil
}
