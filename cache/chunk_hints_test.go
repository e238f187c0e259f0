package cache

import "testing"

// As many long lists as a gateway reads of in a busy minute do not push each other out of what it
// remembers: each that is forgotten costs a window.
func TestChunkHintsRarelyCollide(t *testing.T) {
	const lists = 2000
	l, forgotten := new(chunkHints), 0
	long := Entry{Window: &Window{Edges: make([]Edge, WindowEdges), Total: WindowEdges + 1}}
	for round := range 11 {
		for user := range uint64(lists) {
			k := ChunkKey(0, List{Vertex: Vertex{1, user}}, 0)
			if round > 0 && !l.preferChunk(k.hash()) {
				forgotten++
			}
			l.observe(KindWindow, &long, k.hash())
		}
	}
	if share := float64(forgotten) / (10 * lists); share > 0.04 {
		t.Errorf("%.1f %% are forgotten", 100*share)
	}
}
