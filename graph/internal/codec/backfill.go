package codec

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// VertexPrefix is the common prefix of a vertex's keys: slot [2] | vertex type [2] | ID [8].
type VertexPrefix [12]byte

func PrefixOf(v graph.Vertex) (p VertexPrefix) {
	AppendVertexKey(p[:0], v)
	return p
}

func (p VertexPrefix) Compare(q VertexPrefix) int { return bytes.Compare(p[:], q[:]) }

func (p VertexPrefix) Slot() graph.Slot { return graph.Slot(binary.BigEndian.Uint16(p[:])) }

// BeforeSlot returns a prefix that sorts before all vertices of a slot.
func BeforeSlot(s graph.Slot) (p VertexPrefix) {
	binary.BigEndian.PutUint16(p[:], uint16(s))
	return p
}

func AfterSlot(s graph.Slot) VertexPrefix {
	p := VertexPrefix(bytes.Repeat([]byte{0xff}, len(VertexPrefix{})))
	binary.BigEndian.PutUint16(p[:], uint16(s))
	return p
}

// DerivedName identifies a derived counter.
type DerivedName struct {
	Vertex graph.VertexType
	Metric graph.Metric
}

func DerivedNameOf(d *graph.Derived) DerivedName { return DerivedName{d.Vertex, d.Metric} }

// BackfillCursor is a shard's progress in computing a new derived counter from existing edges.
//
// At every log entry, the shard has sent the full sum of each vertex up to UpTo and nothing for
// later vertices. A step sends the sums of the vertices that it passes, and a write sends its delta
// only if the vertex has been passed. Both are additions, so their order does not matter. Keys sort
// by slot, so the cursor is valid for both halves of a split.
type BackfillCursor struct {
	DerivedName
	UpTo VertexPrefix
}

const backfillVersion = 1

// BackfillCursors lists the running backfills of a shard, ordered by counter. It is immutable once
// shared.
//
//	version [1] | repeated (vertex type | metric | UpTo [12])
type BackfillCursors []BackfillCursor

// Includes reports whether the derived counter already includes the edges of v.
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
		d.Failf("vertex prefix is truncated")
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

// BackfillStep is the command that adds the vertices in (From, To] to a derived counter.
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

// ClampTo returns p, or the start of the shard's slots if p precedes them.
func (p VertexPrefix) ClampTo(own *graph.ShardDescriptor) VertexPrefix {
	if first := BeforeSlot(own.First); p.Compare(first) < 0 {
		return first
	}
	return p
}

// UpperBound returns a key that sorts after all keys of the vertices up to p.
func UpperBound(p VertexPrefix) []byte { return append(p[:], 0xff, 0xff) }

// VertexScanner iterates over the stored vertices that have the destination type of an edge type.
type VertexScanner struct {
	Iter       kv.Iterator
	Type       *graph.EdgeTypeDef
	Vertex     graph.Vertex
	HasInEdges bool // Vertex has an In list of Type
	buf        []byte
}

// SeekAfter moves to the first vertex after p and reports whether there is one.
func (w *VertexScanner) SeekAfter(p VertexPrefix) bool {
	return w.findVertex(w.Iter.SeekGE(append(append(w.buf[:0], p[:]...), 0xff)))
}

// Next moves to the next vertex.
func (w *VertexScanner) Next() bool {
	return w.findVertex(w.Iter.SeekGE(append(AppendVertexKey(w.buf[:0], w.Vertex), 0xff)))
}

// findVertex moves to the first matching vertex at or after the iterator's key.
func (w *VertexScanner) findVertex(ok bool) bool {
	for ok {
		k := w.Iter.Key()
		slot, t := binary.BigEndian.Uint16(k), graph.VertexType(binary.BigEndian.Uint16(k[2:]))
		if t < w.Type.To {
			ok = w.Iter.SeekGE(binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(w.buf[:0], slot), uint16(w.Type.To)))
			continue
		}
		if t > w.Type.To { // This also skips the reserved types, whose keys may be shorter.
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
