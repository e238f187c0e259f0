package graph

// LookupKind selects what a Lookup reads.
type LookupKind uint8

// Lookup kinds.
const (
	LookupCount  LookupKind = iota + 1 // the number of edges in List
	LookupMetric                       // the value of Metric for List.Vertex
	LookupExists                       // whether List contains Peer
	LookupEdge                         // like LookupExists, but also reads the time and properties
)

// Lookup is a read of a single value. A batch may mix all kinds of lookup, so loading the data for
// a page of a user's feed takes only one request per node. Use [EdgeTypeDef.Locate] to find the
// List and Peer of an edge.
type Lookup struct {
	List   ListKey
	Peer   uint64
	Metric Metric
	Kind   LookupKind
}

// LookupResult is the result of a Lookup.
type LookupResult struct {
	Found bool  // whether the edge or counter exists
	Value int64 // the number of edges, or the value of the counter
	// Time is the time of the edge or the expiry time of the counter, in Unix microseconds.
	Time  int64
	Props []byte // the properties of the edge, encoded by EncodeProps
}
