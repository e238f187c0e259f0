package graph

import (
	"encoding/hex"
	"testing"
)

func TestVertexFilterHasFewFalsePositives(t *testing.T) {
	const added, others = 1000, 20_000
	f := NewVertexFilter(added)

	// The vertices of a shard have similar hashes.
	var vertices []Vertex
	for v := (Vertex{Type: 1}); len(vertices) < added+others; v.ID++ {
		if SlotOf(v) < NumSlots/64 {
			vertices = append(vertices, v)
		}
	}
	for _, v := range vertices[:added] {
		f.Add(v)
	}

	wrong := 0
	for i, v := range vertices {
		switch {
		case i < added && !f.MayContain(v):
			t.Fatalf("the filter lacks %v", v)
		case i >= added && f.MayContain(v):
			wrong++
		}
	}
	if wrong > others/5000 {
		t.Errorf("the filter contains %d of %d other vertices", wrong, others)
	}
	if VertexFilter(nil).MayContain(vertices[0]) {
		t.Error("an empty filter contains a vertex")
	}
}

func TestGoldenVertexFilter(t *testing.T) {
	f := NewVertexFilter(4)
	f.Add(Vertex{Type: 1, ID: 42})
	f.Add(Vertex{Type: 2, ID: 7})

	const want = "28803800020000000200220300a84000"
	if got := hex.EncodeToString(f); got != want {
		t.Errorf("got %s, want %s; released formats must not change", got, want)
	}
}
