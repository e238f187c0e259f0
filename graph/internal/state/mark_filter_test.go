package state

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

func TestMarkFilterFollowsTheMarks(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	ms, rng := newMarkSet(), rand.New(rand.NewPCG(1, 2))
	const vertices, steps = 500, 6000

	for step := range steps {
		shared := ms.shareFilter()
		before := bytes.Clone(shared)

		var mark codec.Mark
		if step < steps/2 && rng.IntN(4) > 0 {
			mark.State = graph.VertexHidden
		}
		ms.set(graph.Vertex{Type: 1, ID: rng.Uint64N(vertices)}, mark)

		filter := ms.shareFilter()
		if !bytes.Equal(shared, before) {
			t.Fatalf("step %d changed the filter of an older view", step)
		}
		wrong := 0
		for id := range uint64(vertices) {
			v := graph.Vertex{Type: 1, ID: id}
			switch _, marked := ms.byVertex[v]; {
			case marked && !filter.MayContain(v):
				t.Fatalf("step %d: the filter lacks %v", step, v)
			case !marked && filter.MayContain(v):
				wrong++
			}
		}
		if wrong > len(ms.byVertex)+vertices/20 {
			t.Fatalf("step %d: the filter of %d marks has %d other vertices", step, len(ms.byVertex), wrong)
		}
	}
}
