package watch

import (
	"errors"
	"testing"

	"github.com/lianadb/liana/graph"
)

// What a node cannot name today it may know tomorrow, while others keep the batch.
func TestConversionErrorIsNotCached(t *testing.T) {
	b := &changeBatch{changes: []graph.Change{{Kind: graph.EdgeAdded}}}
	var err error
	convert := func(*graph.Change) (any, error) { return "form", err }
	err = graph.ErrNotFresh
	if _, got := b.convert(convert); !errors.Is(got, err) {
		t.Errorf("error %v, want %v", got, err)
	}
	err = nil
	if converted, err := b.convert(convert); err != nil || len(converted) != 1 || converted[0] != "form" {
		t.Errorf("then %v, %v", converted, err)
	}
}
