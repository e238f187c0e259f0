package watch

import (
	"errors"
	"testing"

	"github.com/lianadb/liana/graph"
)

// What a node cannot name today it may know tomorrow, while others keep the batch.
func TestABatchIsFormedAnewAfterAnError(t *testing.T) {
	b := &changeBatch{changes: []graph.Change{{Kind: graph.EdgeAdded}}}
	var err error
	form := func(*graph.Change) (any, error) { return "form", err }
	err = graph.ErrNotFresh
	if _, got := b.formed(form); !errors.Is(got, err) {
		t.Errorf("error %v, want %v", got, err)
	}
	err = nil
	if forms, err := b.formed(form); err != nil || len(forms) != 1 || forms[0] != "form" {
		t.Errorf("then %v, %v", forms, err)
	}
}
