package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// EncodeRepairInverse returns a command that makes a shard resend the current state of each edge,
// as a RecSync record, to the shard of the inverse edge. The records are delivered in order with
// ordinary writes, so the repair is safe at any time and can be repeated.
func EncodeRepairInverse(edges []graph.EdgeName) []byte {
	b := encodeUvarints(CmdRepairInverse, uint64(len(edges)))
	for _, e := range edges {
		b = appendUvarints(b, uint64(e.Type), e.Src, e.Dst)
	}
	return b
}

// DecodeRepairInverse decodes the body of a CmdRepairInverse.
func DecodeRepairInverse(b []byte) ([]graph.EdgeName, error) {
	d := wire.Decoder{Rest: b}
	n := d.Count()
	out := make([]graph.EdgeName, 0, min(n, graph.MaxBatch))
	for range n {
		out = append(out, graph.EdgeName{Type: graph.EdgeType(d.Uint16()), Src: d.Uvarint(), Dst: d.Uvarint()})
		if d.Err != nil {
			break
		}
	}
	return out, d.Finish()
}

// EncodeClearList returns a command that empties a corrupt inverse list, so that a repair can
// rebuild it.
func EncodeClearList(l graph.ListKey) []byte { return AppendHeadKey([]byte{CmdClearList}, l) }

// DecodeClearList decodes the body of a CmdClearList.
func DecodeClearList(b []byte) (graph.ListKey, error) {
	l, page, ok := ParseListKey(b)
	if !ok || len(page) > 0 || !l.IsInverse() {
		return l, kv.Corruptionf("cannot clear %x: it is not the key of an inverse list", b)
	}
	return l, nil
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
}

// Encode returns the command encoded for the Raft log.
func (a *Adjustment) Encode() []byte {
	b := wire.AppendBytes([]byte{CmdAdjust}, a.ID)
	b = binary.AppendVarint(appendCounter(b, &a.Counter), a.Delta)
	b = binary.AppendUvarint(b, uint64(a.Type))
	for _, n := range a.TotalDeltas {
		b = binary.AppendVarint(b, n)
	}
	return b
}

// DecodeAdjustment decodes the body of a CmdAdjust.
func DecodeAdjustment(b []byte) (*Adjustment, error) {
	d := wire.Decoder{Rest: b}
	a := &Adjustment{ID: string(d.Bytes()), Counter: DecodeCounterRef(&d), Delta: d.Varint(), Type: graph.EdgeType(d.Uint16())}
	for i := range a.TotalDeltas {
		a.TotalDeltas[i] = d.Varint()
	}
	if d.Err == nil && (a.Counter.Key != "" || len(a.ID) > graph.MaxRequestID) {
		d.Failf("invalid counter repair command: it must name a vertex counter and have an ID of at most %d bytes (ID has %d)", graph.MaxRequestID, len(a.ID))
	}
	return a, d.Finish()
}

// EncodeCheckpoint returns a command that makes every replica take a snapshot, so that their
// checksums can be compared. The name identifies the snapshot and must not be 0.
func EncodeCheckpoint(name uint64) []byte { return binary.AppendUvarint([]byte{CmdCheckpoint}, name) }

// DecodeCheckpoint decodes the body of a CmdCheckpoint.
func DecodeCheckpoint(b []byte) (uint64, error) {
	d := wire.Decoder{Rest: b}
	name := d.Uvarint()
	if name == 0 {
		d.Failf("checkpoint command has no ID")
	}
	return name, d.Finish()
}
