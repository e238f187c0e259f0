package cache

import (
	"testing"

	"github.com/lianadb/liana/graph"
)

// The table must hold a realistic working set, because each lost hint costs a window read.
func TestChunkHintsRarelyCollide(t *testing.T) {
	const lists = 2000
	l, forgotten := new(chunkHints), 0
	long := Entry{Window: &Window{Edges: make([]Edge, WindowEdges), Total: WindowEdges + 1}}
	for round := range 11 {
		for user := range uint64(lists) {
			k := ChunkKey(0, graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: user}}, 0)
			if round > 0 && !l.preferChunk(k.hash()) {
				forgotten++
			}
			l.observe(KindWindow, &long, k.hash())
		}
	}
	if share := float64(forgotten) / (10 * lists); share > 0.04 {
		t.Errorf("lost %.1f%% of hints, want at most 4%%", 100*share)
	}
}
