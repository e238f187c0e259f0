package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

// EncodeRepairInverse asks the shard of facts to tell the other ends what they are.
func EncodeRepairInverse(edges []graph.EdgeName) []byte {
	b := binary.AppendUvarint([]byte{CmdRepairInverse}, uint64(len(edges)))
	for i := range edges {
		e := &edges[i]
		b = binary.AppendUvarint(b, uint64(e.Type))
		b = binary.AppendUvarint(binary.AppendUvarint(b, e.Src), e.Dst)
	}
	return b
}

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

// EncodeClearList empties a list of mirrors.
func EncodeClearList(l graph.ListKey) []byte { return AppendHeadKey([]byte{CmdClearList}, l) }

func DecodeClearList(b []byte) (graph.ListKey, error) {
	l, page, ok := ParseListKey(b)
	if !ok || len(page) > 0 || !l.IsInverse() {
		return l, kv.Corruptionf("%x is no list of mirrors that can be emptied", b)
	}
	return l, nil
}

// Adjustment adds to a derived counter what it lacks, or to the totals of an edge type. It is
// made once under one name.
type Adjustment struct {
	ID          string
	Counter     graph.CounterRef // the zero value: of totals
	Delta       int64
	Type        graph.EdgeType
	TotalDeltas [4]int64 // by direction
}

func (a *Adjustment) Encode() []byte {
	b := wire.AppendBytes([]byte{CmdAdjust}, a.ID)
	b = binary.AppendVarint(appendCounter(b, &a.Counter), a.Delta)
	b = binary.AppendUvarint(b, uint64(a.Type))
	for _, n := range a.TotalDeltas {
		b = binary.AppendVarint(b, n)
	}
	return b
}

func DecodeAdjustment(b []byte) (*Adjustment, error) {
	d := wire.Decoder{Rest: b}
	a := &Adjustment{ID: string(d.Bytes()), Counter: DecodeCounterRef(&d), Delta: d.Varint(), Type: graph.EdgeType(d.Uint16())}
	for i := range a.TotalDeltas {
		a.TotalDeltas[i] = d.Varint()
	}
	if d.Err == nil && (a.Counter.Key != "" || len(a.ID) > counter.MaxRequestID) {
		d.Failf("amend: a free-form counter, or a name of %d bytes", len(a.ID))
	}
	return a, d.Finish()
}

func EncodeCheckpoint(name uint64) []byte { return binary.AppendUvarint([]byte{CmdCheckpoint}, name) }

func DecodeCheckpoint(b []byte) (uint64, error) {
	d := wire.Decoder{Rest: b}
	name := d.Uvarint()
	if name == 0 {
		d.Failf("seal: no name")
	}
	return name, d.Finish()
}
