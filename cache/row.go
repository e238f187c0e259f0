package cache

import (
	"math"
	"math/bits"
)

// Row holds the counts and metrics of a vertex as tiers keep them, since of all that a row has
// one field is mostly asked for: of each field how many bytes its value has, then these,
// big-endian. Most values are small. A field past the row's end is unknown: the row is older
// than the schema that gave the field.
type Row struct {
	Bytes []byte
}

// What stands in place of a size where a field has no value.
const (
	sizeAbsent  = 9
	sizeUnknown = 10
)

// NewRow returns a row of fields.
func NewRow(fields ...Field) *Row {
	r := &Row{make([]byte, 0, 2*len(fields))}
	for _, f := range fields {
		r.Bytes = appendField(r.Bytes, f)
	}
	return r
}

func appendField(b []byte, f Field) []byte {
	switch f {
	case Absent:
		return append(b, sizeAbsent)
	case Unknown:
		return append(b, sizeUnknown)
	}
	size := (bits.Len64(uint64(f)) + 7) / 8
	b = append(b, byte(size))
	for i := size - 1; i >= 0; i-- {
		b = append(b, byte(f>>(8*i)))
	}
	return b
}

// valueSize is how many bytes follow a size.
func valueSize(size byte) int {
	if size > 8 {
		return 0
	}
	return int(size)
}

// Valid reports whether a row that was read consists of fields.
func (r *Row) Valid() bool {
	at := 0
	for at < len(r.Bytes) && r.Bytes[at] <= sizeUnknown {
		at += 1 + valueSize(r.Bytes[at])
	}
	return at == len(r.Bytes)
}

// Fields returns all fields of the row.
func (r *Row) Fields() (fields []Field) {
	for at := 0; at < len(r.Bytes); at += 1 + valueSize(r.Bytes[at]) {
		fields = append(fields, fieldAt(r.Bytes[at:]))
	}
	return fields
}

func fieldAt(b []byte) Field {
	switch b[0] {
	case sizeAbsent:
		return Absent
	case sizeUnknown:
		return Unknown
	}
	n := uint64(0)
	for _, digit := range b[1 : 1+b[0]] {
		n = n<<8 | uint64(digit)
	}
	return Field(n)
}

// Field is the value of a counter. The two lowest values have meanings of their
// own; a counter that stands at one of them is Unknown to caches.
type Field int64

// The fields that are no values.
const (
	Unknown Field = math.MinInt64     // ask storage, e.g. because it expires
	Absent  Field = math.MinInt64 + 1 // the counter does not exist, and reads as 0
)

// FieldOf is the field of a counter that has a value.
func FieldOf(value int64) Field {
	if Field(value) <= Absent {
		return Unknown
	}
	return Field(value)
}

// MetricField is the place of a metric in its vertex's row, CountField that of
// the length of a list. Numbers of the schema are never used twice, so neither
// are places.
func MetricField(metric uint16) int { return 3 * int(metric) }

// CountField is described at MetricField.
func CountField(l List) int {
	if l.In {
		return 3*int(l.Edge) + 2
	}
	return 3*int(l.Edge) + 1
}

// field returns a field of the row, Unknown past its end.
func (r *Row) field(i int) Field {
	for at := 0; at < len(r.Bytes); at += 1 + valueSize(r.Bytes[at]) {
		if i == 0 {
			return fieldAt(r.Bytes[at:])
		}
		i--
	}
	return Unknown
}

// ChunkPeers is the number of peers that a chunk covers, ChunkBytes its size, and
// MinChunkEdges how many edges it must hold to be worth its memory. A chunk is small
// enough to be read whole for one of its bits.
const (
	ChunkPeers    = 2048
	ChunkBytes    = ChunkPeers / 8
	MinChunkEdges = 20
)

// Chunk tells for ChunkPeers adjacent peers which of them are in a list: bit i
// from the highest of the first byte on is peer Key.Chunk*ChunkPeers + i.
type Chunk struct {
	Bits []byte // ChunkBytes of them
}

func (c *Chunk) has(peer uint64) bool {
	i := peer % ChunkPeers
	return c.Bits[i/8]&(0x80>>(i%8)) != 0
}

// Set adds a peer to a chunk that is being built.
func (c *Chunk) Set(peer uint64) {
	i := peer % ChunkPeers
	c.Bits[i/8] |= 0x80 >> (i % 8)
}
