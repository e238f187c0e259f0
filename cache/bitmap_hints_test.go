package cache

import (
	"testing"

	"github.com/lianadb/liana/graph"
)

// The table must hold a realistic working set, because each lost hint costs a cached list read.
func TestBitmapHintsRarelyCollide(t *testing.T) {
	const lists = 2000
	l, forgotten := new(bitmapHints), 0
	long := newestEdges(MaxNewestEdges+1, Edge{}, make([]Edge, MaxNewestEdges)...)
	for round := range 11 {
		for user := range uint64(lists) {
			k := BitmapKey(0, graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: user}}, 0)
			if round > 0 && !l.preferBitmap(k.Hash()) {
				forgotten++
			}
			l.observe(KindNewestEdges, &long, k.Hash())
		}
	}
	if share := float64(forgotten) / (10 * lists); share > 0.04 {
		t.Errorf("lost %.1f%% of hints, want at most 4%%", 100*share)
	}
}
