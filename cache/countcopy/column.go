package countcopy

import (
	"math"
	"slices"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

const (
	// unknown is the first word of a count that has no copy, such as the length of a list with 2^32 edges.
	unknown = math.MaxUint32
	// maxLabels limits the declared labels of a column.
	maxLabels = min(graph.MaxFillLabels, edgelist.MaxRankerLabels)
	// typicalLabelsBytes is the encoded size of a few short labels and their counts.
	typicalLabelsBytes = 40
)

// A column is a lookup, and the place of its result in a record. The result takes these words of 32 bits:
//
//	LookupCount:     length
//	LookupCounter:   high half | low half, of a cache.Field
//	LookupTopLabels: length | edges with other labels | edges with each of the declared labels
type column struct {
	lookup graph.Lookup          // has no IDs
	labels []string              // the declared labels, for LookupTopLabels
	ranker *edgelist.LabelRanker // of labels
	offset int
}

// isCopyable reports whether the results of q fit into a record. The schema must declare what q reads.
func isCopyable(s *graph.Schema, q *graph.Lookup) bool {
	switch q.Kind {
	case graph.LookupCounter:
		_, ok := s.MetricByID(q.List.Vertex.Type, q.Metric)
		return ok && q.Key == ""

	case graph.LookupCount:
		_, ok := s.EdgeTypeByID(q.List.Type)
		return ok && !q.AllVariants

	case graph.LookupTopLabels:
		labels := declaredLabels(s, q)
		return len(labels) > 0 && len(labels) <= maxLabels && !q.AllVariants
	}
	return false
}

// declaredLabels returns the labels that a LookupTopLabels can find, or nil if they are unknown.
func declaredLabels(s *graph.Schema, q *graph.Lookup) []string {
	def, ok := s.EdgeTypeByID(q.List.Type)
	if !ok || q.Kind != graph.LookupTopLabels {
		return nil
	}
	return def.AllowedLabels
}

// width returns the number of words of a result.
func (c *column) width() int {
	if c.lookup.Kind == graph.LookupCount {
		return 1
	}
	return 2 + len(c.labels)
}

// encode stores a result in a record.
func (c *column) encode(record []uint32, r *graph.LookupResult) {
	words := record[c.offset:][:c.width()]
	if c.lookup.Kind == graph.LookupCounter {
		metric := encodeMetric(cache.FieldOfMetric(r.Value, r.Found, r.Time))
		copy(words, metric[:])
		return
	}

	clear(words)
	words[0] = uint32(min(r.Value, unknown))
	if c.lookup.Kind == graph.LookupTopLabels && !c.encodeLabels(words[1:], r) {
		words[0] = unknown
	}
}

func encodeMetric(field cache.Field) [2]uint32 {
	return [2]uint32{uint32(field >> 32), uint32(field)}
}

// encodeLabels returns false if the list has a label that is no longer declared, or if a count is too large.
func (c *column) encodeLabels(words []uint32, r *graph.LookupResult) bool {
	ok := true
	other, err := r.TopLabels(func(label []byte, count uint64) {
		i := slices.IndexFunc(c.labels, func(declared string) bool { return declared == string(label) })
		if i < 0 || count >= unknown {
			ok = false
			return
		}
		words[1+i] = uint32(count)
	})

	words[0] = uint32(other)
	return ok && err == nil && other < unknown
}

// decode is the inverse of encode. It appends encoded labels to *buf, so that the rows of a column share an allocation.
func (c *column) decode(record []uint32, r *graph.LookupResult, buf *[]byte) (known bool) {
	words := record[c.offset:]
	if c.lookup.Kind == graph.LookupCounter {
		field := cache.Field(words[0])<<32 | cache.Field(words[1])
		*r = graph.LookupResult{}
		if field > cache.Absent {
			r.Found, r.Value = true, int64(field)
		}
		return field != cache.Unknown
	}

	*r = graph.LookupResult{Value: int64(words[0])}
	if c.lookup.Kind == graph.LookupTopLabels {
		c.decodeLabels(words[1:], r, buf)
	}
	return words[0] != unknown
}

func (c *column) decodeLabels(words []uint32, r *graph.LookupResult, buf *[]byte) {
	var counts [maxLabels]uint64
	for i := range c.labels {
		counts[i] = uint64(words[1+i])
	}

	top, _ := c.ranker.Rank(make([]edgelist.LabelCount, 0, maxLabels), counts[:], len(c.labels))
	*buf = r.SetTopLabels(*buf, top, uint64(words[0]))
}
