package layout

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
	slotHeaderSize     = 16
	NumberSize         = 8
	NewestEdgesHeader  = NumberSize + 1
	partialHeaderSize  = 24 // size of NewestEdges.Total and NewestEdges.Cutoff; omitted for complete lists
	EdgeSize           = 16
	flagProps          = 1
	flagPartial        = 2
	maxNewestEdgesSize = NewestEdgesHeader + partialHeaderSize + EdgeSize*4*cache.MaxNewestEdges
)

// SlotHeader is the per-slot metadata in Redis. Nonce is the ID in the keys of the slot's valid
// entries. Applied is the change log position through which those entries are up to date.
type SlotHeader struct {
	Nonce   Nonce
	Applied graph.Position
}

// Encode returns the Redis value for h.
func (h SlotHeader) Encode() string {
	var b [slotHeaderSize]byte
	binary.BigEndian.PutUint64(b[:], uint64(h.Nonce))
	binary.BigEndian.PutUint64(b[8:], uint64(h.Applied))
	return string(b[:])
}

// DecodeHeader is the inverse of SlotHeader.Encode.
func DecodeHeader(b []byte) (SlotHeader, error) {
	if len(b) != slotHeaderSize {
		return SlotHeader{}, corruptf("slot header has invalid length %d", len(b))
	}
	h := SlotHeader{Nonce: Nonce(binary.BigEndian.Uint64(b)), Applied: graph.Position(binary.BigEndian.Uint64(b[8:]))}
	if h.Applied > cache.MaxPosition || h.Nonce>>NonceBits != 0 {
		return SlotHeader{}, corruptf("slot header position %d or nonce %x is out of range", h.Applied, uint64(h.Nonce))
	}
	return h, nil
}

// EncodeNumber encodes a nonce or a position for a script.
func EncodeNumber(n uint64) string { return string(binary.BigEndian.AppendUint64(nil, n)) }

const signBit = 1 << 63

// AppendEdge appends an encoding of e that sorts by time and then by neighbor.
func AppendEdge(b []byte, e cache.Edge) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(e.Time)^signBit)
	return binary.BigEndian.AppendUint64(b, e.Neighbor)
}

// DecodeEdge is the inverse of AppendEdge. b must have at least EdgeSize bytes.
func DecodeEdge(b []byte) cache.Edge {
	return cache.Edge{Time: int64(binary.BigEndian.Uint64(b) ^ signBit), Neighbor: binary.BigEndian.Uint64(b[8:])}
}

// EncodeEntry returns the Redis value for e.
func EncodeEntry(e *cache.Entry) string {
	b := make([]byte, 0, NewestEdgesHeader+cache.BitmapBytes)
	b = binary.BigEndian.AppendUint64(b, uint64(e.At))

	switch {
	case e.Counts != nil:
		b = append(b, e.Counts.Bytes...)

	case e.NewestEdges != nil:
		b = append(b, 0)
		if e.NewestEdges.HasProps {
			b[NumberSize] = flagProps
		}
		if !e.NewestEdges.Complete() {
			b[NumberSize] |= flagPartial
			b = binary.BigEndian.AppendUint64(b, e.NewestEdges.Total)
			b = AppendEdge(b, e.NewestEdges.Cutoff)
		}
		for _, edge := range e.NewestEdges.Edges {
			b = AppendEdge(b, edge)
		}

	default:
		b = append(b, e.Bitmap.Bits...)
	}

	return string(b)
}

// EntryDecoder decodes a batch of entries with few allocations.
type EntryDecoder struct {
	counts  []cache.Counts
	bitmaps []cache.Bitmap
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

// DecodeEntry decodes a Redis value. The entry gets the change log position stored in the value,
// which may be lower than the position in the slot header.
func DecodeEntry(k cache.Kind, b []byte) (cache.Entry, error) {
	return new(EntryDecoder).Decode(k, b, 1)
}

// Decode is like DecodeEntry, but preallocates for n entries. Returned counts entries and bitmaps alias b.
func (s *EntryDecoder) Decode(k cache.Kind, b []byte, n int) (e cache.Entry, err error) {
	if len(b) < NumberSize {
		return e, corruptf("entry has invalid length %d", len(b))
	}

	e.At = graph.Position(binary.BigEndian.Uint64(b))
	if e.At > cache.MaxPosition {
		return e, corruptf("entry's change log position %d is out of range", e.At)
	}

	switch k {
	case cache.KindCounts:
		counts := allocFrom(&s.counts, n)
		counts.Bytes = b[NumberSize:]
		if !counts.Valid() {
			return e, corruptf("cached vertex counters %x are malformed", counts.Bytes)
		}
		e.Counts = counts

	case cache.KindNewestEdges:
		e.NewestEdges, err = decodeNewestEdges(b)

	case cache.KindBitmap:
		if len(b) != NumberSize+cache.BitmapBytes {
			return e, corruptf("cached membership bitmap has invalid length %d", len(b))
		}
		e.Bitmap = allocFrom(&s.bitmaps, n)
		e.Bitmap.Bits = b[NumberSize:]

	default:
		err = corruptf("unknown entry kind %d", k)
	}

	return e, err
}

func decodeNewestEdges(b []byte) (*cache.NewestEdges, error) {
	if len(b) < NewestEdgesHeader || len(b) > maxNewestEdgesSize {
		return nil, corruptf("cached edge list has invalid length %d", len(b))
	}

	flags := b[NumberSize]
	size := len(b)
	partial := flags&flagPartial != 0
	truncated := partial && size < NewestEdgesHeader+partialHeaderSize
	if flags > flagProps|flagPartial || truncated {
		return nil, corruptf("cached edge list has invalid length %d or flags %#x", size, flags)
	}

	w := &cache.NewestEdges{HasProps: flags&flagProps != 0}
	b = b[NewestEdgesHeader:]
	if partial {
		w.Total, w.Cutoff = binary.BigEndian.Uint64(b), DecodeEdge(b[NumberSize:])
		b = b[partialHeaderSize:]
	}

	if len(b)%EdgeSize != 0 {
		return nil, corruptf("cached edge list has invalid length %d or flags %#x", size, flags)
	}
	w.Edges = make([]cache.Edge, len(b)/EdgeSize)
	for i := range w.Edges {
		w.Edges[i] = DecodeEdge(b[EdgeSize*i:])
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
	if n > 0 && w.Edges[0].Compare(w.Cutoff) < 0 {
		return nil, corruptf("partially cached list has an edge older than the start of its cached range")
	}

	return w, nil
}
