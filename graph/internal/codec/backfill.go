package codec

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// A derived counter may be declared over edges that are stored already. Each shard then
// works through its vertices in the order of their keys, in steps that are commands of
// its log, and keeps the place up to which it has come. At any entry of the log
//
//	what the shard has sent for a vertex = its sum, where it lies up to the place,
//	                                       nothing, where it lies beyond it:
//
// a step sends the whole sums of the vertices that it passes, as they are at that entry,
// and a change of a vertex sends its difference if the vertex lies up to the place. What
// is sent only adds up, so it does not matter how it mixes with the rest. A split copies
// the place: the order of keys is that of slots, so what it says of the vertices of either
// half stays true.
//
//	row: version [1] | n × (vertex type, metric (uvarint) | place [12]), by vertex type and metric

// VertexPrefix is the beginning of the keys of a vertex: slot [2], vertex type [2], id [8].
// Places are ordered as keys are.
type VertexPrefix [12]byte

func PrefixOf(v graph.Vertex) (p VertexPrefix) {
	AppendVertexKey(p[:0], v)
	return p
}

func (p VertexPrefix) Compare(q VertexPrefix) int { return bytes.Compare(p[:], q[:]) }

func (p VertexPrefix) Slot() graph.Slot { return graph.Slot(binary.BigEndian.Uint16(p[:])) }

// BeforeSlot is a place before, and AfterSlot one behind, all vertices of a slot.
func BeforeSlot(s graph.Slot) (p VertexPrefix) {
	binary.BigEndian.PutUint16(p[:], uint16(s))
	return p
}

func AfterSlot(s graph.Slot) VertexPrefix {
	p := VertexPrefix(bytes.Repeat([]byte{0xff}, len(VertexPrefix{})))
	binary.BigEndian.PutUint16(p[:], uint16(s))
	return p
}

// DerivedName names a derived counter.
type DerivedName struct {
	Vertex graph.VertexType
	Metric graph.Metric
}

func DerivedNameOf(d *graph.Derived) DerivedName { return DerivedName{d.Vertex, d.Metric} }

// BackfillCursor is a derived counter that does not count all vertices of the shard yet.
type BackfillCursor struct {
	DerivedName
	UpTo VertexPrefix
}

const backfillVersion = 1

// BackfillCursors are those of a shard, by name. A value that others can see is never changed.
type BackfillCursors []BackfillCursor

// Includes reports whether the sum of a vertex is part of a derived counter.
func (b BackfillCursors) Includes(d *graph.Derived, v graph.Vertex) bool {
	for i := range b {
		if b[i].DerivedName == DerivedNameOf(d) {
			return PrefixOf(v).Compare(b[i].UpTo) <= 0
		}
	}
	return true
}

func (b BackfillCursors) Find(n DerivedName) int {
	return slices.IndexFunc(b, func(f BackfillCursor) bool { return f.DerivedName == n })
}

func (b BackfillCursors) Encode() []byte {
	out := []byte{backfillVersion}
	for i := range b {
		out = binary.AppendUvarint(out, uint64(b[i].Vertex))
		out = binary.AppendUvarint(out, uint64(b[i].Metric))
		out = append(out, b[i].UpTo[:]...)
	}
	return out
}

func DecodeBackfills(row []byte) (BackfillCursors, error) {
	d := wire.Decoder{Rest: row}
	if v := d.Byte(); v != backfillVersion && d.Err == nil {
		d.Failf("backfills: version %d", v)
	}
	var b BackfillCursors
	for len(d.Rest) > 0 {
		b = append(b, BackfillCursor{DerivedName{graph.VertexType(d.Uint16()), graph.Metric(d.Uint16())}, decodeVertexPrefix(&d)})
	}
	return b, d.Err
}

func decodeVertexPrefix(d *wire.Decoder) (p VertexPrefix) {
	if len(d.Rest) < len(p) {
		d.Failf("message: cut short")
		return p
	}
	d.Rest = d.Rest[copy(p[:], d.Rest):]
	return p
}

func FindDerivedCounter(s *graph.Schema, n DerivedName) *graph.Derived {
	for _, d := range s.DerivedCounters() {
		if DerivedNameOf(d) == n {
			return d
		}
	}
	return nil
}

// BackfillStep counts the vertices past from, up to to.
type BackfillStep struct {
	DerivedName
	From, To VertexPrefix
}

func (s BackfillStep) Encode() []byte {
	b := binary.AppendUvarint([]byte{CmdBackfill}, uint64(s.Vertex))
	b = binary.AppendUvarint(b, uint64(s.Metric))
	return append(append(b, s.From[:]...), s.To[:]...)
}

func DecodeBackfillStep(b []byte) (BackfillStep, error) {
	d := wire.Decoder{Rest: b}
	s := BackfillStep{DerivedName{graph.VertexType(d.Uint16()), graph.Metric(d.Uint16())}, decodeVertexPrefix(&d), decodeVertexPrefix(&d)}
	return s, d.Finish()
}

// ClampTo leaves out of a range that begins at p the slots before a shard's own.
func (p VertexPrefix) ClampTo(own *graph.ShardDescriptor) VertexPrefix {
	if first := BeforeSlot(own.First); p.Compare(first) < 0 {
		return first
	}
	return p
}

// UpperBound is the bound of all keys of vertices up to p.
func UpperBound(p VertexPrefix) []byte { return append(p[:], 0xff, 0xff) }

// VertexScanner walks over the vertices that edges of a type lead to, by the keys of a store.
type VertexScanner struct {
	Iter       kv.Iterator
	Type       *graph.EdgeTypeDef
	Vertex     graph.Vertex
	HasInEdges bool // at has a list of such edges
	buf        []byte
}

// SeekAfter moves to the first vertex past p.
func (w *VertexScanner) SeekAfter(p VertexPrefix) bool {
	return w.findVertex(w.Iter.SeekGE(append(append(w.buf[:0], p[:]...), 0xff)))
}

// Next moves to the next vertex.
func (w *VertexScanner) Next() bool {
	return w.findVertex(w.Iter.SeekGE(append(AppendVertexKey(w.buf[:0], w.Vertex), 0xff)))
}

// findVertex finds the vertex at or behind the key at which the iterator stands.
func (w *VertexScanner) findVertex(ok bool) bool {
	for ok {
		k := w.Iter.Key()
		slot, t := binary.BigEndian.Uint16(k), graph.VertexType(binary.BigEndian.Uint16(k[2:]))
		if t < w.Type.To {
			ok = w.Iter.SeekGE(binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(w.buf[:0], slot), uint16(w.Type.To)))
			continue
		}
		if t > w.Type.To { // also what is no vertex, whose keys may be shorter
			ok = w.Iter.SeekGE(binary.BigEndian.AppendUint16(w.buf[:0], slot+1))
			continue
		}
		w.Vertex = graph.Vertex{Type: t, ID: binary.BigEndian.Uint64(k[4:])}
		head := AppendHeadKey(w.buf[:0], graph.ListKey{Vertex: w.Vertex, Type: w.Type.ID, Dir: graph.In})
		w.buf = head
		if bytes.Compare(k, head) < 0 {
			ok = w.Iter.SeekGE(head)
			k = nil
			if ok {
				k = w.Iter.Key()
			}
		}
		w.HasInEdges = bytes.HasPrefix(k, head)
		return true
	}
	return false
}
