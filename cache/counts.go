package cache

import (
	"encoding/binary"
	"math"
	"math/bits"
	"unsafe"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// Counts holds the packed counts of a vertex in one string, which the design calls SDS: its metrics, the lengths of
// its lists and the counts of their labels. Integers are big-endian.
//
//	counts = repeated field | repeated label
//	field  = size [1] | value [size]
//	label  = labelTag [1] | index of the list's field [2] | length [1] | text | count, as a field
//
// Fields past the last one are Unknown, because the entry may predate the schema that added them. A list whose length
// is known has only the listed labels, unless the last of them is MoreLabels.
type Counts []byte

// These values replace the size of a field.
const (
	sizeAbsent  = 9
	sizeUnknown = 10
	labelTag    = 11
)

// labelHeaderBytes is the size of a label up to its text.
const labelHeaderBytes = 4

// MoreLabels stands for the labels that a Counts entry omits, because their list has more than graph.MaxFillLabels.
// No edge can have this label.
const MoreLabels = ""

// A LabelCount is the number of edges that have a label in one list.
type LabelCount struct {
	Field int // see CountField
	edgelist.LabelCount
}

// NewCounts encodes a Counts entry.
func NewCounts(fields []Field, labels []LabelCount) Counts {
	b := make([]byte, 0, 2*len(fields))
	for _, f := range fields {
		b = f.Append(b)
	}

	for _, l := range labels {
		b = binary.BigEndian.AppendUint16(append(b, labelTag), uint16(l.Field))
		b = append(append(b, byte(len(l.Label))), l.Label...)
		b = Field(l.Count).Append(b)
	}
	return b
}

// Append appends the encoding of f in a Counts entry.
func (f Field) Append(b []byte) []byte {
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

func (c Counts) valid() bool {
	at := c.skipFields(math.MaxInt)
	for at+labelHeaderBytes < len(c) && c[at] == labelTag {
		at += labelHeaderBytes + int(c[at+labelHeaderBytes-1])
		if at >= len(c) || c[at] >= sizeAbsent {
			return false
		}
		at += 1 + int(c[at])
	}
	return at == len(c)
}

// hasFieldAt reports whether the item that starts at an offset is a field.
func (c Counts) hasFieldAt(at int) bool { return at < len(c) && c[at] < labelTag }

// skipFields returns the offset of field n, or the end of the fields if there are fewer.
func (c Counts) skipFields(n int) (at int) {
	for ; n > 0 && c.hasFieldAt(at); n-- {
		at += 1 + valueSize(c[at])
	}
	return at
}

// Fields returns all fields.
func (c Counts) Fields() (fields []Field) {
	for at := 0; c.hasFieldAt(at); at += 1 + valueSize(c[at]) {
		fields = append(fields, fieldAt(c[at:]))
	}
	return fields
}

// Labels iterates over the labels of all lists. Their texts share the memory of c.
func (c Counts) Labels(yield func(LabelCount) bool) {
	for rest := c[c.skipFields(math.MaxInt):]; len(rest) > 0; {
		l := LabelCount{Field: int(binary.BigEndian.Uint16(rest[1:]))}
		l.Label = unsafe.String(&rest[labelHeaderBytes], rest[labelHeaderBytes-1]) // Entries are never modified.
		rest = rest[labelHeaderBytes+len(l.Label):]
		l.Count = uint64(fieldAt(rest))
		rest = rest[1+rest[0]:]

		if !yield(l) {
			return
		}
	}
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
	Unknown Field = math.MinInt64     // not cached, for example because the metric is newer than the entry
	Absent  Field = math.MinInt64 + 1 // the counter does not exist
)

// FieldOfMetric returns the cached form of a metric. A metric that was stored with an expiry is not cached, because the
// change log does not record the moment at which it expires.
func FieldOfMetric(value int64, exists bool, expireAt int64) Field {
	switch {
	case !exists:
		return Absent
	case expireAt != 0:
		return Unknown
	}
	return FieldOf(value)
}

// FieldOf returns value as a Field, or Unknown if it is reserved.
func FieldOf(value int64) Field {
	if Field(value) <= Absent {
		return Unknown
	}
	return Field(value)
}

// MaxFields limits the fields of a Counts entry. Metrics and lists with a higher index are not cached.
const MaxFields = 3 * 256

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
func (c Counts) field(i int) Field {
	at := c.skipFields(i)
	if !c.hasFieldAt(at) {
		return Unknown
	}
	return fieldAt(c[at:])
}

// Lookup sets the result of a graph.LookupCounter, LookupCount or LookupTopLabels, and appends its encoded labels to
// *labels. It returns false if the entry lacks the value, for example because the metric is newer than the entry.
func (c Counts) Lookup(q *graph.Lookup, result *graph.LookupResult, labels *[]byte) (known bool) {
	*result = graph.LookupResult{}
	switch q.Kind {
	case graph.LookupCounter:
		result.Value, result.Found, known = c.metric(q.Metric)
	case graph.LookupCount:
		result.Value, known = c.count(CountField(q.List), q.Key)
	default:
		known = c.topLabels(CountField(q.List), int(q.Limit), result, labels)
	}
	return known
}

// metric returns the result of a graph.LookupCounter.
func (c Counts) metric(m graph.Metric) (value int64, found, known bool) {
	f := c.field(MetricField(m))
	if f == Absent || f == Unknown {
		return 0, false, f == Absent
	}
	return int64(f), true, true
}

// count returns the length of the list with the given field. If label is not empty, it counts only the edges that
// have that label.
func (c Counts) count(field int, label string) (n int64, known bool) {
	length := c.field(field)
	if length < 0 {
		return 0, false
	}
	if label == "" {
		return int64(length), true
	}

	for l := range c.Labels {
		if l.Field == field && (l.Label == label || l.Label == MoreLabels) {
			return int64(l.Count), l.Label == label
		}
	}
	return 0, true
}

// topLabels sets the result of a graph.LookupTopLabels. It appends the encoded labels to *buf, so that the rows of a
// column share an allocation.
func (c Counts) topLabels(field, limit int, result *graph.LookupResult, buf *[]byte) (known bool) {
	if result.Value, known = c.count(field, ""); !known {
		return false
	}

	counts := make([]edgelist.LabelCount, 0, graph.MaxFillLabels)
	for l := range c.Labels {
		if l.Field != field {
			continue
		}
		if l.Label == MoreLabels {
			return false
		}
		counts = append(counts, l.LabelCount)
	}

	top, other := edgelist.RankLabels(counts, limit)
	*buf = result.SetTopLabels(*buf, top, other)
	return true
}
