package graph

// A VertexFilter is a Bloom filter of vertices, with two bits per vertex (Bloom, 1970). It may have any length, and
// an empty one contains no vertex. Nodes send filters to each other, so the choice of the bits must not change.
type VertexFilter []byte

// A filter of this many bytes per vertex wrongly contains 1.4% of the other vertices.
const vertexFilterBytesPerVertex = 2

// MaxVertexFilterBytes limits the size of a filter. Beyond 131,072 vertices, it becomes less selective instead.
const MaxVertexFilterBytes = 256 << 10

// NewVertexFilter returns an empty filter with room for n vertices.
func NewVertexFilter(n int) VertexFilter {
	return make(VertexFilter, min(n*vertexFilterBytesPerVertex, MaxVertexFilterBytes))
}

// bits returns the indexes of the bits of v.
func (f VertexFilter) bits(v Vertex) [2]uint64 {
	// The hash is mixed again, because its high bits select the shard.
	h, size := Mix64(v.Hash()), 8*uint64(len(f))
	return [2]uint64{(h >> 32) * size >> 32, uint64(uint32(h)) * size >> 32}
}

// Add adds a vertex. f must not be empty.
func (f VertexFilter) Add(v Vertex) {
	for _, i := range f.bits(v) {
		f[i/8] |= 1 << (i % 8)
	}
}

// MayContain returns false if v was certainly not added.
func (f VertexFilter) MayContain(v Vertex) bool {
	if len(f) == 0 {
		return false
	}

	for _, i := range f.bits(v) {
		if f[i/8]&(1<<(i%8)) == 0 {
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
