package view

import (
	"fmt"
	"slices"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/kvtest"
)

// Edges keep the labels that have left the schema, so a list can have more labels than one pass ranks.
func TestCountLabelsWithAnyNumberOfOtherLabels(t *testing.T) {
	for _, others := range []uint64{0, 10, maxSummedLabels + 10} {
		opts := edgelist.DefaultOptions()
		w, err := new(edgelist.Scratch).OpenWriter(&codec.UncachedSource{Rows: kvtest.NewMem(graph.Merger())}, &opts)
		for i := uint64(0); i <= others && err == nil; i++ {
			labels := []string{"a", fmt.Sprint("other", i)}
			if i == others {
				labels = []string{"z"} // This label has the lowest rank.
			}
			_, err = w.Insert(edgelist.Edge{Neighbor: i, Props: edgelist.Attributes{Labels: labels}.Encode()})
		}
		if err != nil {
			t.Fatal(err)
		}

		got, want := []uint64{9, 9, 9, 9}, []uint64{others, 0, 1, 2*others + 1}
		err = countLabels(&w.List, []string{"a", "b", "z", AllLabels}, got)
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("with %d other labels: got %v, %v; want %v", others, got, err, want)
		}
	}
}
