package watch

import (
	"errors"
	"testing"

	"github.com/lianadb/liana/graph"
)

// A conversion that failed because of an outdated schema must be retried, since a newer schema may have arrived.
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
