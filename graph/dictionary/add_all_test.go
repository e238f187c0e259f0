package dictionary

import (
	"fmt"
	"slices"
	"testing"

	"github.com/lianadb/liana/graph"
)

func TestAddAllFindsCachedStoredAndUnknownIDs(t *testing.T) {
	s := &laggingStore{rows: map[graph.Vertex]string{}}
	d := s.newNode()

	var texts []string
	var want []uint64
	for i := range 40 {
		text := fmt.Sprint("id", i)
		creator := []*Dictionary{d, s.newNode(), s.newNode()}[i%3]
		texts = append(texts, text)
		want = append(want, resolve(t, creator, text, i%3 < 2, graph.ReadOptions{}).ID)
	}

	b := d.NewBatch()
	b.Add(1, texts[0], false)
	provisional := b.AddAll(1, texts[1:], false)
	if _, err := b.Resolve(t.Context(), graph.ReadOptions{Level: graph.Linearizable}); err != nil {
		t.Fatal(err)
	}

	if !slices.Equal(b.IDs(), want) {
		t.Errorf("the IDs are %v, want %v", b.IDs(), want)
	}
	if len(provisional) != len(texts)-1 || provisional[2] != want[3] {
		t.Errorf("AddAll returned %v, want the cached ID %d at index 2", provisional, want[3])
	}
}
