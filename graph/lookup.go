package graph

// LookupKind selects what a Lookup reads.
type LookupKind uint8

// Lookup kinds.
const (
	LookupCount   LookupKind = iota + 1 // the number of edges in List
	LookupCounter                       // the value of a counter; see CounterLookup
	LookupExists                        // whether List contains Neighbor
	LookupEdge                          // like LookupExists, but also reads the time and properties
)

// Lookup is a read of a single value. A batch may mix all kinds of lookup, so loading the data for
// a page of a user's feed takes only one request per node. All point reads are lookups. Use
// [EdgeTypeDef.Locate] to find the List and Neighbor of an edge.
type Lookup struct {
	List     ListKey
	Neighbor uint64
	Key      string // set only for a counter that has a string key
	Metric   Metric
	Kind     LookupKind
}

// CounterLookup returns a lookup of a counter.
func CounterLookup(c CounterRef) Lookup {
	return Lookup{Kind: LookupCounter, List: ListKey{Vertex: c.Vertex}, Metric: c.Metric, Key: c.Key}
}

// Counter returns the counter that a lookup of kind LookupCounter reads.
func (q *Lookup) Counter() CounterRef {
	return CounterRef{Vertex: q.List.Vertex, Metric: q.Metric, Key: q.Key}
}

// Slot returns the slot that stores the value.
func (q *Lookup) Slot() Slot {
	c := q.Counter()
	return c.Slot()
}

// LookupResult is the result of a Lookup.
type LookupResult struct {
	Found bool  // whether the edge or counter exists
	Value int64 // the number of edges, or the value of the counter
	// Time is the time of the edge or the expiry time of the counter, in Unix microseconds.
	Time  int64
	Props []byte // the encoded Attributes of the edge
}
