package codec

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/lianadb/liana/graph"
)

// layouts lists the fields of each struct in the field encoding, in their stored order. The order of the
// Go declaration does not matter. Add a new field at the end of its list, or list it as "-Name" if it is not
// stored. Never remove or move a stored field.
var layouts = indexLayouts(
	layoutOf[Adjustment]("ID Counter Delta Type TotalDeltas Wraps"),
	layoutOf[AnnouncementStep]("BackfillStep IDs"),
	layoutOf[BackfillCursor]("DerivedName UpTo"),
	layoutOf[BackfillStep]("DerivedName From To"),
	layoutOf[Barrier]("Position EdgeTime"),
	layoutOf[ClearList]("List"),
	layoutOf[Correction]("Counter Delta Wraps"),
	layoutOf[Corrections]("Incident Deltas"),
	layoutOf[CounterState]("Value ExpireAt"),
	layoutOf[DerivedName]("Vertex Metric Over"),
	layoutOf[EdgeCount]("Type Edges"),
	layoutOf[Erasure]("Edge Since Until"),
	layoutOf[FanOut]("Key Cursor Current Next CurrentWraps NextWraps"),
	layoutOf[FanOutKey]("Counter Vertex Period"),
	layoutOf[initCommand]("Schema Shards"),
	layoutOf[JobCursor]("Type Dir Next Time"),
	layoutOf[JobEdge]("Type Dir Neighbor Time"),
	layoutOf[JobEnd]("Vertex Job"),
	layoutOf[JobStep]("Vertex Job From Edges Incoming"),
	layoutOf[Lineage]("Root First Last Base"),
	layoutOf[LoadProgress]("LockPosition Totals"),
	layoutOf[LogHold]("After Bytes"),
	layoutOf[LogMark]("Position Time Written"),
	layoutOf[LogRetention]("Bounds Marks -Written Hold"),
	layoutOf[Timelines]("Term History"),
	layoutOf[Loss]("FirstLost Cursors Received Skipped Corrected"),
	layoutOf[Mark]("State Scanned Job StartTime Total Done LastRequest Cursor Clear Caller"),
	layoutOf[MarkCommand]("Op Vertex Clear Caller ID"),
	layoutOf[markEffect]("Job Rejection"),
	layoutOf[Meta]("Position TrimmedUpTo ChangeBytes EdgeTime RewoundFrom KeptFloor"),
	layoutOf[Purge]("Job Since Next"),
	layoutOf[PurgeStep]("Job From To Keys"),
	layoutOf[RankingCheckpoint]("RankingPosition First Slots"),
	layoutOf[RankingPosition]("Position Since"),
	layoutOf[RankingSlot]("Known Entries Rest"),
	layoutOf[Recover]("ClusterEpoch FirstUncertain Cursors"),
	layoutOf[Recoveries]("Count ClusterEpoch Stage Incident Loss"),
	layoutOf[SetRetention]("Bounds Hold"),
	layoutOf[Skip]("From Cursor To"),
	layoutOf[SlotTotals]("Known Totals"),
	layoutOf[Split]("Child At"),
	layoutOf[StageChange]("Incident From To"),
	layoutOf[StreamPosition]("Shard Position"),
	layoutOf[StringIDSweep]("Retire Revive Erase RetiredBy"),
	layoutOf[TotalsCheckpoint]("Position Timeline First Slots"),
	layoutOf[Trim]("UpTo Acked"),
	layoutOf[UploadCommand]("Op UploadID Source Types Position Schema Part FeatureLevel Until"),
	layoutOf[UploadState]("Upload Schema Load"),

	layoutOf[graph.Clear]("Type Dir Until Since"),
	layoutOf[graph.CounterRef]("Vertex Metric Key Period"),
	layoutOf[graph.EdgeName]("Type Src Dst Hidden"),
	layoutOf[graph.ListKey]("Vertex Type Dir"),
	layoutOf[graph.RankedVertex]("ID Count"),
	layoutOf[graph.Retention]("Entries Bytes Age"),
	layoutOf[graph.ShardDescriptor]("First Last Shard Version"),
	layoutOf[graph.SplitOrigin]("Parent Base"),
	layoutOf[graph.Total]("ID High Low"),
	layoutOf[graph.Upload]("UploadID Phase Active Types Source Time Parts Digest LastCommitted NextDiscard"),
	layoutOf[graph.UploadID]("Kind ID"),
	layoutOf[graph.UploadPart]("Shard Index Last Digest Rows"),
	layoutOf[graph.UploadShard]("ShardDescriptor Upload Delivering Backfilling"),
	layoutOf[graph.Vertex]("Type ID"),
	layoutOf[graph.VertexJob]("-Vertex State Clearing StartTime Total Done Caller"),
	layoutOf[graph.WriteID]("Writer Sequence Late Request Ordinal -Start"),
)

// A layout holds the indexes of a struct's stored fields, in their stored order.
type layout struct {
	typ    reflect.Type
	fields []int
}

// layoutOf resolves the space-separated names of T's fields. It panics unless they name each field once,
// so a field that is added to T is neither stored nor dropped without a decision.
func layoutOf[T any](names string) layout {
	l := layout{typ: reflect.TypeFor[T]()}
	var declared, listed []string
	for field := range l.typ.Fields() {
		declared = append(declared, field.Name)
	}

	for entry := range strings.FieldsSeq(names) {
		name, omitted := strings.CutPrefix(entry, "-")
		listed = append(listed, name)
		if !omitted {
			l.fields = append(l.fields, slices.Index(declared, name))
		}
	}

	slices.Sort(declared)
	slices.Sort(listed)
	if !slices.Equal(declared, listed) {
		panic(fmt.Sprintf("bug: %v has the fields %v, but its entry in layouts lists %v", l.typ, declared, listed))
	}

	return l
}

func indexLayouts(all ...layout) map[reflect.Type][]int {
	byType := map[reflect.Type][]int{}
	for _, l := range all {
		byType[l.typ] = l.fields
	}
	return byType
}

// storedFields returns the indexes of the stored fields of the struct type t.
func storedFields(t reflect.Type) []int {
	fields, ok := layouts[t]
	if !ok {
		panic(fmt.Sprintf("bug: %v has no entry in layouts", t))
	}
	return fields
}
