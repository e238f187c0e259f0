package view

import (
	"bytes"
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// A StoredStringID is a dictionary row that ScanStringIDs has found.
type StoredStringID struct {
	Vertex graph.Vertex
	Row    codec.StringIDRow
	// HasData is true if the vertex has an edge list, a metric or a job, or is hidden.
	HasData bool
}

// ScanStringIDs calls fn with the dictionary rows in the snapshot, starting at the key from. It returns the key at
// which to continue, or nil at the end. It makes at most limit steps, each of which passes one vertex or all
// vertices of a slot that have a type with integer IDs.
func (v *View) ScanStringIDs(from []byte, limit int, fn func(StoredStringID)) (next []byte, err error) {
	it, err := v.Snapshot.NewIter(codec.DataSpan(v.Descriptor))
	if err != nil {
		return nil, err
	}
	defer it.Close()

	for ok := it.SeekGE(from); ok; limit-- {
		if limit == 0 {
			return bytes.Clone(it.Key()), nil
		}

		slot := binary.BigEndian.Uint16(it.Key())
		switch t := graph.VertexType(binary.BigEndian.Uint16(it.Key()[2:])); {
		case t > graph.MaxTypeID:
			ok = it.SeekGE(binary.BigEndian.AppendUint16(nil, slot+1))
		case !v.Schema.StringIDs(t):
			ok = it.SeekGE(codec.VertexTypeSpan(graph.Slot(slot), t).Upper)
		default:
			if ok, err = v.scanVertex(it, fn); err != nil {
				return nil, err
			}
		}
	}
	return nil, it.Error()
}

// scanVertex calls fn with the dictionary row of the vertex at whose first row the iterator is. It advances the
// iterator to the next vertex, and reports whether it is still valid.
func (v *View) scanVertex(it kv.Iterator, fn func(StoredStringID)) (ok bool, _ error) {
	x, _ := codec.VertexOfKey(it.Key())
	key := codec.StringIDKey(x)

	// The dictionary row is the last one of its vertex.
	hasRows := bytes.Compare(it.Key(), key) < 0
	if hasRows && !it.SeekGE(key) {
		return false, nil
	}
	if !bytes.Equal(it.Key(), key) {
		return hasRows || it.Next(), nil
	}

	row, err := it.Value()
	if err != nil {
		return false, err
	}
	mark, err := v.Mark(x)
	if err != nil {
		return false, err
	}

	fn(StoredStringID{Vertex: x, Row: codec.StringIDRow(row), HasData: hasRows || mark != codec.Mark{}})
	return it.Next(), nil
}
