package snapshot

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// ExportQuery selects what to export: the values of some vertices if Vertices is not 0, all counters if
// Counters is true, the hidden vertices if Hidden is true, and otherwise edges.
type ExportQuery struct {
	Vertices graph.VertexType
	// Labeled adds counts by label to the values of the vertices. Each element has a Type, a Dir and a Label.
	Labeled  []ExportedValue
	Counters bool
	Edges    graph.EdgeType // selects all variants of the type; 0 selects all edge types
	Hidden   bool
	// WithHiddenEdges adds the hidden edges to an export of edges, and keeps them apart from the visible ones.
	WithHiddenEdges bool
	// Owner, if its type is not 0, selects the outgoing and incoming edges of one vertex, including hidden ones.
	Owner graph.Vertex
	// Stubs selects the edges of Owner that an earlier page has named. The result is a single page.
	Stubs []Stub
}

// A Stub names a hidden incoming edge. Only the shard of Src has its properties.
type Stub struct {
	Src  graph.Vertex
	Type graph.EdgeType
	Dst  uint64
}

// ExportedEdge is a forward edge in an export.
type ExportedEdge struct {
	Type     graph.EdgeType
	Src, Dst uint64
	Time     int64
	Props    []byte
}

// ExportCursor marks where the export of a shard resumes. The zero value is the beginning.
type ExportCursor struct {
	Row      []byte // key of the last row read
	Neighbor uint64 // last exported neighbor plus 1 if Row is an unfinished list, and 0 otherwise
}

// CursorAt returns the cursor that precedes the rows of a slot.
func CursorAt(s graph.Slot) ExportCursor {
	return ExportCursor{Row: binary.BigEndian.AppendUint16(nil, uint16(s))}
}

// Slot returns the slot that the export has reached.
func (c ExportCursor) Slot() graph.Slot {
	if len(c.Row) < 2 {
		return 0
	}
	return graph.Slot(binary.BigEndian.Uint16(c.Row))
}

// ExportPage is one page of a shard's export, in key order.
type ExportPage struct {
	Edges    []ExportedEdge
	Counters []graph.CounterValue // includes the stored periods, some of which may have expired or be incomplete
	Values   []ExportedValue      // the values of a vertex are adjacent, but may continue in the next page
	Hidden   []graph.VertexJob
	Stubs    []Stub // edges that the caller must read with another query
	Next     ExportCursor
	Done     bool // this is the last page

	// HiddenEdges is empty unless the query has WithHiddenEdges.
	HiddenEdges []ExportedEdge
}

const (
	maxPageBytes = 1 << 20 // keeps a page within the message size limit
	maxPageRows  = 20_000  // limits the scan time if few rows match
)

// ReadExport returns the next page of an export from a pinned snapshot.
func (m *Manager) ReadExport(_ context.Context, id ID, q ExportQuery, from ExportCursor) (ExportPage, error) {
	x := exporter{q: q}
	err := m.withSnapshot(id, func(p *pinnedSnapshot) error {
		x.snapshot = p
		x.rows = &iterReader{Iterator: p.iters[0]}

		switch {
		case q.Vertices != 0:
			return x.readVertices(from)
		case q.Hidden:
			return x.readHiddenVertices(from)
		case len(q.Stubs) > 0:
			return x.readStubs()
		}
		return x.run(from)
	})
	if err != nil {
		return ExportPage{}, fmt.Errorf("export: %w", err)
	}
	return x.out, nil
}

// iterReader serves point reads from an iterator, because a pinned snapshot has only iterators.
type iterReader struct {
	kv.Iterator
	moved bool // a point read has moved the iterator away from the scan position
}

// Get appends the value of a key to dst.
func (r *iterReader) Get(dst, key []byte) ([]byte, error) {
	r.moved = true
	if !r.SeekGE(key) || !bytes.Equal(r.Key(), key) {
		return dst, errors.Join(kv.ErrNotFound, r.Error())
	}
	value, err := r.Value()
	return append(dst, value...), err
}

type exporter struct {
	q        ExportQuery
	snapshot *pinnedSnapshot
	rows     *iterReader
	out      ExportPage
	size     int
}

func (x *exporter) full() bool { return x.size >= maxPageBytes }

func (x *exporter) selects(t graph.EdgeType) bool {
	if x.snapshot.schema.EdgeTypeDropped(t) || x.snapshot.load.Hides(t) {
		return false
	}
	if x.q.Edges == 0 || x.q.Edges == t {
		return true
	}
	def, ok := x.snapshot.schema.EdgeTypeByID(t)
	return ok && def.HasVariant(x.q.Edges)
}

// separates reports whether the edges of lists with the given direction belong in ExportPage.HiddenEdges.
func (x *exporter) separates(dir graph.Direction) bool {
	return x.q.WithHiddenEdges && dir == graph.HiddenOut
}

// scansEdgeTypes reports whether the query selects all edges of its types.
func (x *exporter) scansEdgeTypes() bool { return !x.q.Counters && x.q.Owner.Type == 0 }

// sourceTypes returns the vertex types that have selected edges in this shard, in ascending order.
func (x *exporter) sourceTypes() (types []graph.VertexType) {
	totals := x.snapshot.totals
	for _, def := range x.snapshot.schema.EdgeTypes() {
		hasHiddenEdges := x.q.WithHiddenEdges && totals.Has(def.ID, graph.HiddenOut)
		hasEdges := hasHiddenEdges || totals.Has(def.ID, graph.Out)
		if hasEdges && x.selects(def.ID) {
			types = append(types, def.From)
		}
	}
	slices.Sort(types)
	return slices.Compact(types)
}

// run exports rows, starting at the given cursor, until the output page is full.
//
// An export of edges seeks past the vertex types that are not their sources, and past the B-tree pages of other lists.
// It must still visit every vertex of a source type, because a key has the vertex before the edge type.
func (x *exporter) run(from ExportCursor) error {
	var sources []graph.VertexType
	if x.scansEdgeTypes() {
		if sources = x.sourceTypes(); len(sources) == 0 {
			x.out.Done = true
			return nil
		}
	}

	var prefix []byte
	if x.q.Owner.Type != 0 {
		prefix = codec.AppendVertexKey(nil, x.q.Owner)
	}
	if len(from.Row) == 0 {
		from.Row = prefix
	}

	ok := x.rows.SeekGE(from.Row)
	if ok && from.Neighbor == 0 && bytes.Equal(x.rows.Key(), from.Row) {
		ok = x.rows.Next()
	}

	for n := 0; ok && bytes.HasPrefix(x.rows.Key(), prefix); n++ {
		if x.full() || n == maxPageRows {
			return nil
		}

		x.out.Next.Row = append(x.out.Next.Row[:0], x.rows.Key()...)
		if err := x.readRow(x.out.Next.Row, from.Neighbor); err != nil {
			return err
		}
		if x.out.Next.Neighbor != 0 { // The next page resumes within this list.
			return nil
		}

		from.Neighbor = 0
		ok = x.advance(x.out.Next.Row, sources)
	}

	x.out.Done = true
	return x.rows.Error()
}

// readRow exports what the query selects from the current row. If that is a list, it starts at the given neighbor ID.
func (x *exporter) readRow(key []byte, first uint64) error {
	if x.q.Counters {
		if !codec.HoldsCounters(key) {
			return nil
		}
		return x.readCounters(key, x.addCounter)
	}

	l, page, isList := codec.ParseListKey(key)
	selectsDir := l.Dir == graph.Out || x.separates(l.Dir) || x.q.Owner.Type != 0
	if !isList || len(page) > 0 || !selectsDir || !x.selects(l.Type) {
		return nil
	}
	return x.readList(l, first)
}

// advance moves from the row with the given key to the next one that may be of use. It skips the B-tree pages of a
// list. If types is not empty, it also skips the rows that belong to no vertex of those types.
func (x *exporter) advance(key []byte, types []graph.VertexType) (ok bool) {
	if len(types) > 0 {
		if next := codec.SkipToTypes(key, types); next != nil {
			return x.rows.SeekGE(next)
		}
	}

	if l, page, isList := codec.ParseListKey(key); isList && (x.rows.moved || len(page) > 0) {
		x.rows.moved = false
		return x.rows.SeekGE(codec.ListSpan(l).Upper)
	}
	return x.rows.Next()
}

// openList opens list l, whose head must be the current row.
func (x *exporter) openList(l graph.ListKey) (*edgelist.List, error) {
	value, err := x.rows.Value()
	if err != nil {
		return nil, err
	}
	head, err := edgelist.DecodePage(bytes.Clone(value))
	if err != nil {
		return nil, err
	}
	return edgelist.Open(&codec.UncachedSource{Key: l, Rows: x.rows, Head: head})
}

// readList exports the edges of list l, starting at the given neighbor ID.
func (x *exporter) readList(l graph.ListKey, first uint64) error {
	def, ok := x.snapshot.schema.EdgeTypeByID(l.Type)
	if !ok {
		return kv.Corruptionf("list %v has an unknown edge type", l)
	}

	list, err := x.openList(l)
	if err != nil {
		return fmt.Errorf("list %v: %w", l, err)
	}

	query := edgelist.Query{Order: edgelist.ByID}
	if first > 0 {
		query.From = &edgelist.Key{ID: first - 1}
	}

	it := list.Iter(query)
	for it.Next() {
		e := it.Edge()
		x.addEdge(def, l, e)
		if x.full() {
			x.out.Next.Neighbor = e.Neighbor + 1
			return nil
		}
	}

	if err := it.Err(); err != nil {
		return fmt.Errorf("list %v: %w", l, err)
	}
	return nil
}

// addEdge exports an entry of list l, unless the export has the same edge from another list.
func (x *exporter) addEdge(def *graph.EdgeTypeDef, l graph.ListKey, e edgelist.Edge) {
	ofOneVertex := x.q.Owner.Type != 0
	switch {
	case !ofOneVertex && def.Symmetric && e.Neighbor < l.Vertex.ID:
		return // Export a symmetric edge only from the endpoint with the smaller ID.
	case l.IsInverse() && def.From == def.To && e.Neighbor == l.Vertex.ID:
		return
	case l.Dir == graph.HiddenIn:
		stub := Stub{Src: def.ForwardList(e.Neighbor).Vertex, Type: l.Type, Dst: l.Vertex.ID}
		x.out.Stubs = append(x.out.Stubs, stub)
		x.size += 32
		return
	}

	edge := ExportedEdge{
		Type:  l.Type,
		Src:   l.Vertex.ID,
		Dst:   e.Neighbor,
		Time:  e.Time,
		Props: bytes.Clone(codec.DecodeEdge(l.Dir, e).Props),
	}
	ownerIsNeighbor := ofOneVertex && def.Symmetric && l.Vertex != x.q.Owner
	if l.IsInverse() || ownerIsNeighbor {
		edge.Src, edge.Dst = edge.Dst, edge.Src
	}

	if x.separates(l.Dir) {
		x.out.HiddenEdges = append(x.out.HiddenEdges, edge)
	} else {
		x.out.Edges = append(x.out.Edges, edge)
	}
	x.size += 32 + len(edge.Props)
}

// addCounter omits a derived counter that is incomplete. The change log will have its final value.
func (x *exporter) addCounter(c graph.CounterValue) {
	if !x.snapshot.schema.IsIncomplete(c.Counter.Vertex.Type, c.Counter.Metric) {
		x.out.Counters = append(x.out.Counters, c)
	}
}

// readCounters passes the counters in one row to emit, except those that had expired by the shard's clock
// when the snapshot was taken.
func (x *exporter) readCounters(key []byte, emit func(graph.CounterValue)) error {
	value, err := x.rows.Value()
	if err != nil {
		return fmt.Errorf("read the counter row with key %x: %w", key, err)
	}
	counters, err := codec.AppendCounters(nil, x.snapshot.schema, key, value, x.snapshot.logTime)
	if err != nil {
		return fmt.Errorf("read the counter row with key %x: %w", key, err)
	}

	for _, c := range counters {
		if !x.snapshot.schema.MetricDropped(c.Counter.Vertex.Type, c.Counter.Metric) {
			emit(c)
			x.size += 64 + len(c.Counter.Key)
		}
	}
	return nil
}
