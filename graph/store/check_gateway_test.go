package store

import (
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

func TestCheckWithoutReplicasIsIncomplete(t *testing.T) {
	g, err := openStored(kv.NewMem(graph.Merger()), 4)
	if err != nil {
		t.Fatal(err)
	}
	defer g.closeMachines()
	if r, err := g.Check(t.Context(), nil); err != nil || r.Skipped == 0 {
		t.Errorf("got %+v, %v; want skipped items", r, err)
	}
}
