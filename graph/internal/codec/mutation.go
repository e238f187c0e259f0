package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

// The first byte of a mutation holds its operation and these flags.
const (
	mutationHasQuota     = 0x10
	mutationHasDstState  = 0x20
	mutationTimeAssigned = 0x40
	mutationFlags        = mutationHasQuota | mutationHasDstState | mutationTimeAssigned
)

// EncodeMutate returns a command with the mutations at the given indexes, in that order. They must
// have the same request ID.
//
//	mutation = operation and flags [1] | edge type | src | dst | ±time | "properties"
//	           | quota | destination state [1] | ordinal
//
// The quota and the state are present only if their flags are set. The ordinal is present only if
// there is a request ID.
func EncodeMutate(ms []graph.Mutation, indexes []int) []byte {
	requestID := ""
	if len(ms) > 0 {
		requestID = ms[0].RequestID
	}
	b := append(make([]byte, 0, 16+len(requestID)+40*len(indexes)), CmdMutate)
	b = binary.AppendUvarint(wire.AppendBytes(b, requestID), uint64(len(indexes)))
	for _, i := range indexes {
		if b = appendMutation(b, &ms[i]); requestID != "" {
			b = binary.AppendUvarint(b, uint64(ms[i].Ordinal))
		}
	}
	return b
}

func appendMutation(b []byte, m *graph.Mutation) []byte {
	start := len(b)
	b = appendUvarints(append(b, byte(m.Op)), uint64(m.Type), m.Src, m.Dst)
	b = wire.AppendBytes(binary.AppendVarint(b, m.Time), m.Props)
	if m.TimeAssigned {
		b[start] |= mutationTimeAssigned
	}
	if m.Quota != nil {
		b[start] |= mutationHasQuota
		b = m.Quota.Append(b)
	}
	if m.DstState != graph.VertexActive {
		b[start] |= mutationHasDstState
		b = append(b, byte(m.DstState))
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

// DecodeMutation reads one mutation of a CmdMutate that has the given request ID.
func DecodeMutation(d *wire.Decoder, requestID string) graph.Mutation {
	first := d.Byte()
	m := graph.Mutation{Op: graph.Op(first &^ mutationFlags), TimeAssigned: first&mutationTimeAssigned != 0, RequestID: requestID}
	if m.Op < graph.OpAdd || m.Op > graph.OpToggle {
		d.Failf("edge mutation has unknown operation %d", m.Op)
	}
	m.Type, m.Src, m.Dst = graph.EdgeType(d.Uint16()), d.Uvarint(), d.Uvarint()
	m.Time, m.Props = d.Varint(), d.Bytes()
	if first&mutationHasQuota != 0 {
		m.Quota = counter.DecodeQuota(d)
	}
	if first&mutationHasDstState != 0 {
		m.DstState = graph.VertexState(d.Byte())
	}
	if requestID != "" {
		m.Ordinal = d.Uint32()
	}
	return m
}

// MutationEffect is the state machine's result for one mutation.
type MutationEffect struct {
	Outcome graph.Outcome
	Created bool
	// Detail depends on Outcome. For RejectedQuota, it is when the quota resets, in Unix
	// microseconds. For RejectedDegree, it is the maximum number of edges.
	Detail int64
}

const effectCreated = 0x80

// Pack encodes e as an integer, which is stored so that a retried request gets the same result. From the
// highest bit to the lowest, it holds Detail (56 bits), Created (1 bit) and Outcome (7 bits).
func (e MutationEffect) Pack() int64 {
	v := e.Detail<<8 | int64(e.Outcome)
	if e.Created {
		v |= effectCreated
	}
	return v
}

// UnpackMutationEffect is the inverse of MutationEffect.Pack.
func UnpackMutationEffect(v int64) MutationEffect {
	return MutationEffect{Outcome: graph.Outcome(v) &^ effectCreated, Created: v&effectCreated != 0, Detail: v >> 8}
}
