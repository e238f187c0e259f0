package watch

import (
	"errors"
	"testing"

	"github.com/lianadb/liana/graph"
)

// A conversion can succeed once the schema arrives, while the batch is still buffered.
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
		t.Errorf("second conversion = %v, %v; want one result", converted, err)
	}
}
