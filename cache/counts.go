package cache

import (
	"math"
	"math/bits"

	"github.com/lianadb/liana/graph"
)

// Counts holds the packed counts of a vertex: its edge counts and metrics in one string, which the design
// calls SDS. It stays encoded because most reads need a single field. Each field is a length byte followed
// by a big-endian value. Fields past the end are Unknown, because the entry may predate the schema that added them.
type Counts struct {
	Bytes []byte
}

// In an encoded Counts entry, these values replace the length byte of a field that is Absent or Unknown.
const (
	sizeAbsent  = 9
	sizeUnknown = 10
)

// NewCounts encodes fields as a Counts entry.
func NewCounts(fields ...Field) *Counts {
	r := &Counts{make([]byte, 0, 2*len(fields))}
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

// valueSize returns the number of bytes that follow a length byte.
func valueSize(size byte) int {
	if size > 8 {
		return 0
	}
	return int(size)
}

// Valid reports whether the counts entry is well formed.
func (r *Counts) Valid() bool {
	at := 0
	for at < len(r.Bytes) && r.Bytes[at] <= sizeUnknown {
		at += 1 + valueSize(r.Bytes[at])
	}
	return at == len(r.Bytes)
}

// Fields returns all fields of the counts entry.
func (r *Counts) Fields() (fields []Field) {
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

// Field is a counter value in a Counts entry. The two lowest int64 values are reserved for Unknown and
// Absent, so a counter with either value is not cached.
type Field int64

// Reserved Field values.
const (
	Unknown Field = math.MinInt64     // not cached, for example because the counter expires
	Absent  Field = math.MinInt64 + 1 // the counter does not exist
)

// FieldOf returns value as a Field, or Unknown if it is reserved.
func FieldOf(value int64) Field {
	if Field(value) <= Absent {
		return Unknown
	}
	return Field(value)
}

// MetricField returns the index of a metric in a Counts entry. Indexes are stable because the schema never
// reuses IDs.
func MetricField(metric graph.Metric) int { return 3 * int(metric) }

// CountField returns the index of a list's edge count in a Counts entry.
func CountField(l graph.ListKey) int {
	if l.Dir == graph.In {
		return 3*int(l.Type) + 2
	}
	return 3*int(l.Type) + 1
}

// field returns field i, or Unknown if the counts entry is too short.
func (r *Counts) field(i int) Field {
	for at := 0; at < len(r.Bytes); at += 1 + valueSize(r.Bytes[at]) {
		if i == 0 {
			return fieldAt(r.Bytes[at:])
		}
		i--
	}
	return Unknown
}
