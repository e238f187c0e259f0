package graph

// HotKey identifies what a read or write accesses: the counter named Key if that is not empty, and
// otherwise the lists and metrics of Vertex.
type HotKey struct {
	Vertex Vertex
	Key    string
}

// HotKeyLoad is the estimated number of accesses to a vertex or counter key in some period.
type HotKeyLoad struct {
	HotKey
	Slot          Slot
	Reads, Writes uint64
}
