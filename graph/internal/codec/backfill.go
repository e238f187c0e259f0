package codec

import (
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wire"
)

// DerivedName identifies a graph.Derived, the definition of a counter that is computed from edges.
// A metric has one such definition per destination vertex type.
type DerivedName struct {
	Vertex graph.VertexType
	Metric graph.Metric
	Over   graph.EdgeType
}

// DerivedNameOf returns the identifier of d.
func DerivedNameOf(d *graph.Derived) DerivedName { return DerivedName{d.Vertex, d.Metric, d.Over} }

// FindDerivedCounter returns the definition of a derived counter, or nil.
func FindDerivedCounter(s *graph.Schema, n DerivedName) *graph.Derived {
	for _, d := range s.DerivedCounters() {
		if DerivedNameOf(d) == n {
			return d
		}
	}
	return nil
}

// BackfillCursor is a shard's progress in computing a new derived counter from existing edges.
//
// The shard has sent the counter the edge counts of all vertices through UpTo, and of no later vertex. Each
// BackfillStep advances UpTo and sends the counts of the vertices that it covers. An edge write sends its
// delta only if its vertex is already covered. Both add to the counter, so their order does not matter.
// Keys sort by slot, so the cursor stays valid for both shards after a split.
type BackfillCursor struct {
	DerivedName
	UpTo VertexPrefix
}

const backfillVersion = 1

// BackfillCursors lists the running backfills of a shard, ordered by counter. It is immutable once
// shared.
//
//	version [1] | repeated (vertex type | metric | edge type | UpTo [12])
type BackfillCursors []BackfillCursor

// Includes reports whether the derived counter already includes the edges of v.
func (b BackfillCursors) Includes(d *graph.Derived, v graph.Vertex) bool {
	i := b.Find(DerivedNameOf(d))
	return i < 0 || PrefixOf(v).Compare(b[i].UpTo) <= 0
}

// Find returns the index of a counter's cursor, or -1.
func (b BackfillCursors) Find(n DerivedName) int {
	return slices.IndexFunc(b, func(f BackfillCursor) bool { return f.DerivedName == n })
}

// Encode returns the encoded row value.
func (b BackfillCursors) Encode() []byte {
	out := []byte{backfillVersion}
	for i := range b {
		out = appendUvarints(out, uint64(b[i].Vertex), uint64(b[i].Metric), uint64(b[i].Over))
		out = append(out, b[i].UpTo[:]...)
	}
	return out
}

// DecodeBackfills decodes a row of cursors.
func DecodeBackfills(row []byte) (BackfillCursors, error) {
	d := rowDecoder("backfill", backfillVersion, row)
	var b BackfillCursors
	for len(d.Rest) > 0 {
		b = append(b, BackfillCursor{decodeDerivedName(&d), decodeVertexPrefix(&d)})
	}
	return b, d.Err
}

// BackfillStep is the command that adds the edge counts of the vertices in (From, To] to a new derived counter.
type BackfillStep struct {
	DerivedName
	From, To VertexPrefix
}

// Encode returns the command encoded for the Raft log.
func (s BackfillStep) Encode() []byte {
	return slices.Concat(encodeUvarints(CmdBackfill, uint64(s.Vertex), uint64(s.Metric), uint64(s.Over)), s.From[:], s.To[:])
}

// DecodeBackfillStep decodes the body of a CmdBackfill.
func DecodeBackfillStep(b []byte) (BackfillStep, error) {
	d := wire.Decoder{Rest: b}
	s := BackfillStep{decodeDerivedName(&d), decodeVertexPrefix(&d), decodeVertexPrefix(&d)}
	return s, d.Finish()
}

func decodeDerivedName(d *wire.Decoder) DerivedName {
	return DerivedName{graph.VertexType(d.Uint16()), graph.Metric(d.Uint16()), graph.EdgeType(d.Uint16())}
}
