package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wire"
)

// These flags of a mutation announce its optional fields and hold its Boolean fields. The values are stored,
// so a new flag goes directly before mutationFlagsEnd.
const (
	mutationAllowOld = 1 << iota
	mutationHasProps
	mutationHasQuota
	mutationHasDstState
	mutationHasConditions
	mutationHasUnchangedFrom
	mutationHasCause
	mutationHasKeep
	mutationFlagsEnd
)

// EncodeMutate returns a command with the mutations at the given indexes, in that order. The result of
// the command is a []MutationEffect.
//
//	mutation = operation [1] | flags | edge type | src | dst | ±time | "properties"
//	           | quota | destination state [1] | n | n × (edge type | reverse [1] | absent [1])
//	           | unchanged from | cause [1] | kept fields [1]
//
// The fields after the time are present only if their flags are set.
func EncodeMutate(ms []graph.Mutation, indexes []int) []byte {
	b := binary.AppendUvarint(append(make([]byte, 0, 32+48*len(indexes)), CmdMutate), uint64(len(indexes)))
	prev := new(graph.WriteID)
	for _, i := range indexes {
		b = appendMutation(appendWriteID(b, &ms[i].ID, prev), &ms[i])
		prev = &ms[i].ID
	}
	return b
}

func mutationFlags(m *graph.Mutation) uint64 {
	return flagIf(m.AllowOld, mutationAllowOld) |
		flagIf(len(m.Props) > 0, mutationHasProps) |
		flagIf(m.Quota != nil, mutationHasQuota) |
		flagIf(m.Keep != 0, mutationHasKeep) |
		flagIf(m.DstState != graph.VertexActive, mutationHasDstState) |
		flagIf(len(m.Conditions) > 0, mutationHasConditions) |
		flagIf(m.UnchangedFrom != 0, mutationHasUnchangedFrom) |
		flagIf(m.Cause != graph.CauseApplication, mutationHasCause)
}

func appendMutation(b []byte, m *graph.Mutation) []byte {
	flags := mutationFlags(m)
	b = append(b, byte(m.Op))
	b = appendUvarints(b, flags, uint64(m.Type), m.Src, m.Dst)
	b = binary.AppendVarint(b, m.Time)

	if flags&mutationHasProps != 0 {
		b = wire.AppendBytes(b, m.Props)
	}
	if flags&mutationHasQuota != 0 {
		b = appendQuota(b, m.Quota)
	}
	if flags&mutationHasDstState != 0 {
		b = append(b, byte(m.DstState))
	}
	if flags&mutationHasConditions != 0 {
		b = appendUvarints(b, uint64(len(m.Conditions)))
		for _, c := range m.Conditions {
			b = wire.AppendBool(wire.AppendBool(appendUvarints(b, uint64(c.Type)), c.Reverse), c.Absent)
		}
	}
	if flags&mutationHasUnchangedFrom != 0 {
		b = appendUvarints(b, uint64(m.UnchangedFrom))
	}
	if flags&mutationHasCause != 0 {
		b = append(b, byte(m.Cause))
	}
	if flags&mutationHasKeep != 0 {
		b = append(b, byte(m.Keep))
	}

	return b
}

// AppendMutationArgs appends the fields of m that the client supplied, which must be identical in a
// retry. It omits the fields that the server sets.
func AppendMutationArgs(b []byte, m graph.Mutation) []byte {
	m.DstState = graph.VertexActive
	return appendMutation(b, &m)
}

// DecodeMutation reads one mutation of a CmdMutate after its write ID. It leaves the ID field zero.
func DecodeMutation(d *wire.Decoder) graph.Mutation {
	m := graph.Mutation{Op: graph.Op(d.Byte())}
	if m.Op < graph.OpAdd || m.Op > graph.OpToggle {
		d.Failf("edge mutation has unknown operation %d", m.Op)
	}

	flags := decodeFlags(d, "edge mutation", mutationFlagsEnd-1)
	m.AllowOld = flags&mutationAllowOld != 0
	m.Type, m.Src, m.Dst = graph.EdgeType(d.Uint16()), d.Uvarint(), d.Uvarint()
	m.Time = d.Varint()

	if flags&mutationHasProps != 0 {
		m.Props = decodeProps(d)
	}
	if flags&mutationHasQuota != 0 {
		m.Quota = decodeQuota(d)
	}
	if flags&mutationHasDstState != 0 {
		m.DstState = graph.VertexState(d.Byte())
	}
	if flags&mutationHasConditions != 0 {
		for n := d.Count(); n > 0 && d.Err == nil; n-- {
			c := graph.Condition{Type: graph.EdgeType(d.Uint16()), Reverse: d.Bool(), Absent: d.Bool()}
			m.Conditions = append(m.Conditions, c)
		}
	}
	if flags&mutationHasUnchangedFrom != 0 {
		m.UnchangedFrom = graph.Position(d.Uvarint())
	}
	if flags&mutationHasCause != 0 {
		m.Cause = decodeCause(d)
	}
	if flags&mutationHasKeep != 0 {
		if m.Keep = graph.EdgeFields(d.Byte()); m.Keep&^graph.AllEdgeFields != 0 {
			d.Failf("edge mutation keeps unknown fields %#x", m.Keep)
		}
	}

	return m
}

// MutationEffect is the state machine's result for one mutation.
type MutationEffect struct {
	Outcome graph.Outcome
	Created bool
	// Detail depends on Outcome. For RejectedDegree, it is the maximum number of edges. For RejectedCondition,
	// it is the index of the condition, or the number of conditions if Mutation.UnchangedFrom failed.
	Detail        int64
	PreviousLabel string            // see graph.MutationResult
	Quota         graph.QuotaStatus // see graph.MutationResult
	// Inverse holds the shard that stores the inverse edge, and the position of the last outbox
	// record for that shard, or 0 if there is none. In WaitBoth mode, even a write that changed nothing
	// waits for that record, because an earlier, identical write may not have delivered its inverse
	// edge yet. Inverse is not saved for retries.
	Inverse StreamPosition
}

// These are the flags of a saved MutationEffect.
const (
	effectCreated = 1 << iota
	effectHasDetail
	effectHasPreviousLabel
	effectHasQuota
	effectFlagsEnd
)

// Append appends the form in which e is saved for retries: outcome [1] | flags | ±detail |
// "previous label" | quota status. The fields after the flags are present only if their flags are set.
func (e *MutationEffect) Append(b []byte) []byte {
	flags := flagIf(e.Created, effectCreated) |
		flagIf(e.Detail != 0, effectHasDetail) |
		flagIf(e.PreviousLabel != "", effectHasPreviousLabel) |
		flagIf(e.Quota.ResetAt != 0, effectHasQuota)
	b = append(b, byte(e.Outcome))
	b = binary.AppendUvarint(b, flags)
	if flags&effectHasDetail != 0 {
		b = binary.AppendVarint(b, e.Detail)
	}
	if flags&effectHasPreviousLabel != 0 {
		b = wire.AppendBytes(b, e.PreviousLabel)
	}
	if flags&effectHasQuota != 0 {
		b = appendQuotaStatus(b, e.Quota)
	}
	return b
}

// DecodeMutationEffect is the inverse of MutationEffect.Append.
func DecodeMutationEffect(b []byte) (MutationEffect, error) {
	d := wire.Decoder{Rest: b}
	e := MutationEffect{Outcome: graph.Outcome(d.Byte())}
	flags := decodeFlags(&d, "saved result of an edge mutation", effectFlagsEnd-1)
	e.Created = flags&effectCreated != 0
	if flags&effectHasDetail != 0 {
		e.Detail = d.Varint()
	}
	if flags&effectHasPreviousLabel != 0 {
		e.PreviousLabel = string(d.Bytes())
	}
	if flags&effectHasQuota != 0 {
		e.Quota = decodeQuotaStatus(&d)
	}
	return e, d.Finish()
}
