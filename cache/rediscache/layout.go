package rediscache

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/lianadb/liana/cache"
)

// ErrCorrupt marks bytes in Redis that no version of this package wrote.
var ErrCorrupt = errors.New("rediscache: corrupt")

func corruptf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrCorrupt, fmt.Errorf(format, args...))
}

// Sizes of the layouts, see the package comment.
const (
	slotHeaderSize    = 16
	numberSize        = 8
	windowHeader      = numberSize + 1
	partialHeaderSize = 24 // total and floor of a window that is not complete
	edgeSize          = 16
	flagProps         = 1
	flagPartial       = 2
	windowOpSize      = 42
	rowOpSize         = 19
	chunkOpSize       = 11
	maxWindowSize     = windowHeader + partialHeaderSize + edgeSize*4*cache.WindowEdges
)

// slotHeader is p of a slot.
type slotHeader struct {
	gen     generation
	applied uint64
}

func (h slotHeader) encode() string {
	var b [slotHeaderSize]byte
	binary.BigEndian.PutUint64(b[:], uint64(h.gen))
	binary.BigEndian.PutUint64(b[8:], h.applied)
	return string(b[:])
}

func decodeHeader(b []byte) (slotHeader, error) {
	if len(b) != slotHeaderSize {
		return slotHeader{}, corruptf("p of %d bytes", len(b))
	}
	h := slotHeader{generation(binary.BigEndian.Uint64(b)), binary.BigEndian.Uint64(b[8:])}
	if h.applied > cache.MaxNumber || h.gen>>genBits != 0 {
		return slotHeader{}, corruptf("p at %d of gen %x", h.applied, uint64(h.gen))
	}
	return h, nil
}

func encodeNumber(n uint64) string { return string(binary.BigEndian.AppendUint64(nil, n)) }

const signBit = 1 << 63

func appendEdge(b []byte, e cache.Edge) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(e.Time)^signBit)
	return binary.BigEndian.AppendUint64(b, e.Peer)
}

func decodeEdge(b []byte) cache.Edge {
	return cache.Edge{Time: int64(binary.BigEndian.Uint64(b) ^ signBit), Peer: binary.BigEndian.Uint64(b[8:])}
}

// encodeEntry returns an entry as it lies in Redis, with its own number.
func encodeEntry(e *cache.Entry) string {
	b := make([]byte, 0, windowHeader+cache.ChunkBytes)
	b = binary.BigEndian.AppendUint64(b, e.At.Number)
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

// entryDecoder is memory for many small entries that are decoded together.
type entryDecoder struct {
	rows   []cache.Row
	chunks []cache.Chunk
}

// allocFrom returns room for one more of what comes n times at most.
func allocFrom[T any](slab *[]T, n int) *T {
	if len(*slab) == 0 {
		*slab = make([]T, max(n, 1))
	}
	one := &(*slab)[0]
	*slab = (*slab)[1:]
	return one
}

// decodeEntry reads an entry of a kind. Its position is still its own.
func decodeEntry(k cache.Kind, b []byte) (cache.Entry, error) {
	return new(entryDecoder).decode(k, b, 1)
}

// decode is decodeEntry for one of up to n entries. Rows and chunks go on using b.
func (s *entryDecoder) decode(k cache.Kind, b []byte, n int) (e cache.Entry, err error) {
	if len(b) < numberSize {
		return e, corruptf("entry of %d bytes", len(b))
	}
	e.At.Number = binary.BigEndian.Uint64(b)
	if e.At.Number > cache.MaxNumber {
		return e, corruptf("entry at %d", e.At.Number)
	}
	switch k {
	case cache.KindRow:
		row := allocFrom(&s.rows, n)
		if row.Bytes = b[numberSize:]; !row.Valid() {
			return e, corruptf("row of %x", row.Bytes)
		}
		e.Row = row
	case cache.KindWindow:
		e.Window, err = decodeWindow(b)
	case cache.KindChunk:
		if len(b) != numberSize+cache.ChunkBytes {
			return e, corruptf("chunk of %d bytes", len(b))
		}
		e.Chunk = allocFrom(&s.chunks, n)
		e.Chunk.Bits = b[numberSize:]
	default:
		err = corruptf("entry of kind %d", k)
	}
	return e, err
}

func decodeWindow(b []byte) (*cache.Window, error) {
	if len(b) < windowHeader || len(b) > maxWindowSize {
		return nil, corruptf("window of %d bytes", len(b))
	}
	flags, size := b[numberSize], len(b)
	partial := flags&flagPartial != 0
	if flags > flagProps|flagPartial || partial && size < windowHeader+partialHeaderSize {
		return nil, corruptf("window of %d bytes with flags %#x", size, flags)
	}
	w := &cache.Window{HasProps: flags&flagProps != 0}
	b = b[windowHeader:]
	if partial {
		w.Total, w.Floor = binary.BigEndian.Uint64(b), decodeEdge(b[numberSize:])
		b = b[partialHeaderSize:]
	}
	if len(b)%edgeSize != 0 {
		return nil, corruptf("window of %d bytes with flags %#x", size, flags)
	}
	w.Edges = make([]cache.Edge, len(b)/edgeSize)
	for i := range w.Edges {
		w.Edges[i] = decodeEdge(b[edgeSize*i:])
		if i > 0 && w.Edges[i-1].Compare(w.Edges[i]) >= 0 {
			return nil, corruptf("window with its edge %d out of order", i)
		}
	}
	n := uint64(len(w.Edges))
	if !partial {
		w.Total = n
		return w, nil
	}
	if n >= w.Total || w.Total > cache.MaxNumber {
		return nil, corruptf("part of a window with %d edges of %d", n, w.Total)
	}
	if n > 0 && w.Edges[0].Compare(w.Floor) < 0 {
		return nil, corruptf("window with an edge below its floor")
	}
	return w, nil
}

// Operations of PUSH.

const (
	opAdd    = 1
	opDelete = 2
	opUpdate = 3

	rowSet = 0
	rowInc = 1
	rowDec = 2
)

func appendWindowOp(b []byte, c *cache.Change) []byte {
	b = binary.BigEndian.AppendUint64(b, c.Number)
	kind := byte(opAdd)
	switch c.Kind {
	case cache.EdgeDeleted:
		kind = opDelete
	case cache.EdgeUpdated:
		kind = opUpdate
	}
	b = append(b, kind, 0)
	if c.HasProps {
		b[len(b)-1] = 1
	}
	return appendEdge(appendEdge(b, c.Edge), c.Old)
}

func appendRowOp(b []byte, c *cache.Change) []byte {
	b = binary.BigEndian.AppendUint64(b, c.Number)
	mode, field, value := byte(rowSet), cache.MetricField(c.Metric), c.Value
	switch c.Kind {
	case cache.EdgeAdded:
		mode, field = rowInc, cache.CountField(c.List)
	case cache.EdgeDeleted:
		mode, field = rowDec, cache.CountField(c.List)
	case cache.MetricDeleted:
		value = cache.Absent
	}
	b = append(b, mode)
	b = binary.BigEndian.AppendUint16(b, uint16(field))
	return binary.BigEndian.AppendUint64(b, uint64(value))
}

func appendChunkOp(b []byte, c *cache.Change) []byte {
	b = binary.BigEndian.AppendUint64(b, c.Number)
	b = binary.BigEndian.AppendUint16(b, uint16(c.Edge.Peer%cache.ChunkPeers))
	if c.Kind == cache.EdgeAdded {
		return append(b, 1)
	}
	return append(b, 0)
}
