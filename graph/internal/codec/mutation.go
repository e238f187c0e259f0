package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wire"
)

// The first byte of a mutation holds its operation and these flags.
const (
	mutationOpMask        = 0x07
	mutationHasConditions = 0x08
	mutationHasQuota      = 0x10
	mutationHasDstState   = 0x20
	mutationTimeAssigned  = 0x40
	mutationAllowOld      = 0x80
)

// EncodeMutate returns a command with the mutations at the given indexes, in that order. The result of
// the command is a []MutationEffect.
//
//	mutation = operation and flags [1] | edge type | src | dst | ±time | "properties"
//	           | quota | destination state [1] | n | n × (edge type | reverse [1] | absent [1])
//
// The quota, the state and the conditions are present only if their flags are set.
func EncodeMutate(ms []graph.Mutation, indexes []int) []byte {
	b := binary.AppendUvarint(append(make([]byte, 0, 32+48*len(indexes)), CmdMutate), uint64(len(indexes)))
	prev := new(graph.WriteID)
	for _, i := range indexes {
		b, prev = appendMutation(appendWriteID(b, &ms[i].ID, prev), &ms[i]), &ms[i].ID
	}
	return b
}

func appendMutation(b []byte, m *graph.Mutation) []byte {
	start := len(b)
	b = appendUvarints(append(b, byte(m.Op)), uint64(m.Type), m.Src, m.Dst)
	b = wire.AppendBytes(binary.AppendVarint(b, m.Time), m.Props)
	b[start] |= flagIf(m.TimeAssigned, mutationTimeAssigned) | flagIf(m.AllowOld, mutationAllowOld)
	if m.Quota != nil {
		b[start] |= mutationHasQuota
		b = appendQuota(b, m.Quota)
	}
	if m.DstState != graph.VertexActive {
		b[start] |= mutationHasDstState
		b = append(b, byte(m.DstState))
	}
	if len(m.Conditions) > 0 {
		b[start] |= mutationHasConditions
		b = appendUvarints(b, uint64(len(m.Conditions)))
		for _, c := range m.Conditions {
			b = wire.AppendBool(wire.AppendBool(appendUvarints(b, uint64(c.Type)), c.Reverse), c.Absent)
		}
	}
	return b
}

// AppendMutationArgs appends the fields of m that the client supplied, which must be identical in a
// retry. It omits the fields that the server sets.
func AppendMutationArgs(b []byte, m graph.Mutation) []byte {
	if m.TimeAssigned {
		m.Time = 0
	}
	m.TimeAssigned, m.DstState = false, graph.VertexActive
	return appendMutation(b, &m)
}

// DecodeMutation reads one mutation of a CmdMutate after its write ID. It leaves the ID field zero.
func DecodeMutation(d *wire.Decoder) graph.Mutation {
	first := d.Byte()
	m := graph.Mutation{
		Op: graph.Op(first & mutationOpMask), TimeAssigned: first&mutationTimeAssigned != 0,
		AllowOld: first&mutationAllowOld != 0,
	}
	if m.Op < graph.OpAdd || m.Op > graph.OpToggle {
		d.Failf("edge mutation has unknown operation %d", m.Op)
	}
	m.Type, m.Src, m.Dst = graph.EdgeType(d.Uint16()), d.Uvarint(), d.Uvarint()
	m.Time, m.Props = d.Varint(), d.Bytes()
	if first&mutationHasQuota != 0 {
		m.Quota = decodeQuota(d)
	}
	if first&mutationHasDstState != 0 {
		m.DstState = graph.VertexState(d.Byte())
	}
	if first&mutationHasConditions != 0 {
		for n := d.Count(); n > 0 && d.Err == nil; n-- {
			c := graph.Condition{Type: graph.EdgeType(d.Uint16()), Reverse: d.Bool(), Absent: d.Bool()}
			m.Conditions = append(m.Conditions, c)
		}
	}
	return m
}

// MutationEffect is the state machine's result for one mutation.
type MutationEffect struct {
	Outcome graph.Outcome
	Created bool
	// Detail depends on Outcome. For RejectedQuota, it is when the quota resets, in Unix
	// microseconds. For RejectedDegree, it is the maximum number of edges. For RejectedCondition, it is the
	// index of the condition.
	Detail        int64
	PreviousLabel string // see graph.MutationResult
	// Inverse holds the shard that stores the inverse edge, and the position of the last outbox
	// record for that shard, or 0 if there is none. In WaitBoth mode, even a write that changed nothing
	// waits for that record, because an earlier, identical write may not have delivered its inverse
	// edge yet. Inverse is not saved for retries.
	Inverse StreamPosition
}

// Append appends the form in which e is saved for retries: outcome [1] | created [1] | ±detail |
// previous label.
func (e *MutationEffect) Append(b []byte) []byte {
	return append(binary.AppendVarint(append(b, byte(e.Outcome), flagIf(e.Created, 1)), e.Detail), e.PreviousLabel...)
}

// DecodeMutationEffect is the inverse of MutationEffect.Append.
func DecodeMutationEffect(b []byte) (MutationEffect, error) {
	d := wire.Decoder{Rest: b}
	e := MutationEffect{Outcome: graph.Outcome(d.Byte()), Created: d.Byte() != 0, Detail: d.Varint()}
	e.PreviousLabel = string(d.Rest)
	return e, d.Err
}
