package graph

// A VertexFilter is a Bloom filter of vertices (Bloom, 1970). It may have any length, and an empty one contains no
// vertex. Nodes send filters to each other, so the choice of the bits must not change.
type VertexFilter []byte

// With these parameters, a filter wrongly contains 6 in a million other vertices. The rate must be that low, because
// one false positive costs a whole batch of writes a round trip.
const (
	vertexFilterBytesPerVertex = 4
	vertexFilterProbes         = 8
)

// MaxVertexFilterBytes limits the size of a filter. Beyond 65,536 vertices, it becomes less selective instead.
const MaxVertexFilterBytes = 256 << 10

// NewVertexFilter returns an empty filter with room for n vertices.
func NewVertexFilter(n int) VertexFilter {
	return make(VertexFilter, min(n*vertexFilterBytesPerVertex, MaxVertexFilterBytes))
}

// bit returns the index of one of the bits of a vertex, given its hash.
func (f VertexFilter) bit(hash uint64, probe int) uint64 {
	// The hash is mixed again, because its high bits select the shard.
	return Mix64(hash+uint64(probe)) >> 32 * (8 * uint64(len(f))) >> 32
}

// Add adds a vertex. f must not be empty.
func (f VertexFilter) Add(v Vertex) {
	for probe := range vertexFilterProbes {
		i := f.bit(v.Hash(), probe)
		f[i/8] |= 1 << (i % 8)
	}
}

// MayContain returns false if v was certainly not added.
func (f VertexFilter) MayContain(v Vertex) bool {
	if len(f) == 0 {
		return false
	}

	hash := v.Hash()
	for probe := range vertexFilterProbes {
		if i := f.bit(hash, probe); f[i/8]&(1<<(i%8)) == 0 {
			return false
		}
	}
	return true
}

// ShardMarks holds a filter of the vertices of a shard that are not active or have a running job.
type ShardMarks struct {
	Shard  uint32
	Filter VertexFilter
}
