package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// ExportQuery says what an export holds: all counters, or all edges of a type.
type ExportQuery struct {
	Counters bool
	Edges    graph.EdgeType // 0: of all types
}

// ExportedEdge is an edge of an export.
type ExportedEdge struct {
	Type     graph.EdgeType
	Src, Dst uint64
	Time     int64
	Props    []byte
}

// ExportCursor is how far the export of a shard has come. The zero place is its beginning.
type ExportCursor struct {
	Row []byte // key of the row that was read last
	// Peer is that of the last edge where the row is a list that has more; 0: it has not.
	Peer uint64
}

// Slot is that of the row, as far as there is one.
func (p ExportCursor) Slot() graph.Slot {
	if len(p.Row) < 2 {
		return 0
	}
	return graph.Slot(binary.BigEndian.Uint16(p.Row))
}

// ExportPage is a part of the export of a shard, by vertex.
type ExportPage struct {
	Edges    []ExportedEdge
	Counters []graph.CounterValue
	Next     ExportCursor
	Done     bool // there is no more
}

// Bounds of a part: of what is told, so that it fits a message, and of what is passed by, so
// that it comes soon.
const (
	exportBytes = 1 << 20
	exportRows  = 20_000
)

// ReadExport reads a part of a state that was kept by Freeze.
func (g *Store) ReadExport(_ context.Context, name FrozenName, q ExportQuery, from ExportCursor) (ExportPage, error) {
	f, err := g.frozenState(name)
	if err != nil {
		return ExportPage{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.spans == nil {
		return ExportPage{}, fmt.Errorf("shard %d: %w", name.Shard, graph.ErrSnapshotExpired)
	}
	x := exporter{q: q, of: f, rows: &seeker{Iterator: f.spans[0]}} // the first span is that of the data
	if err := x.run(from); err != nil {
		return ExportPage{}, fmt.Errorf("shard %d: export: %w", name.Shard, err)
	}
	return x.out, nil
}

// seeker reads single rows with an iterator, which sees them whatever becomes of the replica
// (RULES A6).
type seeker struct {
	kv.Iterator
	strayed bool // it does not stand where the walk was
}

// Get implements rowGetter.
func (s *seeker) Get(dst, key []byte) ([]byte, error) {
	s.strayed = true
	if !s.SeekGE(key) || !bytes.Equal(s.Key(), key) {
		return dst, errors.Join(kv.ErrNotFound, s.Error())
	}
	value, err := s.Value()
	return append(dst, value...), err
}

type exporter struct {
	q    ExportQuery
	of   *frozen
	rows *seeker
	out  ExportPage
	size int
}

func (x *exporter) full() bool { return x.size >= exportBytes }

// run reads from a place on, until the part is full.
func (x *exporter) run(from ExportCursor) error {
	ok := x.rows.SeekGE(from.Row)
	if ok && from.Peer == 0 && bytes.Equal(x.rows.Key(), from.Row) {
		ok = x.rows.Next()
	}
	for n := 0; ok; n++ {
		if x.full() || n == exportRows {
			return nil
		}
		x.out.Next = ExportCursor{Row: bytes.Clone(x.rows.Key())}
		l, page, list := codec.ParseListKey(x.out.Next.Row)
		var err error
		switch {
		case list && len(page) == 0 && !x.q.Counters && l.Dir == graph.Out && (x.q.Edges == 0 || x.q.Edges == l.Type):
			err = x.list(l, from.Peer)
		case x.q.Counters && codec.IsCounterKey(x.out.Next.Row):
			err = x.counters(x.out.Next.Row)
		}
		if err != nil || x.out.Next.Peer != 0 { // the next part goes on within the list
			return err
		}
		from.Peer = 0
		if x.rows.strayed || list && len(page) > 0 {
			x.rows.strayed = false
			ok = x.rows.SeekGE(codec.ListSpan(l).Upper)
		} else {
			ok = x.rows.Next()
		}
	}
	x.out.Done = true
	return x.rows.Error()
}

// list reads the edges of a list that follow a peer (0: all of them).
func (x *exporter) list(l graph.ListKey, after uint64) error {
	def, ok := x.of.schema.EdgeTypeByID(l.Type)
	if !ok {
		return kv.Corruptionf("list %v of an unknown edge type", l)
	}
	value, err := x.rows.Value()
	if err != nil {
		return fmt.Errorf("list %v: %w", l, err)
	}
	head, err := edgelist.DecodePage(bytes.Clone(value))
	if err != nil {
		return fmt.Errorf("list %v: %w", l, err)
	}
	list, err := edgelist.Open(&codec.UncachedSource{Key: l, Rows: x.rows, Head: head})
	if err != nil {
		return fmt.Errorf("list %v: %w", l, err)
	}
	query := edgelist.Query{Order: edgelist.ByID}
	if after > 0 {
		query.From = &edgelist.Key{ID: after}
	}
	it := list.Iter(query)
	for it.Next() {
		e := it.Edge()
		if def.Symmetric && e.Peer < l.Vertex.ID {
			continue // the fact lies at the other end
		}
		x.out.Edges = append(x.out.Edges, ExportedEdge{Type: l.Type, Src: l.Vertex.ID, Dst: e.Peer, Time: e.Time, Props: bytes.Clone(e.Props)})
		if x.size += 32 + len(e.Props); x.full() {
			x.out.Next.Peer = e.Peer
			return nil
		}
	}
	if err := it.Err(); err != nil {
		return fmt.Errorf("list %v: %w", l, err)
	}
	return nil
}

// counters reads the counters of a row as they are at the log time of the state.
func (x *exporter) counters(key []byte) error {
	value, err := x.rows.Value()
	if err != nil {
		return fmt.Errorf("counters %x: %w", key, err)
	}
	row, err := counter.ParseRow(value)
	if err != nil {
		return fmt.Errorf("counters %x: %w", key, err)
	}
	ref := graph.CounterRef{}
	if kind := binary.BigEndian.Uint16(key[2:]); kind == codec.TypeFreeKey {
		ref.Key = string(key[4:])
	} else {
		ref.Vertex = graph.Vertex{Type: graph.VertexType(kind), ID: binary.BigEndian.Uint64(key[4:])}
	}
	for field := range uint16(row.Fields()) {
		c := row.Get(field, x.of.now)
		if !c.Exists {
			continue
		}
		if ref.Key == "" {
			ref.Metric = graph.Metric(field + 1)
		}
		x.out.Counters = append(x.out.Counters, graph.CounterValue{Counter: ref, Value: c.Value, Exists: true, ExpireAt: c.ExpireAt})
		x.size += 64 + len(ref.Key)
	}
	return nil
}
