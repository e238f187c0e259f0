package codec

import (
	"slices"

	"github.com/lianadb/liana/graph"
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

const backfillVersion = 2

// BackfillCursors lists the running backfills of a shard, ordered by counter. It is immutable once
// shared.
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

// HasMetric reports whether a backfill of the given metric is running.
func (b BackfillCursors) HasMetric(t graph.VertexType, m graph.Metric) bool {
	return slices.ContainsFunc(b, func(c BackfillCursor) bool { return c.Vertex == t && c.Metric == m })
}

// Encode returns the encoded row value.
func (b BackfillCursors) Encode() []byte { return encode(backfillVersion, b) }

// DecodeBackfills decodes a row of cursors.
func DecodeBackfills(row []byte) (BackfillCursors, error) {
	return decodeRow[BackfillCursors](backfillVersion, row)
}

// BackfillStep is the command that adds the edge counts of the vertices in (From, To] to a new derived counter.
type BackfillStep struct {
	DerivedName
	From, To VertexPrefix
}

// Encode returns the command encoded for the Raft log.
func (s BackfillStep) Encode() []byte { return encode(CmdBackfill, s) }

// AnnouncementStep is the command that logs the values of a derived counter that has become complete. It covers the
// vertices in (From, To], and IDs lists those that have a value. An announcement has a BackfillCursor whose Over is 0.
type AnnouncementStep struct {
	BackfillStep
	IDs []uint64
}

// Encode returns the command encoded for the Raft log.
func (s AnnouncementStep) Encode() []byte { return encode(CmdAnnounce, s) }
