package rediscache

import (
	"encoding/binary"
	"fmt"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
)

// corruptf returns the error for a Redis value that cannot be decoded.
func corruptf(format string, args ...any) error {
	return fmt.Errorf("rediscache: corrupt value: "+format, args...)
}

// These constants are the sizes and flags of the Redis value formats described in the package comment.
const (
	slotHeaderSize    = 16
	numberSize        = 8
	windowHeader      = numberSize + 1
	partialHeaderSize = 24 // size of Window.Total and Window.Floor; omitted for complete lists
	edgeSize          = 16
	flagProps         = 1
	flagPartial       = 2
	maxWindowSize     = windowHeader + partialHeaderSize + edgeSize*4*cache.WindowEdges
)

// slotHeader is the per-slot metadata in Redis. nonce is the ID in the keys of the slot's valid
// entries. applied is the change log position through which those entries are up to date.
type slotHeader struct {
	nonce   nonce
	applied graph.Position
}

func (h slotHeader) encode() string {
	var b [slotHeaderSize]byte
	binary.BigEndian.PutUint64(b[:], uint64(h.nonce))
	binary.BigEndian.PutUint64(b[8:], uint64(h.applied))
	return string(b[:])
}

func decodeHeader(b []byte) (slotHeader, error) {
	if len(b) != slotHeaderSize {
		return slotHeader{}, corruptf("slot header has invalid length %d", len(b))
	}
	h := slotHeader{nonce(binary.BigEndian.Uint64(b)), graph.Position(binary.BigEndian.Uint64(b[8:]))}
	if h.applied > cache.MaxPosition || h.nonce>>nonceBits != 0 {
		return slotHeader{}, corruptf("slot header position %d or nonce %x is out of range", h.applied, uint64(h.nonce))
	}
	return h, nil
}

func encodeNumber(n uint64) string { return string(binary.BigEndian.AppendUint64(nil, n)) }

const signBit = 1 << 63

func appendEdge(b []byte, e cache.Edge) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(e.Time)^signBit)
	return binary.BigEndian.AppendUint64(b, e.Neighbor)
}

func decodeEdge(b []byte) cache.Edge {
	return cache.Edge{Time: int64(binary.BigEndian.Uint64(b) ^ signBit), Neighbor: binary.BigEndian.Uint64(b[8:])}
}

// encodeEntry returns the Redis value for e.
func encodeEntry(e *cache.Entry) string {
	b := make([]byte, 0, windowHeader+cache.ChunkBytes)
	b = binary.BigEndian.AppendUint64(b, uint64(e.At.Position))
	switch {
	case e.Row != nil:
		b = append(b, e.Row.Bytes...)
	case e.Window != nil:
		b = append(b, 0)
		if e.Window.HasProps {
			b[numberSize] = flagProps
		}
		if !e.Window.Complete() {
			b[numberSize] |= flagPartial
			b = binary.BigEndian.AppendUint64(b, e.Window.Total)
			b = appendEdge(b, e.Window.Floor)
		}
		for _, edge := range e.Window.Edges {
			b = appendEdge(b, edge)
		}
	default:
		b = append(b, e.Chunk.Bits...)
	}
	return string(b)
}

// entryDecoder decodes a batch of entries with few allocations.
type entryDecoder struct {
	rows   []cache.Row
	chunks []cache.Chunk
}

// allocFrom removes one element from slab and returns it. An empty slab is refilled with n
// elements.
func allocFrom[T any](slab *[]T, n int) *T {
	if len(*slab) == 0 {
		*slab = make([]T, max(n, 1))
	}
	one := &(*slab)[0]
	*slab = (*slab)[1:]
	return one
}

// decodeEntry decodes a Redis value. The entry gets the change log position stored in the value,
// which may be lower than the position in the slot header.
func decodeEntry(k cache.Kind, b []byte) (cache.Entry, error) {
	return new(entryDecoder).decode(k, b, 1)
}

// decode is like decodeEntry, but preallocates for n entries. Returned rows and chunks alias b.
func (s *entryDecoder) decode(k cache.Kind, b []byte, n int) (e cache.Entry, err error) {
	if len(b) < numberSize {
		return e, corruptf("entry has invalid length %d", len(b))
	}
	e.At.Position = graph.Position(binary.BigEndian.Uint64(b))
	if e.At.Position > cache.MaxPosition {
		return e, corruptf("entry's change log position %d is out of range", e.At.Position)
	}
	switch k {
	case cache.KindRow:
		row := allocFrom(&s.rows, n)
		row.Bytes = b[numberSize:]
		if !row.Valid() {
			return e, corruptf("cached vertex counters %x are malformed", row.Bytes)
		}
		e.Row = row
	case cache.KindWindow:
		e.Window, err = decodeWindow(b)
	case cache.KindChunk:
		if len(b) != numberSize+cache.ChunkBytes {
			return e, corruptf("cached membership bitmap has invalid length %d", len(b))
		}
		e.Chunk = allocFrom(&s.chunks, n)
		e.Chunk.Bits = b[numberSize:]
	default:
		err = corruptf("unknown entry kind %d", k)
	}
	return e, err
}

func decodeWindow(b []byte) (*cache.Window, error) {
	if len(b) < windowHeader || len(b) > maxWindowSize {
		return nil, corruptf("cached edge list has invalid length %d", len(b))
	}
	flags, size := b[numberSize], len(b)
	partial := flags&flagPartial != 0
	truncated := partial && size < windowHeader+partialHeaderSize
	if flags > flagProps|flagPartial || truncated {
		return nil, corruptf("cached edge list has invalid length %d or flags %#x", size, flags)
	}
	w := &cache.Window{HasProps: flags&flagProps != 0}
	b = b[windowHeader:]
	if partial {
		w.Total, w.Floor = binary.BigEndian.Uint64(b), decodeEdge(b[numberSize:])
		b = b[partialHeaderSize:]
	}
	if len(b)%edgeSize != 0 {
		return nil, corruptf("cached edge list has invalid length %d or flags %#x", size, flags)
	}
	w.Edges = make([]cache.Edge, len(b)/edgeSize)
	for i := range w.Edges {
		w.Edges[i] = decodeEdge(b[edgeSize*i:])
		if i > 0 && w.Edges[i-1].Compare(w.Edges[i]) >= 0 {
			return nil, corruptf("edge %d of a cached edge list is out of order", i)
		}
	}
	n := uint64(len(w.Edges))
	if !partial {
		w.Total = n
		return w, nil
	}
	if n >= w.Total || w.Total > cache.MaxPosition {
		return nil, corruptf("partially cached list with %d cached edges has invalid total edge count %d", n, w.Total)
	}
	if n > 0 && w.Edges[0].Compare(w.Floor) < 0 {
		return nil, corruptf("partially cached list has an edge older than the start of its cached range")
	}
	return w, nil
}

// Operation codes and encodings must match scripts/push.lua.

const (
	opAdd    = 1
	opDelete = 2
	opUpdate = 3

	rowSet = 0
	rowInc = 1
	rowDec = 2
)

func appendWindowOp(b []byte, c *graph.Change) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(c.Position))
	kind, old := byte(opAdd), cache.Edge{}
	switch c.Kind {
	case graph.EdgeDeleted:
		kind = opDelete
	case graph.EdgeUpdated:
		kind, old = opUpdate, cache.Edge{Time: c.OldTime, Neighbor: c.Edge.Neighbor}
	}
	b = append(b, kind, byte(min(len(c.Edge.Props), 1)))
	return appendEdge(appendEdge(b, cache.Edge{Time: c.Edge.Time, Neighbor: c.Edge.Neighbor}), old)
}

func appendRowOp(b []byte, c *graph.Change) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(c.Position))
	mode, field, value := byte(rowSet), cache.MetricField(c.Counter.Metric), cache.FieldOf(c.Value)
	switch {
	case c.Kind == graph.EdgeAdded:
		mode, field = rowInc, cache.CountField(c.List)
	case c.Kind == graph.EdgeDeleted:
		mode, field = rowDec, cache.CountField(c.List)
	case c.Deleted:
		value = cache.Absent
	case c.ExpireAt != 0:
		value = cache.Unknown
	}
	b = append(b, mode)
	b = binary.BigEndian.AppendUint16(b, uint16(field))
	return binary.BigEndian.AppendUint64(b, uint64(value))
}

func appendChunkOp(b []byte, c *graph.Change) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(c.Position))
	b = binary.BigEndian.AppendUint16(b, uint16(c.Edge.Neighbor%cache.ChunkNeighbors))
	if c.Kind == graph.EdgeAdded {
		return append(b, 1)
	}
	return append(b, 0)
}
